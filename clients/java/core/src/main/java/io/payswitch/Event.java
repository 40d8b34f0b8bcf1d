package io.payswitch;

import com.google.gson.JsonParseException;
import io.payswitch.internal.Snapshot;
import java.time.Instant;
import java.util.Collections;
import java.util.Map;
import java.util.Optional;
import java.util.OptionalLong;

/** A payment or refund became final. Events can arrive twice and out of order. */
public final class Event {
  private final String id;
  private final String type;
  private final Instant time;
  private final Snapshot data;

  /** For transports. Applications get events from a webhook or subscription. */
  public Event(String id, String type, Instant time, Snapshot data) {
    this.id = id;
    this.type = type;
    this.time = time;
    this.data = data;
  }

  /** Builds an event for your tests from a webhook's body, without verifying it. */
  public static Event fromJson(String id, String json) {
    Message message = Values.JSON.fromJson(json, Message.class);
    if (message == null
        || message.type == null
        || message.timestamp == null
        || message.data == null) {
      throw new JsonParseException("a field is missing");
    }
    return new Event(id, message.type, Instant.parse(message.timestamp), message.data);
  }

  /** Returns an ID that is the same in every redelivery. */
  public String getId() {
    return id;
  }

  /** Returns a type such as {@code payment.paid} or {@code refund.success}. Ignore unknown ones. */
  public String getType() {
    return type;
  }

  public Instant getTime() {
    return time;
  }

  /** Returns the position among the payment's events, from 1. */
  public long getSequence() {
    return data.sequence;
  }

  public String getMchId() {
    return data.mchId;
  }

  public String getOutTradeNo() {
    return data.outTradeNo;
  }

  public String getTransactionId() {
    return data.transactionId;
  }

  /** Returns the payment's state, which is {@code PAID} in a refund's event too. */
  public PaymentState getState() {
    return Values.constant(data.state, PaymentState.UNKNOWN);
  }

  public Optional<String> getOutRefundNo() {
    return Optional.ofNullable(data.outRefundNo);
  }

  public Optional<RefundState> getRefundState() {
    return Optional.ofNullable(data.refundState).map(s -> Values.constant(s, RefundState.UNKNOWN));
  }

  /** Returns the refund's amount in a refund's event, and otherwise the payment's. */
  public long getAmount() {
    return data.amount;
  }

  public String getCurrency() {
    return data.currency;
  }

  public String getReason() {
    return data.reason;
  }

  public Optional<String> getChannelRef() {
    return Optional.ofNullable(data.channelRef);
  }

  /** Returns the payment's successful refunds, up to and including this event. */
  public OptionalLong getRefunded() {
    return Values.amount(data.refunded);
  }

  public OptionalLong getPayerAmount() {
    return Values.amount(data.payerAmount);
  }

  /** Returns the wallet that took a paid payment, such as {@code alipay}. */
  public Optional<String> getWallet() {
    return Optional.ofNullable(data.wallet);
  }

  public Optional<String> getLinkId() {
    return Optional.ofNullable(data.linkId);
  }

  public Optional<String> getCodeId() {
    return Optional.ofNullable(data.codeId);
  }

  /** Returns the payment's tags, including {@code store}, unless they are unknown. */
  public Optional<Map<String, String>> getTags() {
    return Optional.ofNullable(data.tags).map(Collections::unmodifiableMap);
  }

  /** Returns {@code PROVIDER}, {@code CHARGEBACK} or {@code LOST} for an external refund. */
  public Optional<String> getOrigin() {
    return Optional.ofNullable(data.origin);
  }

  private record Message(String type, String timestamp, Snapshot data) {}
}
