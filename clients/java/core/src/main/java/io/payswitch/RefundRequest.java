package io.payswitch;

import io.payswitch.internal.Op;
import io.payswitch.internal.Request;
import java.util.function.Supplier;

/** A refund to make. */
public final class RefundRequest {
  private final Supplier<Request> required;
  private String reason;

  /** The refund ID is the idempotency key within the payment: store it first. */
  public RefundRequest(
      String mchId, String outTradeNo, String outRefundNo, long amount, String currency) {
    required =
        () ->
            new Request(Op.REFUND, mchId, outTradeNo)
                .id("out_refund_no", outRefundNo)
                .money(amount, currency);
  }

  /** Sets a reason of up to 80 bytes for the provider. */
  public RefundRequest reason(String reason) {
    this.reason = reason;
    return this;
  }

  Request toRequest() {
    return required.get().freeText("reason", reason, 80);
  }
}
