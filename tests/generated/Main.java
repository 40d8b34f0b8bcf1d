import admin.api.MerchantsApi;
import admin.model.ErrorBody;
import admin.model.MerchantSpec;
import java.io.File;
import java.lang.reflect.Method;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.KeyStore;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.stream.Collectors;
import javax.net.ssl.KeyManagerFactory;
import payments.ApiClient;
import payments.api.PaymentsApi;
import payments.api.RefundsApi;
import payments.api.ReportsApi;
import payments.model.Line;
import payments.model.Lines;
import payments.model.PayRequest;
import payments.model.PayRequestNotify;
import payments.model.Payment;
import payments.model.Problem;
import payments.model.RefundRequest;

/**
 * Calls a site with the generated clients. tests/python/generated_clients.py checks the output.
 *
 * <p>Arguments: PAYMENTS_URL ADMIN_URL UNIQUE_NAME TAG.METHOD...
 */
public final class Main {
  private static final String MERCHANT = "M000001";

  public static void main(String[] args) throws Exception {
    var client = new ApiClient().setBasePath(args[0]).setReadTimeout(60_000).setTempFolderPath(".");
    client.setBearerToken(Files.readString(Path.of("http.token")).strip());
    pay(client, args[2]);
    report(new ReportsApi(client), args[2]);
    var operator = adminClient().setBasePath(args[1]).setReadTimeout(60_000).setTempFolderPath(".");
    onboard(new MerchantsApi(operator), args[2]);
    for (String query : Arrays.copyOfRange(args, 3, args.length)) {
      String[] names = query.split("\\.");
      Class<?> api = Class.forName("admin.api." + names[0] + "Api");
      call(api.getConstructor(admin.ApiClient.class).newInstance(operator), names[1], Map.of());
    }
  }

  private static void pay(ApiClient client, String order) throws Exception {
    var api = new PaymentsApi(client);
    var request =
        new PayRequest()
            .amount(1250L)
            .currency("CNY")
            .method(PayRequest.MethodEnum.WALLET)
            .scene(PayRequest.SceneEnum.APP)
            .payerToken("tok_1")
            .tags(Map.of("store", order))
            .notify(new PayRequestNotify(true));
    api.pay(MERCHANT, order, request, null, null);
    var response = api.queryWithHttpInfo(MERCHANT, order, null, "request-1", "wait=30");
    Payment paid = response.getData();
    String id = response.getHeaders().get("x-request-id").get(0);
    print("pay", paid.getState(), paid.getAmount(), paid.getFinishedAt() > 1L << 40, id);

    try {
      api.pay(MERCHANT, order, request.amount(request.getAmount() + 1), null, null);
    } catch (payments.ApiException error) {
      Problem problem = Problem.fromJson(error.getResponseBody());
      Payment existing = problem.getExisting();
      print("conflict", problem.getStatus(), problem.getCode(), existing.getState());
    }
    try {
      api.close(MERCHANT, order, null, null);
    } catch (payments.ApiException error) {
      print("close", Problem.fromJson(error.getResponseBody()).getCode());
    }

    var refunds = new RefundsApi(client);
    var part = new RefundRequest().amount(250L).currency("CNY");
    refunds.refund(MERCHANT, order, order, part, null, null);
    var refund = refunds.queryRefund(MERCHANT, order, order, null, "wait=30");
    print("refund", refund.getState(), refund.getAmount());
  }

  private static void report(ReportsApi api, String order) throws Exception {
    var filter = Map.of("mchId", MERCHANT, "kind", "payment", "tags", Map.of("tag.store", order));
    List<Line> lines;
    while ((lines = ((Lines) call(api, "callList", filter)).getLines()).isEmpty()) {
      Thread.sleep(200);
    }
    lines.forEach(line -> print("list", line.getKind(), line.getAmount()));
    File file = (File) call(api, "export", Map.of("mchId", MERCHANT));
    print("export", Files.readString(file.toPath()).contains(order));
    while (api.receiptWithHttpInfo(MERCHANT, order, null).getStatusCode() == 202) {
      Thread.sleep(200);
    }
    String receipt = api.receipt(MERCHANT, order, null);
    print("receipt", receipt.split("\\.").length, api.receiptKeys(null).getKeys().get(0).getCrv());
  }

  private static admin.ApiClient adminClient() throws Exception {
    char[] password = "test".toCharArray();
    var keys = KeyManagerFactory.getInstance(KeyManagerFactory.getDefaultAlgorithm());
    keys.init(KeyStore.getInstance(new File("certs/admin.p12"), password), password);
    try (var ca = Files.newInputStream(Path.of("certs/ca.pem"))) {
      return new admin.ApiClient().setKeyManagers(keys.getKeyManagers()).setSslCaCert(ca);
    }
  }

  private static void onboard(MerchantsApi api, String id) throws Exception {
    api.postMerchant(new MerchantSpec().id(id), null, null);
    print("merchant", api.getMerchant(id).getStatus());
    try {
      api.getMerchant("nobody");
    } catch (admin.ApiException error) {
      ErrorBody body = ErrorBody.fromJson(error.getResponseBody());
      print("error", error.getCode(), body.getError().getCode());
    }
  }

  /** Passes null for all other parameters. */
  private static Object call(Object api, String name, Map<String, ?> arguments) throws Exception {
    for (Method method : api.getClass().getMethods()) {
      if (method.getName().equalsIgnoreCase(name)) {
        var values = Arrays.stream(method.getParameters()).map(it -> arguments.get(it.getName()));
        return method.invoke(api, values.toArray());
      }
    }
    throw new NoSuchMethodException(name);
  }

  private static void print(Object... values) {
    System.out.println(Arrays.stream(values).map(String::valueOf).collect(Collectors.joining(" ")));
  }
}
