package io.payswitch.quic;

import io.netty.channel.EventLoop;
import io.payswitch.internal.Attempt;
import io.payswitch.internal.Reply;
import io.payswitch.internal.Reply.Again;
import java.io.IOException;
import java.lang.System.Logger.Level;
import java.net.URI;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.StringJoiner;
import java.util.TreeMap;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.TimeUnit;

/** Keeps a connection to every site, and routes requests to leaders. Confined to the event loop. */
final class Cluster {
  static final int TICK_MS = 50;

  private static final long REDIAL_MAX_MS = 1000;

  final EventLoop loop;

  /** Includes those that are still connecting or draining. */
  final List<Connection> connections = new ArrayList<>();

  final List<Subscription> subscriptions = new CopyOnWriteArrayList<>();

  /** Completes once a site is connected or each has failed. */
  final CompletableFuture<Void> started = new CompletableFuture<>();

  private final Dialer dialer;
  private final TreeMap<Integer, Site> sites = new TreeMap<>();
  private long clusterId;
  private long forcedOut;
  private int[] leaders = {};
  private long[] terms = {};
  private boolean closed;

  private static final class Site {
    URI address;
    Connection connection;
    Throwable failure;
    long dialAtMs = Long.MIN_VALUE;
    int failures;
  }

  Cluster(EventLoop loop, Credentials credentials, Map<Integer, URI> addresses) {
    this.loop = loop;
    dialer = new Dialer(loop, credentials);
    addresses.forEach(
        (id, address) -> sites.computeIfAbsent(id, _ -> new Site()).address = address);
  }

  static long nowMs() {
    return TimeUnit.NANOSECONDS.toMillis(System.nanoTime());
  }

  void tick() {
    if (closed) {
      return;
    }
    long now = nowMs();
    sites.forEach((id, site) -> maintain(id, site, now));
    for (Connection connection : connections) {
      connection.tick(now);
      if (connection.isOpen()) {
        subscriptions.forEach(subscription -> subscription.attach(connection));
      }
    }
    if (hasHealthySite() || sites.values().stream().allMatch(site -> site.failures > 0)) {
      started.complete(null);
    }
  }

  private void maintain(int id, Site site, long now) {
    if (site.connection == null && now >= site.dialAtMs) {
      site.connection = new Connection(this, id);
      connections.add(site.connection);
      dialer.dial(site.connection, site.address, site.failures);
    } else if (site.connection != null && site.connection.isOpen() && site.failures > 0) {
      site.failures = 0;
      site.failure = null;
      QuicTransport.LOG.log(Level.INFO, "site {0} is connected", id);
    }
  }

  /** Stops routing to a connection, and schedules its successor. */
  void replace(Connection connection, Throwable cause) {
    Site site = sites.get(connection.site);
    if (site.connection != connection || closed) {
      return;
    }
    if (!cause.toString().equals(String.valueOf(site.failure))) {
      String address = site.address.getAuthority();
      QuicTransport.LOG.log(
          Level.WARNING, "site {0} is unavailable at {1}: {2}", connection.site, address, cause);
    }
    long pauseMs = Math.min(REDIAL_MAX_MS, (long) TICK_MS << Math.min(site.failures++, 10));
    site.dialAtMs = nowMs() + ThreadLocalRandom.current().nextLong(pauseMs / 2, pauseMs);
    site.connection = null;
    site.failure = cause;
  }

  /** Accepts only the first HELLO's cluster, because a retry at another would charge again. */
  boolean admit(long id, int shards) {
    if (leaders.length == 0) {
      clusterId = id;
      leaders = new int[shards];
    }
    if (connections.stream().noneMatch(Connection::isOpen)) {
      // The cluster may have been restored from a backup with lower terms.
      terms = new long[leaders.length];
    }
    return id == clusterId && shards == leaders.length && shards > 0;
  }

  void onLeader(int shard, int site, long term) {
    if (shard >= leaders.length || Long.compareUnsigned(term, terms[shard]) <= 0) {
      return;
    }
    boolean changed = terms[shard] != 0;
    terms[shard] = term;
    leaders[shard] = site;
    for (Connection connection : connections) {
      if (changed && connection.site != site && healthy(site) != null) {
        connection.abandon(exchange -> exchange.shard == shard, "no longer leads", null);
      }
    }
  }

  /**
   * Leaves the sites that forced quorums have removed, with bit 0 for site 1. They may run as a
   * second cluster with the same ID, which would charge a retry again. Within one cluster the set
   * only grows, so a report that neither lags behind it nor extends it comes from another cluster.
   * The first one seen wins.
   */
  void onForcedOut(int from, long reported) {
    if ((reported & ~forcedOut) == 0) {
      return;
    }
    if ((forcedOut & ~reported) != 0) {
      leave(from, "the site reports another forced quorum, so two clusters take payments");
      return;
    }
    forcedOut = reported;
    for (int id : sites.headMap(Integer.SIZE, true).keySet()) {
      if ((reported >>> (id - 1) & 1) != 0) {
        leave(id, "a forced quorum has removed the site");
      }
    }
  }

  private void leave(int id, String why) {
    connections.stream().filter(it -> it.site == id).forEach(it -> it.close(new IOException(why)));
    sites.get(id).dialAtMs = Long.MAX_VALUE;
    // Its cluster's terms may be higher than those of the remaining sites.
    terms = new long[leaders.length];
  }

  void onHint(int shard, int site) {
    if (site != 0) {
      leaders[shard] = site;
    }
  }

  boolean hasHealthySite() {
    return connections.stream().anyMatch(Connection::isHealthy);
  }

  void send(Exchange exchange) {
    Connection connection = null;
    if (leaders.length > 0 && nowMs() < exchange.deadlineMs) {
      exchange.shard = Frames.shard(exchange.attempt.request().text("mch_id"), leaders.length);
      connection = route(leaders[exchange.shard], exchange.attempt);
    }
    if (connection != null) {
      connection.send(exchange);
    } else {
      var detail = new StringJoiner("; ");
      sites.forEach((id, site) ->
          detail.add("site " + id + ": " + Objects.toString(site.failure, "not ready")));
      exchange.result.complete(Reply.unsent("NO_SITE", Again.SAME, detail.toString(), null));
    }
  }

  /** Prefers the leader, then the next healthy site, which forwards, then any open connection. */
  private Connection route(int leader, Attempt attempt) {
    int avoid = attempt.avoidServer();
    // Returning to the leader after every failure would alternate between two faulty sites.
    Connection choice = leader == avoid || attempt.failovers() > 1 ? null : healthy(leader);
    int id = avoid == 0 ? leader : avoid;
    for (int i = 0; choice == null && i < sites.size(); i++) {
      id = Objects.requireNonNullElse(sites.higherKey(id), sites.firstKey());
      choice = healthy(id);
    }
    return choice != null
        ? choice
        : connections.stream().filter(Connection::isOpen).findFirst().orElse(null);
  }

  private Connection healthy(int id) {
    Site site = sites.get(id);
    return site != null && site.connection != null && site.connection.isHealthy()
        ? site.connection
        : null;
  }

  void close() {
    closed = true;
    connections.forEach(connection -> connection.close(new IOException("the client was closed")));
  }
}
