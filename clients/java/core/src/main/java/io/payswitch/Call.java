package io.payswitch;

import io.payswitch.internal.Attempt;
import io.payswitch.internal.Auth;
import io.payswitch.internal.Op;
import io.payswitch.internal.Reply;
import io.payswitch.internal.Reply.Again;
import io.payswitch.internal.Request;
import io.payswitch.internal.Snapshot;
import java.util.List;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Executor;
import java.util.concurrent.ForkJoinPool;
import java.util.concurrent.RejectedExecutionException;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.TimeUnit;
import java.util.function.Function;
import java.util.function.Predicate;

/**
 * The attempts of one call, and the rule for its three results. Its steps run on several threads,
 * but strictly one after another.
 */
final class Call<T> {
  private static final long LONG_POLL_MS = 10_000;
  private static final long POLL_INTERVAL_MS = 1000;
  private static final long BACKOFF_MIN_MS = 10;
  private static final long BACKOFF_MAX_MS = 1000;

  /** Every server would reject the request alike. */
  static final Set<String> LIMITS =
      Set.of("RATE_LIMITED", "CHANNEL_UNAVAILABLE", "DAILY_CAP_EXCEEDED", "CAPACITY_REACHED");

  /** A limit rarely clears within milliseconds. The pause is at least half of this. */
  private static final long LIMIT_BACKOFF_MIN_MS = 500;

  /** A retry with less time would probably just turn a rejection into an unknown outcome. */
  private static final long ATTEMPT_MIN_MS = 100;

  private final Dispatcher dispatcher;
  private final Request request;
  private final Function<Snapshot, T> convert;
  private final long timeoutMs;
  private final long startNanos = System.nanoTime();
  private final CompletableFuture<T> result = new CompletableFuture<>();

  private Executor completer = Runnable::run;
  private boolean isWait;
  private boolean longPoll;
  private Predicate<Snapshot> awaited = _ -> true;
  private List<MerchantKey> keys;
  private List<Auth> signatures;
  private boolean signedAnew;
  private long backoffMs = BACKOFF_MIN_MS;
  private long attemptStartMs;
  private int avoidServer;
  private int failovers;

  /** The latest reply to an attempt that was sent, or else the latest local failure. */
  private Reply last;

  /** Never cleared: an unanswered attempt may still arrive after a retry was rejected. */
  private boolean inDoubt;

  Call(Dispatcher dispatcher, Request request, Function<Snapshot, T> convert, long timeoutMs) {
    this.dispatcher = dispatcher;
    this.request = request;
    this.convert = convert;
    inDoubt = request.resumed;
    this.timeoutMs = timeoutMs;
  }

  /** Repeats this query until its result is final or authorised. */
  Call<T> polling() {
    isWait = true;
    longPoll = true;
    awaited = value -> value.isFinal || value.state.equals("AUTHORISED");
    return this;
  }

  /** Also ends when the payer must act. A long poll would be held beyond that. */
  Call<T> pollingForOffer() {
    isWait = true;
    awaited = value -> value.isFinal || value.state.matches("AUTHORISED|WAIT_PAYER");
    return this;
  }

  CompletableFuture<T> async() {
    completer = dispatcher.executor;
    start();
    return result;
  }

  /** Bypasses the executor, so that a blocking call on one of its threads cannot deadlock. */
  T await() throws RejectedException, OutcomeUnknownException {
    start();
    try {
      return result.get();
    } catch (InterruptedException e) {
      result.cancel(false);
      Thread.currentThread().interrupt();
      throw new OutcomeUnknownException(Reply.unanswered("interrupted", e), request.requestId);
    } catch (ExecutionException e) {
      // The caller's stack is more useful than that of an I/O thread.
      Throwable failure = e.getCause().fillInStackTrace();
      if (failure instanceof RejectedException rejected) {
        throw rejected;
      }
      throw (OutcomeUnknownException) failure;
    }
  }

  private void start() {
    boolean signs = request.invalidField() == null && !request.op.needsHttp();
    keys = signs ? dispatcher.keysOf(request.text("mch_id")) : List.of();
    if (request.op == Op.PAY && !keys.isEmpty()) {
      request.requireExpiry();
    }
    String invalid = request.invalidField();
    if (invalid != null) {
      String code = invalid.equals("amount") ? "INVALID_AMOUNT" : "INVALID_FIELD";
      last = Reply.unsent(code, Again.NEVER, request.brokenRule(), null);
      last.field = invalid;
      // A resumed request may have been valid when it was stored.
      result.completeExceptionally(inDoubt ? failure() : new RejectedException(last, null));
      return;
    }
    if (dispatcher.slots.tryAcquire()) {
      attempt();
    } else {
      last = Reply.unsent("TOO_MANY_IN_FLIGHT", Again.NEVER, "maxPendingCalls is reached", null);
      result.completeExceptionally(failure());
    }
  }

