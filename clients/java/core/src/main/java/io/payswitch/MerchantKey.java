package io.payswitch;

import java.security.GeneralSecurityException;
import java.security.KeyFactory;
import java.security.PrivateKey;
import java.security.Signature;
import java.security.spec.EdECPrivateKeySpec;
import java.security.spec.NamedParameterSpec;
import java.util.HexFormat;
import java.util.function.UnaryOperator;
import javax.crypto.Mac;
import javax.crypto.spec.SecretKeySpec;

/** A merchant's signing key. Create it once and reuse it; it is thread-safe. */
public final class MerchantKey {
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
    // Checked here, because the JDK's own error would quote a part of the secret.
    if (!secretHex.matches("(\\p{XDigit}{2}){16,64}")) {
      throw new IllegalArgumentException("an HMAC secret has 16 to 64 bytes, in hex");
    }
    byte[] secret = HexFormat.of().parseHex(secretHex);
    return new MerchantKey(id, form -> mac(secret).doFinal(form));
  }

  /** Returns an Ed25519 key, given its seed in hex. */
  public static MerchantKey ed25519(int id, String seedHex) {
    if (!seedHex.matches("\\p{XDigit}{64}")) {
      throw new IllegalArgumentException("an Ed25519 seed has 32 bytes, in hex");
    }
    try {
      byte[] seed = HexFormat.of().parseHex(seedHex);
      var spec = new EdECPrivateKeySpec(NamedParameterSpec.ED25519, seed);
      PrivateKey key = KeyFactory.getInstance("Ed25519").generatePrivate(spec);
      return new MerchantKey(id, form -> signEd25519(key, form));
    } catch (GeneralSecurityException e) {
      throw new IllegalStateException(e);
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
