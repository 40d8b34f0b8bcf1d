package io.payswitch.quic;

import io.payswitch.MerchantKey;
import io.payswitch.Method;
import io.payswitch.PaymentRequest;
import io.payswitch.PaymentState;
import io.payswitch.PayswitchClient;
import io.payswitch.Scene;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Instant;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Semaphore;
import java.util.concurrent.atomic.AtomicLong;
import java.util.regex.Pattern;

/**
 * Measures signed payments per second. Arguments: the directory from init, HOST:PORT and seconds.
 */
final class Throughput {
  private static final int IN_FLIGHT = 1024;

  public static void main(String[] args) throws Exception {
    Path dir = Path.of(args[0]);
    var keys = new HashMap<String, List<MerchantKey>>();
    Pattern.compile("id = \"(\\w+)\"\\s+keys = .*?\"hmac-sha256\", secret = \"(\\w+)\"")
        .matcher(Files.readString(dir.resolve("gateway-merchants.toml")))
        .results()
        .forEach(match -> keys.put(match.group(1), List.of(MerchantKey.hmac(1, match.group(2)))));
    var transport =
        QuicTransport.connect(
            Map.of(1, args[1]),
            dir.resolve("certs/ca.pem"),
            dir.resolve("certs/gw-1.pem"),
            dir.resolve("certs/gw-1.key"));
    try (var client = PayswitchClient.builder(transport).keys(keys::get).build()) {
      for (int second = 0; second < Integer.parseInt(args[2]); second++) {
        measure(client, List.copyOf(keys.keySet()));
      }
    }
  }

  private static void measure(PayswitchClient client, List<String> merchants)
      throws InterruptedException {
    var slots = new Semaphore(IN_FLIGHT);
    var paid = new AtomicLong();
    Instant expiry = Instant.now().plusSeconds(600);
    long start = System.nanoTime();
    int sent = 0;
    for (; System.nanoTime() - start < 1e9; sent++) {
      slots.acquire();
      var request =
          new PaymentRequest(
                  merchants.get(sent % merchants.size()),
                  expiry.toEpochMilli() + "-" + sent,
                  100,
                  "CNY")
              .method(Method.WALLET, Scene.APP)
              .payerToken("tok_1")
              .timeExpire(expiry);
      client
          .payAsync(request)
          .whenComplete((payment, error) -> {
            paid.addAndGet(error == null && payment.getState() == PaymentState.PAID ? 1 : 0);
            slots.release();
          });
    }
    slots.acquire(IN_FLIGHT);
    System.out.printf(
        "%.0f paid/s, %d not paid%n",
        paid.get() * 1e9 / (System.nanoTime() - start), sent - paid.get());
  }
}