  private void attempt() {
    attemptStartMs = elapsedMs();
    if (dispatcher.isClosed()) {
      onReply(Reply.closed());
    } else if (result.isDone() || attemptStartMs >= timeoutMs) {
      onReply(Reply.unsent("NO_SITE", Again.NEVER, "the call ended before it was sent", null));
    } else {
      send()
          .exceptionally(e -> Reply.unanswered("the attempt failed", e))
          .thenAccept(this::onReply);
    }
  }

  private CompletableFuture<Reply> send() {
    long limitMs =
        Math.min(
            timeoutMs - attemptStartMs,
            dispatcher.attemptTimeoutMs + (longPoll ? LONG_POLL_MS : 0));
    // Leaves time for the response, since PROCESSING says more than a timeout.
    long waitMs =
        longPoll || !request.op.isQuery() ? Math.min(LONG_POLL_MS, limitMs - limitMs / 4) : 0;
    boolean retry = request.resumed || (last != null && last.sent);
    try {
      return dispatcher.transport.send(
          new Attempt(request, sign(), limitMs, waitMs, longPoll, retry, avoidServer, failovers));
    } catch (RuntimeException e) {
      return CompletableFuture.failedFuture(e);
    }
  }

  private List<Auth> sign() {
    if (signatures == null || request.op.isQuery()) {
      long nonce = ThreadLocalRandom.current().nextLong() >>> 1;
      signatures = Auth.sign(request, keys, System.currentTimeMillis(), nonce);
    }
    return signatures;
  }

  private void onReply(Reply reply) {
    avoidServer = reply.failedServer;
    failovers = avoidServer == 0 ? 0 : failovers + 1;
    if (reply.value != null) {
      onValue(reply);
      return;
    }
    inDoubt |= reply.inDoubt;
    if (reply.sent || last == null || !last.sent) {
      last = reply;
    }
    boolean limited = reply.code != null && LIMITS.contains(reply.code);
    if (limited) {
      backoffMs = Math.max(backoffMs, LIMIT_BACKOFF_MIN_MS);
    }
    if (dispatcher.failFast
        && !inDoubt
        && !isWait
        && (limited || "OVERLOADED".equals(reply.code))) {
      fail();
    } else if (reply.again == Again.SAME
        || (reply.again == Again.SIGNED_ANEW && renewSignature())) {
      signedAnew = reply.again == Again.SIGNED_ANEW;
      long jittered = ThreadLocalRandom.current().nextLong(backoffMs / 2, backoffMs);
      backoffMs = Math.min(2 * backoffMs, BACKOFF_MAX_MS);
      retryAfter(Math.max(reply.retryAfterMs, jittered));
    } else {
      fail();
    }
  }

  private void onValue(Reply reply) {
    Snapshot value = reply.value;
    if (awaited.test(value)) {
      finish(() -> result.complete(convert.apply(value)));
      return;
    }
    last = Reply.unanswered("still " + value.state, null);
    backoffMs = BACKOFF_MIN_MS;
    retryAfter(Math.max(reply.retryAfterMs, attemptStartMs + POLL_INTERVAL_MS - elapsedMs()));
  }

  private boolean renewSignature() {
    if (signedAnew || keys.isEmpty()) {
      return false;
    }
    signatures = null;
    return true;
  }

  private void retryAfter(long pauseMs) {
    if (result.isDone() || pauseMs > timeoutMs - elapsedMs() - ATTEMPT_MIN_MS) {
      fail();
    } else {
      dispatcher.schedule(this::attempt, pauseMs);
    }
  }

  private void fail() {
    finish(() -> result.completeExceptionally(failure()));
  }

  /** A query moves no money, so all that matters is whether its last response was conclusive. */
  private Exception failure() {
    boolean conclusive =
        last.sent
            && !last.inDoubt
            && (last.again == Again.NEVER || last.again == Again.SIGNED_ANEW);
    // Callers handle a payment and its wait together, and would read a rejected wait as "not paid".
    boolean rejected = request.op.isQuery() ? conclusive && !isWait : !inDoubt;
    return rejected
        ? new RejectedException(last, request.requestId)
        : new OutcomeUnknownException(last, request.requestId);
  }

  private void finish(Runnable complete) {
    // The slot is held while the result is queued, which bounds that queue too.
    Runnable task =
        () -> {
          dispatcher.slots.release();
          complete.run();
        };
    try {
      completer.execute(task);
    } catch (RejectedExecutionException _) {
      ForkJoinPool.commonPool().execute(task);
    }
  }

  private long elapsedMs() {
    return TimeUnit.NANOSECONDS.toMillis(System.nanoTime() - startNanos);
  }
}
