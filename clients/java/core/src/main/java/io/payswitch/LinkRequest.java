package io.payswitch;

import io.payswitch.internal.Op;
import io.payswitch.internal.Request;
import java.time.Instant;
import java.util.HashMap;
import java.util.Map;
import java.util.Objects;
import java.util.function.Supplier;

/** A payment link to create. */
public final class LinkRequest {
  private final Supplier<Request> required;
  private final Map<String, String> tags = new HashMap<>();
  private String returnUrl;

  /** The ID has at most 30 characters, and the expiry is at most 24 hours ahead. */
  public LinkRequest(
      String mchId, String id, long amount, String currency, String subject, Instant timeExpire) {
    required =
        () ->
            new Request(Op.LINK, mchId, id)
                .money(amount, currency)
                .put("subject", subject, subject != null)
                .expiry(timeExpire);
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

  Request toRequest() {
    return required.get().put("return_url", returnUrl, true).tagged(tags);
  }
}
