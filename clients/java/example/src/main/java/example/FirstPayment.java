package example;

import io.payswitch.HttpTransport;
import io.payswitch.Method;
import io.payswitch.OutcomeUnknownException;
import io.payswitch.Payment;
import io.payswitch.PaymentRequest;
import io.payswitch.PayswitchClient;
import io.payswitch.RejectedException;
import io.payswitch.Scene;
import java.util.List;

/** Makes one payment over HTTP. The argument is the order ID. */
public final class FirstPayment {
  /** Needs the environment variables PAYSWITCH_URL and PAYSWITCH_TOKEN. */
  void main(String[] args) throws RejectedException, OutcomeUnknownException {
    var urls = List.of(System.getenv("PAYSWITCH_URL"));
    var http = new HttpTransport(urls, System.getenv("PAYSWITCH_TOKEN"));
    try (var client = PayswitchClient.builder(http).failFast(true).build()) {
      var order =
          new PaymentRequest("M000001", args[0], 1250, "CNY")
              .method(Method.CARD, Scene.WEB)
              .payerToken("tok_5f3c");
      Payment payment = client.pay(order);
      if (!payment.isFinal()) {
        payment = client.waitPayment("M000001", args[0]);
      }
      IO.println(payment.getState());
    }
  }
}
