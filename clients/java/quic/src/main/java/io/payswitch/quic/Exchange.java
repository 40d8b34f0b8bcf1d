package io.payswitch.quic;

import io.payswitch.internal.Attempt;
import io.payswitch.internal.Reply;
import java.util.concurrent.CompletableFuture;

/** An attempt that awaits its response. */
final class Exchange {
  final Attempt attempt;
  final CompletableFuture<Reply> result = new CompletableFuture<>();
  final long deadlineMs;
  int shard;

  Exchange(Attempt attempt) {
    this.attempt = attempt;
    deadlineMs = Cluster.nowMs() + attempt.timeoutMs();
  }
}
