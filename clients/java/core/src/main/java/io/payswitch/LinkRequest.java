package io.payswitch;

import com.fasterxml.jackson.annotation.JsonCreator;
import com.fasterxml.jackson.annotation.JsonValue;
import com.google.gson.annotations.JsonAdapter;
import io.payswitch.internal.Op;
import io.payswitch.internal.Request;
import java.time.Instant;
import java.util.HashMap;
import java.util.Map;
import java.util.Objects;

/** A payment link to create. */
public final class LinkRequest {
  // The names of the fields are the stored format.
  private final String mchId;
  private final String id;
  private final long amount;
  private final String currency;
  private final String subject;

  @JsonAdapter(Values.InstantAdapter.class)
  private final Instant timeExpire;

  private final Map<String, String> tags = new HashMap<>();
  private String returnUrl;

  /** The ID has at most 30 characters, and the expiry is at most 90 days ahead. */
  public LinkRequest(
      String mchId, String id, long amount, String currency, String subject, Instant timeExpire) {
    this.mchId = mchId;
    this.id = id;
    this.amount = amount;
    this.currency = currency;
    this.subject = subject;
    this.timeExpire = timeExpire;
  }

  /** Sets where the payer goes afterwards. A visit there proves no payment. */
  public LinkRequest returnUrl(String returnUrl) {
    this.returnUrl = returnUrl;
    return this;
  }

  /** Sets one of up to eight tags for the payment. */
  public LinkRequest tag(String name, String value) {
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
  public static LinkRequest fromJson(String json) {
    return Values.load(json, LinkRequest.class, it -> it.tags != null);
  }

  Request toRequest() {
    return new Request(Op.LINK, mchId, id)
        .money(amount, currency)
        .put("subject", subject, subject != null)
        .expiry(timeExpire)
        .put("return_url", returnUrl, true)
        .tagged(tags);
  }
}
