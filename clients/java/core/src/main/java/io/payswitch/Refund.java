package io.payswitch;

import io.payswitch.internal.Snapshot;
import java.util.Optional;

/** A refund at the time of a response. */
public final class Refund extends Transaction {
  Refund(Snapshot data) {
    super(data);
  }

  /** Builds a result for your tests from a response of the HTTP API. Fields may be omitted. */
  public static Refund fromJson(String json) {
    return new Refund(Values.JSON.fromJson(json, Snapshot.class));
  }

  public RefundState getState() {
    return Values.constant(data.state, RefundState.UNKNOWN);
  }

  public String getOutRefundNo() {
    return data.outRefundNo;
  }

  /** Returns payswitch's ID of the payment. */
  public String getTransactionId() {
    return data.transactionId;
  }

  /** Returns the total of the payment's completed refunds. */
  public long getRefunded() {
    return Values.amount(data.refunded).orElse(0);
  }

  /** Returns the total of the payment's open refunds. */
  public long getRefunding() {
    return data.refunding;
  }

  /** Returns a text for humans about what to do if the merchant's balance is too low. */
  public Optional<String> getAdvice() {
    return Optional.ofNullable(data.advice);
  }
}
