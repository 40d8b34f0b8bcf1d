package io.payswitch;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.security.SignatureException;
import java.time.Clock;
import java.time.Instant;
import java.time.ZoneOffset;
import java.util.Arrays;
import java.util.HashMap;
import java.util.Map;
import org.junit.jupiter.api.Test;

class WebhookVerifierTest {
  private static final String BODY =
      "{'type':'payment.paid','timestamp':'2026-01-01T00:00:00Z','data':{'amount':5,'new':1}}"
          .replace('\'', '"');

  // Computed with Python's hmac. The first is from another secret, as during a rotation.
  private static final Map<String, String> HEADERS =
      Map.of(
          "webhook-id",
          "7",
          "webhook-timestamp",
          "1000",
          "webhook-signature",
          "v1,AAAA v1,ECalpJuvoJEpnMLFokTMxox6FjsnGSBDCCzN/AYWnsc=");

  private static Event verify(long now, Map<String, String> headers, String body)
      throws SignatureException {
    return new WebhookVerifier(
            "whsec_c2VjcmV0", Clock.fixed(Instant.ofEpochSecond(now), ZoneOffset.UTC))
        .verify(headers::get, body.getBytes(UTF_8));
  }

  @Test
  void acceptsAnyMatchingSignature() throws SignatureException {
    assertEquals(5, verify(1300, HEADERS, BODY).getAmount());
  }

  @Test
  void rejectsReplaysAndChanges() {
    assertThrows(SignatureException.class, () -> verify(1301, HEADERS, BODY));
    assertThrows(SignatureException.class, () -> verify(699, HEADERS, BODY));
    assertThrows(SignatureException.class, () -> verify(1000, HEADERS, BODY.replace('5', '6')));
    for (String name : HEADERS.keySet()) {
      for (String value : Arrays.asList(null, "", "1001", "v1,")) {
        var changed = new HashMap<>(HEADERS);
        changed.put(name, value);
        assertThrows(SignatureException.class, () -> verify(1000, changed, BODY));
      }
    }
  }
}
