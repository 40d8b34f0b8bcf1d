package io.payswitch;

import io.payswitch.internal.Op;
import io.payswitch.internal.Request;
import java.util.Map;
import java.util.Objects;
import java.util.TreeMap;

/** Opens the merchant portal for a person whom you have authenticated. Every session may read. */
public final class PortalSessionRequest {
  private final String mchId;
  private final String user;
  private final Map<String, Long> refundLimits = new TreeMap<>();
  private String store;
  private boolean codes;
  private String returnUrl;

  /** The user is recorded as the author of changes, and has at most 254 ASCII characters. */
  public PortalSessionRequest(String mchId, String user) {
    this.mchId = mchId;
    this.user = user;
  }

  /** Allows refunds in a currency. All refunds of one payment may total this many minor units. */
  public PortalSessionRequest refundLimit(String currency, long amount) {
    refundLimits.put(Objects.requireNonNull(currency), amount);
    return this;
  }

  /**
   * Confines the session to one store. The name must not be null or empty, so that a clerk whose
   * store is missing from your records does not see them all.
   */
  public PortalSessionRequest store(String store) {
    this.store = Objects.requireNonNull(store);
    return this;
  }

  /** Allows managing collection codes. */
  public PortalSessionRequest codes(boolean codes) {
    this.codes = codes;
    return this;
  }

  /** Sets where the user gets a new session. */
  public PortalSessionRequest returnUrl(String returnUrl) {
    this.returnUrl = returnUrl;
    return this;
  }

  Request toRequest() {
    return new Request(Op.PORTAL_SESSION, mchId)
        .put("user", user, user != null)
        .put("refund_limits", refundLimits.isEmpty() ? null : new TreeMap<>(refundLimits), true)
        .put("store", store, !"".equals(store))
        .put("codes", codes ? true : null, true)
        .put("return_url", returnUrl, true);
  }
}
