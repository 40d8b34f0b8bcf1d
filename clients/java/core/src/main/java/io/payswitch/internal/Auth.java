package io.payswitch.internal;

import io.payswitch.MerchantKey;
import java.util.List;

/** A signature block. */
public record Auth(int keyId, long timestamp, long nonce, byte[] signature) {
  private Auth(MerchantKey key, long timestamp, long nonce, byte[] form) {
    this(key.getId(), timestamp, nonce, key.sign(form));
  }

  /** Signs with the first key, if any, and a new payment also with the second. */
  public static List<Auth> sign(
      Request request, List<MerchantKey> keys, long timestamp, long nonce) {
    if (keys.isEmpty()) {
      return List.of();
    }
    byte[] form = request.canonicalForm(keys.getFirst().getId(), timestamp, nonce);
    var first = new Auth(keys.getFirst(), timestamp, nonce, form);
    return keys.size() > 1 && request.op.createsPayment()
        ? List.of(first, new Auth(keys.get(1), timestamp, nonce, form))
        : List.of(first);
  }
}
