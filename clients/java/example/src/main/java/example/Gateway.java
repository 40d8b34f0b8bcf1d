package example;

import io.payswitch.Event;
import io.payswitch.MerchantKey;
import io.payswitch.Method;
import io.payswitch.PaymentRequest;
import io.payswitch.PayswitchClient;
import io.payswitch.Scene;
import io.payswitch.quic.QuicTransport;
import java.nio.file.Path;
import java.time.Instant;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;

/** Makes a signed payment over QUIC, and waits for its event. */
public final class Gateway {
  /** Takes site 1's HOST:PORT, a folder of certificates and an order ID, and PAYSWITCH_SECRET. */
  void main(String[] args) throws Exception {
    Path certs = Path.of(args[1]);
    var keys = Map.of("M000001", List.of(MerchantKey.hmac(1, System.getenv("PAYSWITCH_SECRET"))));
    var quic =
        QuicTransport.connect(
            Map.of(1, args[0]),
            certs.resolve("ca.pem"),
            certs.resolve("gw-1.pem"),
            certs.resolve("gw-1.key"));
    try (var client = PayswitchClient.builder(quic).keys(keys::get).failFast(true).build()) {
      var outcome = new CompletableFuture<Event>();
      // Returning acknowledges an event, so a real gateway stores every one here.
      quic.subscribe(event -> {
        if (event.getOutTradeNo().equals(args[2])) {
          outcome.complete(event);
        }
      });
      client.pay(
          new PaymentRequest("M000001", args[2], 1250, "CNY")
              .method(Method.CARD, Scene.WEB)
              .payerToken("tok_5f3c")
              .notify(true)
              .timeExpire(Instant.now().plusSeconds(1800)));
      IO.println(outcome.get(30, TimeUnit.SECONDS).getType());
    }
  }
}
