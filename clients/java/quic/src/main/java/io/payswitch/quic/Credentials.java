package io.payswitch.quic;

import io.netty.handler.codec.quic.QuicSslContext;
import io.netty.handler.codec.quic.QuicSslContextBuilder;
import io.netty.handler.ssl.SslContext;
import java.io.File;
import java.io.IOException;
import java.lang.System.Logger.Level;
import java.nio.file.Path;
import java.security.GeneralSecurityException;
import java.security.PrivateKey;
import java.security.Signature;
import java.security.cert.X509Certificate;
import java.util.List;

/** The gateway's PEM files. A new connection uses their current content. */
final class Credentials {
  private final File ca;
  private final File certificate;
  private final File key;
  private List<Long> modified;
  private QuicSslContext context;

  Credentials(Path ca, Path certificate, Path key) {
    this.ca = ca.toFile();
    this.certificate = certificate.toFile();
    this.key = key.toFile();
    load();
  }

  synchronized QuicSslContext current() {
    try {
      load();
    } catch (RuntimeException e) {
      QuicTransport.LOG.log(Level.WARNING, "keeping the previous gateway certificate", e);
    }
    return context;
  }

  private void load() {
    List<Long> now = List.of(ca.lastModified(), certificate.lastModified(), key.lastModified());
    if (!now.equals(modified)) {
      context =
          Pem.identity(certificate, key)
              .trustManager(ca)
              // The same CA signs gateways and operators, so only the name identifies a site.
              .endpointIdentificationAlgorithm("HTTPS")
              .applicationProtocols("payswitch/1")
              .build();
      modified = now;
    }
  }

  /** Netty offers its PEM parsers only to subclasses. */
  private abstract static class Pem extends SslContext {
    /** Netty would notice a mismatch, as in a half-finished renewal, only during a handshake. */
    static QuicSslContextBuilder identity(File certificate, File key) {
      try {
        X509Certificate[] chain = toX509Certificates(certificate);
        PrivateKey secret = toPrivateKey(key, null);
        String type = secret.getAlgorithm();
        var probe = Signature.getInstance("SHA256with" + (type.equals("EC") ? "ECDSA" : type));
        probe.initSign(secret);
        byte[] signature = probe.sign();
        probe.initVerify(chain[0].getPublicKey());
        if (!probe.verify(signature)) {
          throw new IllegalArgumentException(key + " is not the key of " + certificate);
        }
        return QuicSslContextBuilder.forClient().keyManager(secret, null, chain);
      } catch (GeneralSecurityException | IOException e) {
        throw new IllegalArgumentException("cannot use " + certificate + " with " + key, e);
      }
    }
  }
}
