package io.payswitch;

import io.payswitch.internal.Reply;
import java.util.Optional;

/**
 * Money may have moved, or still may. Repeat the call unchanged, or close the payment. Never use a
 * new order or refund ID instead.
 *
 * <p>It shares no superclass of its own with {@link RejectedException}, and never has one as its
 * cause, so that no handler confuses the two.
 */
public final class OutcomeUnknownException extends Exception {
  private static final long serialVersionUID = 1;

  private final String lastCode;

  OutcomeUnknownException(Reply last) {
    super("outcome unknown; last result: " + last, last.cause);
    lastCode = last.code;
  }

  /** Returns the last attempt's error code, for diagnosis only. */
  public Optional<String> getLastCode() {
    return Optional.ofNullable(lastCode);
  }
}
