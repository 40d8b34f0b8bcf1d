package io.payswitch;

import io.payswitch.internal.Text;
import java.security.GeneralSecurityException;
import java.security.KeyFactory;
import java.security.PrivateKey;
import java.security.Signature;
import java.security.spec.PKCS8EncodedKeySpec;
import java.util.function.UnaryOperator;
import javax.crypto.Mac;
import javax.crypto.spec.SecretKeySpec;

/** A merchant's signing key. Create it once and reuse it; it is thread-safe. */
public final class MerchantKey {
  /** Wraps a seed as a PKCS #8 key (RFC 8410). */
  private static final String ED25519_PREFIX = "302e020100300506032b657004220420";

  private final int id;
  private final UnaryOperator<byte[]> signer;

  private MerchantKey(int id, UnaryOperator<byte[]> signer) {
    if (id == 0) {
      throw new IllegalArgumentException("key IDs start at 1");
    }
    this.id = id;
    this.signer = signer;
  }

  /** Returns an HMAC-SHA256 key, given its secret in hex. */
  public static MerchantKey hmac(int id, String secretHex) {
    byte[] secret = Text.unhex(secretHex);
    if (secret.length < 16 || secret.length > 64) {
      throw new IllegalArgumentException("an HMAC secret has 16 to 64 bytes");
    }
    return new MerchantKey(id, form -> mac(secret).doFinal(form));
  }

  /** Returns an Ed25519 key, given its seed in hex. Needs Java 15, or a JCA provider of Ed25519. */
  public static MerchantKey ed25519(int id, String seedHex) {
    if (seedHex.length() != 64) {
      throw new IllegalArgumentException("an Ed25519 seed has 32 bytes");
    }
    try {
      var spec = new PKCS8EncodedKeySpec(Text.unhex(ED25519_PREFIX + seedHex));
      PrivateKey key = KeyFactory.getInstance("Ed25519").generatePrivate(spec);
      return new MerchantKey(id, form -> signEd25519(key, form));
    } catch (GeneralSecurityException e) {
      throw new IllegalStateException(
          "Ed25519 needs Java 15, or a provider such as Bouncy Castle", e);
    }
  }

  public int getId() {
    return id;
  }

  /** Signs a request's canonical form. */
  public byte[] sign(byte[] form) {
    return signer.apply(form);
  }

  static Mac mac(byte[] secret) {
    try {
      Mac mac = Mac.getInstance("HmacSHA256");
      mac.init(new SecretKeySpec(secret, "HmacSHA256"));
      return mac;
    } catch (GeneralSecurityException e) {
      throw new IllegalStateException(e);
    }
  }

  private static byte[] signEd25519(PrivateKey key, byte[] form) {
    try {
      Signature signature = Signature.getInstance("Ed25519");
      signature.initSign(key);
      signature.update(form);
      return signature.sign();
    } catch (GeneralSecurityException e) {
      throw new IllegalStateException(e);
    }
  }
}
