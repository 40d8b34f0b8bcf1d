package io.payswitch.quic;

import io.netty.buffer.ByteBuf;
import io.netty.buffer.Unpooled;
import io.netty.channel.Channel;
import io.netty.channel.ChannelFutureListener;
import io.netty.handler.codec.quic.QuicChannel;
import io.netty.handler.codec.quic.QuicStreamChannel;
import io.netty.handler.codec.quic.QuicStreamType;
import io.netty.util.concurrent.Future;
import io.payswitch.internal.Reply;
import io.payswitch.internal.Reply.Again;
import java.io.IOException;
import java.util.ArrayDeque;
import java.util.HashMap;
import java.util.Map;
import java.util.Queue;
import java.util.Set;
import java.util.function.Predicate;

/** One connection to a site, and its pending requests. Confined to the event loop. */
final class Connection {
  private static final int STREAMS = 16;
  private static final int IN_FLIGHT_MAX = 65_536;
  private static final long PING_CORRELATION = 0;
  private static final long OVERDUE_MAX_MS = 30_000;

  // Silence is counted in ticks, so that a pause of this JVM is not blamed on the site.
  private static final int PING_TICKS = 250 / Cluster.TICK_MS;
  private static final int SUSPECT_TICKS = 1000 / Cluster.TICK_MS;
  private static final int DEAD_TICKS = 5000 / Cluster.TICK_MS;

  /** Rejections that another site may not repeat. An overloaded leader is not among them. */
  private static final Set<String> TRY_ELSEWHERE =
      Set.of("DRAINING", "STORAGE_FULL", "NOT_LEADER", "NO_LEADER");

  final int site;

  private final Cluster cluster;
  private final Queue<QuicStreamChannel> streams = new ArrayDeque<>();

  /** Includes abandoned requests: the site still counts them, and that bounds the unsent bytes. */
  private final Map<Long, Exchange> pending = new HashMap<>();

  private Channel socket;
  private QuicChannel quic;
  private ByteBuf batch;
  private long correlation = PING_CORRELATION;
  private boolean greeted;
  private boolean draining;
  private boolean closed;
  private boolean pinging;
  private int silentTicks;
  private long inFlightMax;
  private long throttleMax;
  private long throttleUntilMs = Long.MIN_VALUE;
  private long drainUntilMs;

  Connection(Cluster cluster, int site) {
    this.cluster = cluster;
    this.site = site;
  }

  boolean isOpen() {
    return greeted && !streams.isEmpty() && !draining && !closed;
  }

  boolean isHealthy() {
    return isOpen() && silentTicks < SUSPECT_TICKS;
  }

  /** Continues after a step whose failure ends the connection. */
  void onSuccess(Future<?> step, Runnable next) {
    step.addListener(done -> {
      if (done.isSuccess()) {
        next.run();
      } else {
        close(done.cause());
      }
    });
  }

  void onSocket(Channel socket) {
    this.socket = socket;
    if (closed) {
      socket.close();
    }
  }

  void onHandshake(QuicChannel quic) {
    this.quic = quic;
    // Leaves streams for subscriptions.
    long count =
        Math.max(1, Math.min(STREAMS, quic.peerAllowedStreams(QuicStreamType.BIDIRECTIONAL) / 2));
    for (int i = 0; i < count; i++) {
      Future<QuicStreamChannel> stream = openStream(new FrameReader(this::onResponse, this::close));
      onSuccess(stream, () -> streams.add(stream.getNow()));
    }
  }

  Future<QuicStreamChannel> openStream(FrameReader reader) {
    return quic.createStream(QuicStreamType.BIDIRECTIONAL, reader);
  }

  long nextCorrelation() {
    return ++correlation;
  }

  void onControl(int kind, long unused, ByteBuf body) {
    if (closed) {
      return;
    }
    silentTicks = 0;
    if (kind == Frames.HELLO) {
      onHello(body);
    } else if (kind == Frames.LEADER && greeted) {
      for (int count = body.readUnsignedShortLE(); count > 0; count--) {
        cluster.onLeader(body.readUnsignedShortLE(), body.readUnsignedByte(), body.readLongLE());
      }
      cluster.onForcedOut(site, new Decoder(body).forcedOut());
    } else if (kind == Frames.THROTTLE) {
      throttleMax = body.readUnsignedIntLE();
      throttleUntilMs = Cluster.nowMs() + body.readUnsignedIntLE();
    } else if (kind == Frames.GOAWAY) {
      String code = Names.CLOSE_CODES.of(body.readIntLE());
      drainUntilMs = Cluster.nowMs() + body.readUnsignedIntLE();
      draining = true;
      cluster.replace(this, new IOException("the site sent GOAWAY: " + code));
    }
  }

