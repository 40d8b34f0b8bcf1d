package io.payswitch.quic;

import io.netty.channel.EventLoopGroup;
import io.netty.channel.MultiThreadIoEventLoopGroup;
import io.netty.channel.nio.NioIoHandler;
import io.netty.handler.codec.quic.Quic;
import io.netty.util.concurrent.DefaultThreadFactory;
import io.payswitch.Transport;
import io.payswitch.internal.Attempt;
import io.payswitch.internal.Reply;
import java.lang.System.Logger;
import java.lang.System.Logger.Level;
import java.net.URI;
import java.nio.file.Path;
import java.util.Collections;
import java.util.HashMap;
import java.util.Map;
import java.util.Objects;
import java.util.Queue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;

/** Reaches the sites as a gateway, with one connection to each and one I/O thread. */
public final class QuicTransport implements Transport {
  static final Logger LOG = System.getLogger("io.payswitch.quic");

  /** Limits a batch, so that busy callers cannot keep the event loop from reading. */
  private static final int BATCH_MAX = 256;

  private final EventLoopGroup group;
  private final Cluster cluster;
  private final Queue<Exchange> submitted = new ConcurrentLinkedQueue<>();
  private final AtomicBoolean drainScheduled = new AtomicBoolean();
  private final AtomicBoolean closed = new AtomicBoolean();

  private QuicTransport(Map<Integer, URI> sites, Credentials credentials) {
    group =
        new MultiThreadIoEventLoopGroup(
            1, new DefaultThreadFactory("payswitch-quic", true), NioIoHandler.newFactory());
    cluster = new Cluster(group.next(), credentials, sites);
    cluster.loop.scheduleWithFixedDelay(this::tick, 0, Cluster.TICK_MS, TimeUnit.MILLISECONDS);
  }

  /**
   * Connects, and waits until one site is ready or each has failed, for at most ten seconds. Failed
   * sites are logged and retried in the background, so an application can start during an outage.
   *
   * @param sites each site's {@code HOST:PORT}, by site ID
   * @param ca the cluster's CA, in PEM
   * @param certificate the gateway's certificate, in PEM
   * @param key its private key, in PEM (PKCS #8)
   * @throws IllegalArgumentException if an address or file is invalid, or the key does not match
   */
  public static QuicTransport connect(
      Map<Integer, String> sites, Path ca, Path certificate, Path key) {
    if (sites.isEmpty() || Collections.min(sites.keySet()) < 1) {
      throw new IllegalArgumentException("expected sites with IDs from 1");
    }
    var addresses = new HashMap<Integer, URI>();
    sites.forEach((id, address) -> addresses.put(id, parse(address)));
    Quic.ensureAvailability();
    var transport = new QuicTransport(addresses, new Credentials(ca, certificate, key));
    transport.cluster.started.completeOnTimeout(null, 10, TimeUnit.SECONDS).join();
    return transport;
  }

  private static URI parse(String address) {
    URI uri = URI.create("quic://" + address);
    if (uri.getHost() == null || uri.getPort() < 1 || uri.getPort() > 65_535) {
      throw new IllegalArgumentException("expected HOST:PORT, not " + address);
    }
    return uri;
  }

  /** Receives the events of this gateway's merchants. Subscriptions share the events. */
  public Subscription subscribe(Subscription.Handler handler) {
    var subscription = new Subscription(cluster, Objects.requireNonNull(handler));
    cluster.subscriptions.add(subscription);
    if (closed.get()) {
      subscription.close();
      throw new IllegalStateException("the transport is closed");
    }
    return subscription;
  }

  @Override
  public CompletableFuture<Reply> send(Attempt attempt) {
    var exchange = new Exchange(attempt);
    submitted.add(exchange);
    scheduleDrain();
    return exchange.result;
  }

  private void scheduleDrain() {
    if (closed.get()) {
      rejectSubmitted();
    } else if (drainScheduled.compareAndSet(false, true)) {
      cluster.loop.execute(this::drain);
    }
  }

  private void drain() {
    drainScheduled.set(false);
    Exchange exchange;
    for (int i = 0; i < BATCH_MAX && (exchange = submitted.poll()) != null; i++) {
      cluster.send(exchange);
    }
    cluster.connections.forEach(Connection::flush);
    if (!submitted.isEmpty()) {
      scheduleDrain();
    }
  }

  private void rejectSubmitted() {
    for (Exchange exchange = submitted.poll(); exchange != null; exchange = submitted.poll()) {
      exchange.result.complete(Reply.closed());
    }
  }

  private void tick() {
    try {
      cluster.tick();
    } catch (RuntimeException | Error e) {
      // Throwing would silently cancel the timer, and with it all timeouts.
      LOG.log(Level.ERROR, "connection maintenance failed", e);
    }
  }

  /** Closes all connections and subscriptions. Closing the client does this too. */
  @Override
  public void close() {
    if (closed.getAndSet(true)) {
      return;
    }
    rejectSubmitted();
    cluster.subscriptions.forEach(Subscription::close);
    cluster.loop.execute(() -> {
      cluster.close();
      // Queued behind the connections' last packets.
      cluster.loop.execute(() -> group.shutdownGracefully(0, 1, TimeUnit.SECONDS));
    });
    if (!cluster.loop.inEventLoop()) {
      group.terminationFuture().awaitUninterruptibly(2, TimeUnit.SECONDS);
    }
  }
}
