package io.payswitch;

import io.payswitch.internal.Snapshot;
import java.time.LocalDate;
import java.util.Optional;

/** A payer's consent to recurring charges at Alipay or WeChat Pay. */
public final class Agreement {
  /** {@code ABSENT} is never final: not signed yet, ended, or of another scene. */
  public enum State {
    ACTIVE,
    INACTIVE,
    ENDED,
    ABSENT,
    UNKNOWN
  }

  private final Snapshot data;

  Agreement(Snapshot data) {
    this.data = data;
  }

  /** Builds a result for your tests from a response of the HTTP API. Fields may be omitted. */
  public static Agreement fromJson(String json) {
    return new Agreement(Values.JSON.fromJson(json, Snapshot.class));
  }

  public State getState() {
    return Values.constant(data.state, State.UNKNOWN);
  }

  /** Returns the secret payer token of later charges. An unpaid payment has none. */
  public Optional<String> getNumber() {
    return Optional.ofNullable(data.agreementNo);
  }

  /** Returns the value of the tag {@code wallets} for later charges. */
  public Optional<String> getWallet() {
    return Optional.ofNullable(data.wallet);
  }

  /** Returns the next charge's date in Beijing. Only Alipay reports it. */
  public Optional<LocalDate> getNextDate() {
    return Optional.ofNullable(data.nextDate).map(LocalDate::parse);
  }
}