  private void onHello(ByteBuf body) {
    inFlightMax = Math.min(body.readUnsignedIntLE(), IN_FLIGHT_MAX);
    int shards = body.readUnsignedShortLE();
    int id = body.readUnsignedByte();
    long clusterId = body.skipBytes(1 + 8).readLongLE();
    greeted = id == site && cluster.admit(clusterId, shards);
    if (greeted) {
      cluster.onForcedOut(site, new Decoder(body).forcedOut());
    } else {
      close(new IOException("HELLO names another site or cluster"));
    }
  }

  /** Adds a request to the next batch, or rejects it. */
  void send(Exchange exchange) {
    boolean retry = exchange.attempt.retry();
    long throttledMs = pending.size() >= throttleMax && !retry ? throttledMs() : 0;
    if (throttledMs > 0) {
      Reply reply = Reply.unsent("OVERLOADED", Again.NEVER, "throttled by site " + site, null);
      reply.retryAfterMs = throttledMs;
      exchange.result.complete(reply);
    } else if (pending.size() >= inFlightMax) {
      exchange.result.complete(
          Reply.unsent(
              "TOO_MANY_IN_FLIGHT", retry ? Again.SAME : Again.NEVER, "at site " + site, null));
    } else {
      batch = batch == null ? quic.alloc().directBuffer(4096) : batch;
      pending.put(nextCorrelation(), exchange);
      Frames.request(batch, correlation, exchange.attempt);
    }
  }

  private long throttledMs() {
    long now = Cluster.nowMs();
    return now < throttleUntilMs ? throttleUntilMs - now : 0;
  }

  void flush() {
    ByteBuf frames = batch;
    batch = null;
    if (frames != null) {
      write(frames);
    }
  }

  /**
   * Netty sends packets for every write, so a whole batch takes one stream. Streams take turns, so
   * that a lost packet does not delay the next batches.
   */
  private void write(ByteBuf frames) {
    QuicStreamChannel stream = streams.remove();
    streams.add(stream);
    stream.writeAndFlush(frames).addListener(ChannelFutureListener.FIRE_EXCEPTION_ON_FAILURE);
  }

  private void onResponse(int kind, long id, ByteBuf body) {
    silentTicks = 0;
    pinging &= id != PING_CORRELATION;
    Exchange exchange = (kind & Frames.REPLY) == 0 ? null : pending.get(id);
    if (exchange == null) {
      return;
    }
    // If decoding throws, the connection closes and the request counts as unanswered.
    var decoder = new Decoder(body);
    Reply reply = decoder.response(kind, exchange.attempt.request());
    pending.remove(id);
    cluster.onHint(exchange.shard, decoder.leaderHint);
    if ("NOT_LEADER".equals(reply.code) && decoder.leaderHint != 0) {
      // The pause concerns this site, not the leader.
      reply.retryAfterMs = 0;
    }
    if (reply.value == null && (reply.code == null || TRY_ELSEWHERE.contains(reply.code))) {
      reply.failedServer = site;
    }
    exchange.result.complete(reply);
  }

  void tick(long now) {
    if (socket == null || closed) {
      return;
    }
    silentTicks++;
    abandon(exchange -> now >= exchange.deadlineMs, "timed out", null);
    if (silentTicks >= DEAD_TICKS
        || (draining && now >= drainUntilMs)
        || pending.values().stream().anyMatch(e -> now >= e.deadlineMs + OVERDUE_MAX_MS)) {
      close(new IOException("the site did not respond in time"));
    } else if (silentTicks >= SUSPECT_TICKS && cluster.hasHealthySite()) {
      abandon(_ -> true, "is silent", null);
    } else if (silentTicks >= PING_TICKS && !pinging && greeted && !streams.isEmpty()) {
      // Netty has no keep-alive of its own.
      pinging = true;
      write(Frames.simple(Frames.PING, PING_CORRELATION, 0));
    }
  }

  /** Reports requests as unanswered, so that their calls retry elsewhere. */
  void abandon(Predicate<Exchange> which, String why, Throwable cause) {
    for (Exchange exchange : pending.values()) {
      if (which.test(exchange) && !exchange.result.isDone()) {
        Reply reply = Reply.unanswered("site " + site + " " + why, cause);
        reply.failedServer = site;
        exchange.result.complete(reply);
      }
    }
  }

  void close(Throwable cause) {
    if (!closed) {
      closed = true;
      cluster.replace(this, cause);
      // Deferred, because Netty may be about to deliver the last responses.
      cluster.loop.execute(() -> release(cause));
    }
  }

  private void release(Throwable cause) {
    cluster.connections.remove(this);
    abandon(_ -> true, "disconnected", cause);
    pending.clear();
    if (quic != null) {
      quic.close(true, 0, Unpooled.EMPTY_BUFFER);
    }
    if (socket != null) {
      socket.flush().close();
    }
  }
}
