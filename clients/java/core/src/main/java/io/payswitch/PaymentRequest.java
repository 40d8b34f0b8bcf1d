package io.payswitch;

import com.fasterxml.jackson.annotation.JsonCreator;
import com.fasterxml.jackson.annotation.JsonValue;
import com.google.gson.annotations.JsonAdapter;
import io.payswitch.internal.Op;
import io.payswitch.internal.Request;
import java.net.InetAddress;
import java.time.Instant;
import java.util.HashMap;
import java.util.HexFormat;
import java.util.Map;
import java.util.Objects;

/** A payment to make. Each call takes a copy, so later changes do not affect its retries. */
public final class PaymentRequest {
  // The names of the fields are the stored format.
  private final String mchId;
  private final String outTradeNo;
  private final long amount;
  private final String currency;
  private final Map<String, String> tags = new HashMap<>();
  private Method method;
  private Scene scene;

  @JsonAdapter(Values.InstantAdapter.class)
  private Instant timeExpire;

  private String payerToken;
  private String clientIp;
  private String deviceId;
  private boolean notify;

  /** The order ID is the idempotency key: store it first. The amount is in minor units. */
  public PaymentRequest(String mchId, String outTradeNo, long amount, String currency) {
    this.mchId = mchId;
    this.outTradeNo = outTradeNo;
    this.amount = amount;
    this.currency = currency;
  }

  /** Selects the product. Required. */
  public PaymentRequest method(Method method, Scene scene) {
    this.method = Objects.requireNonNull(method);
    this.scene = Objects.requireNonNull(scene);
    return this;
  }

  /** Sets the expiry, by default 30 minutes. Authorisations and signed payments require it. */
  public PaymentRequest timeExpire(Instant timeExpire) {
    this.timeExpire = timeExpire;
    return this;
  }

  /** Sets the barcode, openid or vault token. Never pass a card number. */
  public PaymentRequest payerToken(String payerToken) {
    this.payerToken = payerToken;
    return this;
  }

  /** Sets the payer's IP address. */
  public PaymentRequest clientIp(InetAddress address) {
    String hex = HexFormat.of().formatHex(address.getAddress());
    clientIp = hex.length() == 8 ? "00000000000000000000ffff" + hex : hex;
    return this;
  }

  /** Names the terminal or device. */
  public PaymentRequest deviceId(String deviceId) {
    this.deviceId = deviceId;
    return this;
  }

  /** Requests events for the payment and its refunds. */
  public PaymentRequest notify(boolean notify) {
    this.notify = notify;
    return this;
  }

  /** Sets the description that the payer sees. */
  public PaymentRequest subject(String subject) {
    return tag("subject", subject);
  }

  /** Sets one of up to 12 tags. */
  public PaymentRequest tag(String name, String value) {
    tags.put(Objects.requireNonNull(name), Objects.requireNonNull(value));
    return this;
  }

  /** Returns the text to store before the call. Later releases can load it. */
  @JsonValue
  public String toJson() {
    return Values.JSON.toJson(this);
  }

  /** Loads a stored request. Send it with {@link PayswitchClient#resumed}. */
  @JsonCreator
  public static PaymentRequest fromJson(String json) {
    return Values.load(
        json,
        PaymentRequest.class,
        it -> it.tags != null && (it.clientIp == null || it.clientIp.matches("[0-9a-f]{32}")));
  }

  Request toRequest(Op op) {
    return new Request(op, mchId, outTradeNo)
        .money(amount, currency)
        .put("method", String.valueOf(method), method != null)
        .put("scene", String.valueOf(scene), scene != null)
        .expiry(timeExpire)
        .signable("payer_token", payerToken, 128)
        .signable("device_id", deviceId, 64)
        .put("client_ip", "00000000000000000000000000000000".equals(clientIp) ? "" : clientIp, true)
        .put("notify", notify ? "yes" : "", true)
        .tagged(tags);
  }
}
