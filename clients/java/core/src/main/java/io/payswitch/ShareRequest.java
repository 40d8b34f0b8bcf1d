package io.payswitch;

import io.payswitch.internal.Op;
import io.payswitch.internal.Request;
import java.util.function.Supplier;

/** A share of a frozen payment, or the end of its sharing. */
public final class ShareRequest {
  private final Supplier<Request> required;
  private String description;

  /** Pays the amount to a receiver such as {@code MERCHANT_ID:1900000110}. */
  public ShareRequest(
      String mchId,
      String outTradeNo,
      String outShareNo,
      long amount,
      String currency,
      String receiver) {
    this(
        () ->
            start(mchId, outTradeNo, outShareNo)
                .money(amount, currency)
                .signable("receiver", receiver, 84));
  }

  private ShareRequest(Supplier<Request> required) {
    this.required = required;
  }

  /** Unfreezes the rest for the merchant. It needs a share ID of its own. */
  public static ShareRequest finish(String mchId, String outTradeNo, String outShareNo) {
    return new ShareRequest(() -> start(mchId, outTradeNo, outShareNo).put("finish", 1L, true));
  }

  /** Sets a description of up to 80 bytes for the provider. */
  public ShareRequest description(String description) {
    this.description = description;
    return this;
  }

  private static Request start(String mchId, String outTradeNo, String outShareNo) {
    return new Request(Op.SHARE, mchId, outTradeNo).id("out_share_no", outShareNo);
  }

  Request toRequest() {
    return required.get().freeText("description", description, 80);
  }
}
