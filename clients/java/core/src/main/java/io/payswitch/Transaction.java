package io.payswitch;

import io.payswitch.internal.Snapshot;
import java.time.Instant;
import java.util.Optional;

/** What payments, refunds and shares have in common. Amounts are in minor units. */
public abstract class Transaction {
  final Snapshot data;

  Transaction(Snapshot data) {
    this.data = data;
  }

  public String getMchId() {
    return data.mchId;
  }

  public String getOutTradeNo() {
    return data.outTradeNo;
  }

  /** Returns the state as the server named it, even if this client does not know it. */
  public String getStateName() {
    return data.state;
  }

  /** Returns whether the state can no longer change. A failure is final too. */
  public boolean isFinal() {
    return data.isFinal;
  }

  /** Returns the reason for the state, such as {@code INSUFFICIENT_FUNDS} or {@code NONE}. */
  public String getReason() {
    return data.reason;
  }

  /** Returns whether the server had seen the request before, perhaps in this call's own retries. */
  public boolean isReplayed() {
    return data.replayed;
  }

  public long getAmount() {
    return data.amount;
  }

  /** Returns the ISO 4217 code, which may be null if the amount is 0. */
  public String getCurrency() {
    return data.currency;
  }

  public Optional<Instant> getFinishedAt() {
    return Values.time(data.finishedAt);
  }

  /** Returns the provider's transaction ID, or its response code after a decline. */
  public Optional<String> getChannelRef() {
    return Optional.ofNullable(data.channelRef);
  }

  @Override
  public String toString() {
    return String.format(
        "%s[%s/%s %s %s %s]",
        getClass().getSimpleName(),
        data.mchId,
        data.outTradeNo,
        data.state,
        data.amount,
        data.currency);
  }
}
