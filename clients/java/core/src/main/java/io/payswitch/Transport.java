package io.payswitch;

import io.payswitch.internal.Attempt;
import io.payswitch.internal.Reply;
import java.util.concurrent.CompletableFuture;

/**
 * How a client reaches payswitch: {@link HttpTransport} or {@code QuicTransport}. Do not implement
 * it.
 */
public interface Transport extends AutoCloseable {
  /** Sends a request once, without blocking. Only the client calls this. */
  CompletableFuture<Reply> send(Attempt attempt);

  @Override
  void close();
}
