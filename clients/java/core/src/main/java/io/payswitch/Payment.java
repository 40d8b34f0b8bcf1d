package io.payswitch;

import io.payswitch.internal.Snapshot;
import java.time.Instant;
import java.util.Optional;
import java.util.OptionalLong;

/** A payment at the time of a response. It may be declined or still open: check its state. */
public final class Payment extends Transaction {
  Payment(Snapshot data) {
    super(data);
  }

  /** Builds a result for your tests from a response of the HTTP API. Fields may be omitted. */
  public static Payment fromJson(String json) {
    return new Payment(Values.JSON.fromJson(json, Snapshot.class));
  }

  public PaymentState getState() {
    return Values.constant(data.state, PaymentState.UNKNOWN);
  }

  /** Returns payswitch's ID, which an order that was closed before its payment arrived lacks. */
  public Optional<String> getTransactionId() {
    return Optional.ofNullable(data.transactionId);
  }

  /** Returns what the payer paid after discounts, if known. */
  public OptionalLong getPayerAmount() {
    return Values.amount(data.payerAmount);
  }

  /** Returns the wallet that took a paid payment, such as {@code alipay}. */
  public Optional<String> getWallet() {
    return Optional.ofNullable(data.wallet);
  }

  /** Returns until when the wallet may execute a recurring charge that is waiting. */
  public Optional<Instant> getExecutesBy() {
    return Values.time(data.executesBy);
  }

  /** Returns a text for humans about why the payment waits, and what to do. */
  public Optional<String> getAdvice() {
    return Optional.ofNullable(data.advice);
  }

  /** Returns the total of completed refunds. */
  public long getRefunded() {
    return Values.amount(data.refunded).orElse(0);
  }

  /** Returns the total of open refunds. */
  public long getRefunding() {
    return data.refunding;
  }

  public int getChannel() {
    return data.channel;
  }

  /** Returns {@code AUTHENTICATE} or {@code DO_NOT_RETRY} after some card declines. */
  public Optional<String> getRetryAdvice() {
    return Optional.ofNullable(data.retryAdvice);
  }

  public Optional<Offer> getOffer() {
    return Optional.ofNullable(data.offer).map(Offer::new);
  }
}
