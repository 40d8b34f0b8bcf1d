package io.payswitch;

import io.payswitch.internal.Op;
import io.payswitch.internal.Request;
import java.util.Locale;
import java.util.Map;
import java.util.Objects;

/** Asks a payer to sign an agreement without paying. */
public final class SigningRequest {
  /** Where the payer signs. */
  public enum Form {
    PAGE,
    MINIPROGRAM
  }

  private final String mchId;
  private final String signingId;
  private final Form form;
  private final Map<String, String> tags;
  private String appId;
  private String outerId;

  /** Each signing needs a new ID. The tags are one wallet's {@code to.*.sign_*}. */
  public SigningRequest(String mchId, String signingId, Form form, Map<String, String> tags) {
    this.mchId = mchId;
    this.signingId = signingId;
    this.form = Objects.requireNonNull(form);
    this.tags = Map.copyOf(tags);
  }

  /** Chooses the application at WeChat Pay in which the payer signs. */
  public SigningRequest appId(String appId) {
    this.appId = appId;
    return this;
  }

  /** Lets a payer sign one of WeChat Pay's plans several times, once for each value. */
  public SigningRequest outerId(String outerId) {
    this.outerId = outerId;
    return this;
  }

  Request toRequest() {
    return new Request(Op.OFFER_SIGNING, mchId)
        .id("signing_id", signingId)
        .put("offer", form.name().toLowerCase(Locale.ROOT), true)
        .put("appid", appId, true)
        .put("outerid", outerId, true)
        .tagged(tags);
  }
}
