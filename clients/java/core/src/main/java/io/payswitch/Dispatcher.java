package io.payswitch;

import java.util.List;
import java.util.Objects;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Executor;
import java.util.concurrent.RejectedExecutionException;
import java.util.concurrent.ScheduledExecutorService;
import java.util.concurrent.ScheduledThreadPoolExecutor;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import java.util.function.Function;

/** The resources that a client's calls share. */
final class Dispatcher {
  final Transport transport;
  final Executor executor;
  final Semaphore slots;
  final long attemptTimeoutMs;
  final boolean failFast;

  private final Function<String, List<MerchantKey>> keys;
  private final Set<Runnable> paused = ConcurrentHashMap.newKeySet();
  private final ScheduledExecutorService timer =
      new ScheduledThreadPoolExecutor(
          1, Thread.ofPlatform().name("payswitch-retry").daemon().factory());

  Dispatcher(PayswitchClient.Builder settings) {
    transport = settings.transport;
    executor = settings.executor;
    slots = new Semaphore(settings.maxPendingCalls);
    attemptTimeoutMs = settings.attemptTimeoutMs;
    failFast = settings.failFast;
    keys = settings.keys;
  }

  List<MerchantKey> keysOf(String mchId) {
    return List.copyOf(Objects.requireNonNullElse(keys.apply(mchId), List.of()));
  }

  /** Runs the task exactly once: after the delay, or when the client closes. */
  void schedule(Runnable task, long delayMs) {
    paused.add(task);
    try {
      timer.schedule(() -> resume(task), delayMs, TimeUnit.MILLISECONDS);
    } catch (RejectedExecutionException _) {
      resume(task);
    }
  }

  private void resume(Runnable task) {
    if (paused.remove(task)) {
      task.run();
    }
  }

  boolean isClosed() {
    return timer.isShutdown();
  }

  void close() {
    timer.shutdownNow();
    paused.forEach(this::resume);
    transport.close();
  }
}
