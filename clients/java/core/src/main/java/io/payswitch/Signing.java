package io.payswitch;

import io.payswitch.internal.Snapshot;
import java.util.Optional;

/** An agreement that is signed without a payment. */
public final class Signing {
  private final Snapshot data;

  Signing(Snapshot data) {
    this.data = data;
  }

  /** Builds a result for your tests from a response of the HTTP API. Fields may be omitted. */
  public static Signing fromJson(String json) {
    return new Signing(Values.JSON.fromJson(json, Snapshot.class));
  }

  /** Returns what later calls need. */
  public SigningRef getRef() {
    return new SigningRef(data.mchId, data.signingId, data.signScene, data.account);
  }

  /** Returns its state, and its number unless the merchant's account has changed. */
  public Agreement getAgreement() {
    return new Agreement(data);
  }

  /** Returns a fresh offer, only from {@code offerSigning} and while the payer can sign. */
  public Optional<Offer> getOffer() {
    return Optional.ofNullable(data.offer).map(Offer::new);
  }

  /** Returns the wallet's ID for the signing. */
  public String getCode() {
    return data.code;
  }
}
