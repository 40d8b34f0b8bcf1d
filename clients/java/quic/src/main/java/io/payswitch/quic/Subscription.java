package io.payswitch.quic;

import io.netty.buffer.ByteBuf;
import io.netty.channel.ChannelFutureListener;
import io.netty.handler.codec.quic.QuicStreamChannel;
import io.netty.util.concurrent.DefaultThreadFactory;
import io.netty.util.concurrent.Future;
import io.payswitch.Event;
import java.io.IOException;
import java.lang.System.Logger.Level;
import java.util.HashMap;
import java.util.Map;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.RejectedExecutionException;
import java.util.concurrent.ThreadPoolExecutor;
import java.util.concurrent.TimeUnit;

/** Receives events from every site, and resubscribes after failures. */
public final class Subscription implements AutoCloseable {
  /** Above this, a site's stream is paused and further events wait at the site. */
  private static final int QUEUED_MAX = 256;

  private static final long RESUBSCRIBE_MS = 1000;

  /** Processes events, one at a time, on the subscription's own thread. It may block. */
  @FunctionalInterface
  public interface Handler {
    /** Returning acknowledges the event, so store it first. After an exception it comes again. */
    void handle(Event event) throws Exception;
  }

  private final Cluster cluster;
  private final Handler handler;
  private final ThreadPoolExecutor worker =
      new ThreadPoolExecutor(
          1,
          1,
          0,
          TimeUnit.SECONDS,
          new LinkedBlockingQueue<>(),
          new DefaultThreadFactory("payswitch-events"),
          new ThreadPoolExecutor.DiscardPolicy());

  /** Confined to the event loop. */
  private final Map<Connection, Feed> feeds = new HashMap<>();

  Subscription(Cluster cluster, Handler handler) {
    this.cluster = cluster;
    this.handler = handler;
    // Keeps the JVM alive even before the first event.
    worker.prestartCoreThread();
  }

  void attach(Connection connection) {
    if (!feeds.containsKey(connection)) {
      feeds.computeIfAbsent(connection, Feed::new).open();
    }
  }

  /** Stops without waiting for a running handler. Unacknowledged events go to other subscribers. */
  @Override
  public void close() {
    cluster.subscriptions.remove(this);
    worker.shutdown();
    onLoop(() -> feeds.values().forEach(feed -> feed.end(null)));
  }

  private void onLoop(Runnable task) {
    try {
      cluster.loop.execute(task);
    } catch (RejectedExecutionException _) {
      // The transport is closed, and so are the streams that the task concerns.
    }
  }

  /** The stream from one connection. */
  private final class Feed {
    private final Connection connection;
    private QuicStreamChannel stream;
    private long correlation;
    private int queued;
    private boolean ended;

    Feed(Connection connection) {
      this.connection = connection;
    }

    void open() {
      Future<QuicStreamChannel> opening =
          connection.openStream(new FrameReader(this::onFrame, this::end));
      opening.addListener(done -> {
        if (done.isSuccess()) {
          stream = opening.getNow();
          correlation = connection.nextCorrelation();
          write(Frames.simple(Frames.SUBSCRIBE, correlation));
        } else {
          end(done.cause());
        }
      });
    }

    private void onFrame(int kind, long unused, ByteBuf body) {
      if (kind == Frames.EVENT && !ended) {
        worker.execute(new Delivery(this, new Decoder(body).event()));
        if (++queued >= QUEUED_MAX) {
          stream.config().setAutoRead(false);
        }
      } else if (kind == Frames.ERROR || kind == (Frames.SUBSCRIBE | Frames.REPLY)) {
        int code = body.readUnsignedShortLE();
        if (code != 0) {
          end(new IOException(Names.CODES.of(code)));
        }
      }
    }

    void acknowledge(Event event) {
      if (!ended) {
        // The event counts as queued until its ACK is written, which bounds the unsent ACKs.
        queued++;
        write(Frames.simple(Frames.ACK, correlation, Long.parseUnsignedLong(event.getId())))
            .addListener(_ -> onHandled());
      }
    }

    void onHandled() {
      if (--queued < QUEUED_MAX / 2 && !ended) {
        stream.config().setAutoRead(true);
      }
    }

    private Future<?> write(ByteBuf frame) {
      return stream
          .writeAndFlush(frame)
          .addListener(ChannelFutureListener.FIRE_EXCEPTION_ON_FAILURE);
    }

    void end(Throwable cause) {
      if (ended) {
        return;
      }
      ended = true;
      if (cause != null && connection.isOpen()) {
        QuicTransport.LOG.log(
            Level.WARNING, "resubscribing at site {0}: {1}", connection.site, cause);
      }
      // The site sends these again.
      worker.getQueue().removeIf(delivery -> ((Delivery) delivery).feed == this);
      if (stream != null && stream.isActive()) {
        // Reading to the end returns the stream's flow control credit.
        stream.shutdownOutput();
        stream.config().setAutoRead(true);
      }
      cluster.loop.schedule(() -> feeds.remove(connection), RESUBSCRIBE_MS, TimeUnit.MILLISECONDS);
    }
  }

  private final class Delivery implements Runnable {
    private final Feed feed;
    private final Event event;

    Delivery(Feed feed, Event event) {
      this.feed = feed;
      this.event = event;
    }

    @Override
    public void run() {
      try {
        if (!worker.isShutdown()) {
          handler.handle(event);
          onLoop(() -> feed.acknowledge(event));
        }
      } catch (Exception e) {
        QuicTransport.LOG.log(Level.WARNING, "the handler failed for event " + event.getId(), e);
      } finally {
        onLoop(feed::onHandled);
      }
    }
  }
}
