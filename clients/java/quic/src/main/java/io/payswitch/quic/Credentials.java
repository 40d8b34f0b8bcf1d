package io.payswitch.quic;

import io.netty.handler.codec.quic.QuicSslContext;
import io.netty.handler.codec.quic.QuicSslContextBuilder;
import java.io.File;
import java.lang.System.Logger.Level;
import java.nio.file.Path;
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
          QuicSslContextBuilder.forClient()
              .trustManager(ca)
              .keyManager(key, null, certificate)
              // The same CA signs gateways and operators, so only the name identifies a site.
              .endpointIdentificationAlgorithm("HTTPS")
              .applicationProtocols("payswitch/1")
              .build();
      modified = now;
    }
  }
}
