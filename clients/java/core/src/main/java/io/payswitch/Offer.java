package io.payswitch;

import io.payswitch.internal.Snapshot;
import java.time.Instant;
import java.util.Optional;

/** What the payer needs in order to pay. Show it to nobody else. */
public final class Offer {
  /** Whether to show the data as a QR code, open it as a URL or pass it to the wallet's SDK. */
  public enum Kind {
    QR_CODE,
    LINK,
    WALLET,
    UNKNOWN
  }

  private final Snapshot.OfferFields fields;

  Offer(Snapshot.OfferFields fields) {
    this.fields = fields;
  }

  public Kind getKind() {
    return Values.constant(fields.kindName(), Kind.UNKNOWN);
  }

  public String getData() {
    return fields.data();
  }

  public Instant getUntil() {
    return Instant.ofEpochMilli(fields.until());
  }

  public Optional<String> getWallet() {
    return Optional.ofNullable(fields.wallet());
  }
}
