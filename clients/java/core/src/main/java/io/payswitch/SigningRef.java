package io.payswitch;

import io.payswitch.internal.Op;
import io.payswitch.internal.Request;
import java.util.Map;
import java.util.Objects;
import java.util.TreeMap;

/** Names an agreement that is signed without a payment. Store all four parts. */
public final class SigningRef {
  private final String mchId;
  private final String signingId;
  private final String scene;
  private final String account;

  /** Rebuilds the result of {@link Signing#getRef}. */
  public SigningRef(String mchId, String signingId, String scene, String account) {
    this.mchId = mchId;
    this.signingId = signingId;
    this.scene = Objects.requireNonNull(scene);
    this.account = Objects.requireNonNull(account);
  }

  public String getMchId() {
    return mchId;
  }

  public String getSigningId() {
    return signingId;
  }

  public String getScene() {
    return scene;
  }

  public String getAccount() {
    return account;
  }

  Request toRequest(Op op) {
    var request = new Request(op, mchId).id("signing_id", signingId);
    request.filters = new TreeMap<>(Map.of("sign_scene", scene, "account", account));
    return request;
  }
}
