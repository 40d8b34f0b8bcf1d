package io.payswitch.quic;

import java.util.HashMap;
import java.util.Map;

/** The protocol's tables, which give numbers the HTTP API's names. */
final class Names {
  static final Names PAYMENT_STATES =
      new Names().from(0, "NONE PROCESSING WAIT_PAYER PAID FAILED CLOSED MANUAL");
  static final Names REFUND_STATES = new Names().from(0, "NONE PROCESSING SUCCESS FAILED MANUAL");
  static final Names OFFER_KINDS = new Names().from(1, "QR_CODE LINK WALLET");
  static final Names RETRY_ADVICE = new Names().from(1, "AUTHENTICATE DO_NOT_RETRY");
  static final Names ORIGINS = new Names().from(1, "PROVIDER CHARGEBACK LOST");
  static final Names REASONS =
      new Names()
          .from(0, "NONE INSUFFICIENT_FUNDS CHANNEL_RISK PAYER_INVALID CHANNEL_DECLINED NOT_SENT")
          .from(6, "CANCELLED EXPIRED OPERATOR INTEGRITY BUDGET_SPENT CANCEL_REFUSED");
  static final Names CLOSE_CODES =
      new Names()
          .from(0, "NORMAL DRAINING PROTOCOL_ERROR FRAME_TOO_LARGE NOT_AUTHORISED")
          .from(
              5, "CREDENTIAL_REVOKED TOO_MANY_CONNECTIONS OVERLOAD SLOW_PEER WRONG_SITE INTERNAL");
  static final Names TLS_ALERTS =
      new Names()
          .from(40, "HANDSHAKE_FAILURE")
          .from(42, "BAD_CERTIFICATE UNSUPPORTED_CERTIFICATE CERTIFICATE_REVOKED")
          .from(45, "CERTIFICATE_EXPIRED CERTIFICATE_UNKNOWN ILLEGAL_PARAMETER UNKNOWN_CA")
          .from(49, "ACCESS_DENIED DECODE_ERROR DECRYPT_ERROR")
          .from(116, "CERTIFICATE_REQUIRED")
          .from(120, "NO_APPLICATION_PROTOCOL");
  static final Names CODES =
      new Names()
          .from(100, "MALFORMED_FRAME FRAME_TOO_LARGE UNKNOWN_KIND MALFORMED_BODY")
          .from(104, "INVALID_FIELD INVALID_AMOUNT")
          .from(200, "UNKNOWN_MERCHANT UNKNOWN_KEY BAD_SIGNATURE STALE_TIMESTAMP")
          .from(204, "GATEWAY_NOT_ALLOWED ADDRESS_NOT_ALLOWED MERCHANT_NOT_ACTIVE")
          .from(300, "EXPIRED IDEMPOTENCY_CONFLICT ORDER_NOT_FOUND ORDER_NOT_FINAL NOT_PAID")
          .from(305, "ORDER_PAID ORDER_CANCELLING HAS_REFUND REFUND_EXCEEDS_PAID REFUND_TOO_MANY")
          .from(310, "WINDOW_CLOSED REFUND_NOT_FOUND NO_ROUTE SECOND_SIGNATURE_REQUIRED")
          .from(314, "CURRENCY_MISMATCH RISK_REJECTED")
          .from(400, "RATE_LIMITED DAILY_CAP_EXCEEDED SINGLE_LIMIT_EXCEEDED")
          .from(500, "OVERLOADED TOO_MANY_IN_FLIGHT CHANNEL_UNAVAILABLE STORAGE_FULL")
          .from(504, "CAPACITY_REACHED DRAINING DEADLINE_UNREACHABLE")
          .from(600, "NOT_LEADER NO_LEADER")
          .from(700, "INTERNAL");

  private final Map<Integer, String> byNumber = new HashMap<>();

  private Names from(int first, String names) {
    int number = first;
    for (String name : names.split(" ")) {
      byNumber.put(number++, name);
    }
    return this;
  }

  boolean has(int number) {
    return byNumber.containsKey(number);
  }

  String of(int number) {
    return has(number) ? byNumber.get(number) : "UNKNOWN_" + number;
  }
}
