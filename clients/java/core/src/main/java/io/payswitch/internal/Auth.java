package io.payswitch.internal;

import io.payswitch.MerchantKey;
import java.util.List;

/** A signature block. */
public final class Auth {
  public final int keyId;
  public final long timestamp;
  public final long nonce;
  public final byte[] signature;

  private Auth(MerchantKey key, long timestamp, long nonce, byte[] form) {
    this.keyId = key.getId();
    this.timestamp = timestamp;
    this.nonce = nonce;
    this.signature = key.sign(form);
  }

  /** Signs with the first key, if any, and a new payment also with the second. */
  public static List<Auth> sign(
      Request request, List<MerchantKey> keys, long timestamp, long nonce) {
    if (keys.isEmpty()) {
      return List.of();
    }
    byte[] form = request.canonicalForm(keys.get(0).getId(), timestamp, nonce);
    var first = new Auth(keys.get(0), timestamp, nonce, form);
    return keys.size() > 1 && request.op.createsPayment()
        ? List.of(first, new Auth(keys.get(1), timestamp, nonce, form))
        : List.of(first);
  }
}
