package io.payswitch;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.google.gson.Gson;
import com.sun.net.httpserver.Headers;
import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpHandler;
import com.sun.net.httpserver.HttpServer;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.net.InetSocketAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Queue;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import tools.jackson.databind.ObjectMapper;

@Timeout(30)
class HttpClientTest {
  private static final String PAID =
      "{'state':'PAID','final':true,'mch_id':'m','out_trade_no':'o|1','amount':5,'new':[{}]}";
  private static final HttpHandler EXPIRED = problem("EXPIRED", "no", "never", "");

  private final Queue<HttpHandler> script = new ConcurrentLinkedQueue<>();
  private final BlockingQueue<String> requests = new LinkedBlockingQueue<>();
  private final List<Headers> headers = new CopyOnWriteArrayList<>();
  private final PaymentRequest order =
      new PaymentRequest("m", "o|1", 5, "CNY")
          .method(Method.CARD, Scene.WEB)
          .timeExpire(Instant.ofEpochSecond(9));
  private HttpServer server;
  private String url;
  private PayswitchClient client;

  static {
    // An application may set this, and then the JDK resends payments by itself.
    System.setProperty("jdk.httpclient.enableAllMethodRetry", "true");
    System.setProperty("sun.net.httpserver.nodelay", "true");
  }

  @BeforeEach
  void start() throws IOException {
    server = HttpServer.create(new InetSocketAddress("127.0.0.1", 0), 0);
    server.createContext(
        "/",
        exchange -> {
          headers.add(exchange.getRequestHeaders());
          requests.add(
              exchange.getRequestURI()
                  + " "
                  + new String(exchange.getRequestBody().readAllBytes(), UTF_8));
          script.remove().handle(exchange);
        });
    server.start();
    url = "http://127.0.0.1:" + server.getAddress().getPort();
    client = builder().build();
  }

  @AfterEach
  void stop() {
    client.close();
    server.stop(0);
  }

  private PayswitchClient.Builder builder() {
    return PayswitchClient.builder(new HttpTransport(List.of(url + "/a", url + "/b/"), "token\n"))
        .timeout(Duration.ofHours(1));
  }

  private void expect(HttpHandler... responses) {
    script.addAll(List.of(responses));
  }

  private static HttpHandler respond(int status, String type, String body) {
    return exchange -> {
      exchange.getResponseHeaders().add("Content-Type", type);
      exchange.sendResponseHeaders(status, 0);
      exchange.getResponseBody().write(body.replace('\'', '"').getBytes(UTF_8));
      exchange.close();
    };
  }

  private static HttpHandler ok(String body) {
    return respond(200, "application/json", body);
  }

  private static HttpHandler problem(String code, String money, String again, String more) {
    return respond(
        422,
        "application/problem+json",
        String.format("{'code':'%s','money':'%s','again':'%s'%s}", code, money, again, more));
  }

  @Test
  void rejectionAfterAnyUnansweredAttemptIsUnknown() {
    for (HttpHandler first :
        List.<HttpHandler>of(
            HttpExchange::close,
            respond(502, "text/html", "<html>Bad Gateway"),
            respond(403, "text/html", "<html>"),
            respond(307, "text/html", ""),
            respond(400, "application/problem+json", "{'title':'from a proxy'}"),
            ok(""),
            ok("{}"),
            ok("<html>"),
            ok(PAID.substring(0, 30)),
            ok(PAID.replace("o|1", "other")),
            ok(PAID + " ".repeat(1 << 20)),
            problem("NO_LEADER", "possibly", "same", ""),
            problem("NEW", "new", "same", ""))) {
      expect(first, problem("OVERLOADED", "no", "same", ""), EXPIRED);
      var unknown = assertThrows(OutcomeUnknownException.class, () -> client.pay(order));
      assertEquals(Optional.of("EXPIRED"), unknown.getLastCode());
    }
  }

  @Test
  void silentResendOnReusedConnectionIsUnknown() throws Exception {
    expect(ok(PAID), HttpExchange::close, EXPIRED);
    client.pay(order);
    assertThrows(OutcomeUnknownException.class, () -> client.pay(order));
  }

  @Test
  void oneCallersLimitMovesNoOtherCall() throws Exception {
    client = builder().failFast(true).build();
    expect(problem("RATE_LIMITED", "no", "same", ""), ok(PAID));
    assertThrows(RejectedException.class, () -> client.pay(order));
    client.pay(order);
    assertEquals(requests.take(), requests.take());
  }

  @Test
  void stalledBodyTimesOut() throws Exception {
    expect(ok(PAID));
    client.pay(order);
    expect(exchange -> exchange.sendResponseHeaders(200, 100));
    assertThrows(
        OutcomeUnknownException.class, () -> client.withTimeout(Duration.ofSeconds(1)).pay(order));
  }

  /** Responds with the start of a body, and returns once the client closes the connection. */
  private static void assertDisconnects(ServerSocket listener, int length, Runnable then)
      throws IOException {
    try (Socket socket = listener.accept()) {
      socket.setSoTimeout(20_000);
      var in = new BufferedReader(new InputStreamReader(socket.getInputStream(), UTF_8));
      assertEquals("", in.lines().filter(String::isEmpty).findFirst().orElseThrow());
      String head = "HTTP/1.1 200 OK\r\nContent-Length: " + length + "\r\n\r\n";
      socket.getOutputStream().write((head + PAID).getBytes(UTF_8));
      then.run();
      assertEquals(-1, in.read());
    }
  }

  @Test
  void stalledBodyLosesItsConnection() throws Exception {
    expect(ok(PAID));
    client.query("m", "o|1"); // loads the classes before an attempt's time is short
    try (var listener = new ServerSocket(0, 1, server.getAddress().getAddress())) {
      var http = new HttpTransport(List.of("http://127.0.0.1:" + listener.getLocalPort()), "t");
      client = PayswitchClient.builder(http).attemptTimeout(Duration.ofSeconds(2)).build();
      client.queryAsync("m", "o|1");
      assertDisconnects(listener, PAID.length() + 1, () -> {});
    }
  }

  @Test
  void closeReleasesIdleConnections() throws IOException {
    try (var listener = new ServerSocket(0, 1, server.getAddress().getAddress())) {
      client = PayswitchClient.http(List.of("http://127.0.0.1:" + listener.getLocalPort()), "t");
      var call = client.queryAsync("m", "o|1");
      assertDisconnects(listener, PAID.length(), () -> call.thenRun(client::close).join());
    }
  }

  @Test
  void cleanRejectionsStayRejections() throws IOException {
    try (var refusing = new Socket()) {
      refusing.bind(new InetSocketAddress("127.0.0.1", 0));
      client =
          PayswitchClient.http(List.of("http://127.0.0.1:" + refusing.getLocalPort(), url), "t");
      expect(
          problem("NEW", "no", "same", ""),
          problem("IDEMPOTENCY_CONFLICT", "no", "never", ",'field':'amount','existing':" + PAID));
      var rejection = assertThrows(RejectedException.class, () -> client.pay(order));
      assertEquals(Optional.of("amount"), rejection.getField());
      assertEquals(PaymentState.PAID, rejection.getExisting().orElseThrow().getState());
    }
  }

  @Test
  void failedHandshakeLeavesNoDoubt() throws IOException {
    try (var plain = new ServerSocket(0, 1, server.getAddress().getAddress())) {
      client = PayswitchClient.http(List.of("https://127.0.0.1:" + plain.getLocalPort(), url), "t");
      expect(EXPIRED);
      var call = client.payAsync(order);
      try (Socket socket = plain.accept()) {
        // A server reads first. A response before the ClientHello can make the JDK read the body.
        assertEquals(22, socket.getInputStream().read(), "a TLS handshake record");
        socket.getOutputStream().write("HTTP/1.1 400 Bad Request\r\n\r\n".getBytes(UTF_8));
        assertInstanceOf(
            RejectedException.class, assertThrows(ExecutionException.class, call::get).getCause());
      }
    }
  }

  @Test
  void stalledHandshakeLeavesNoDoubt() throws IOException {
    try (var silent = new ServerSocket(0, 1, server.getAddress().getAddress())) {
      client = PayswitchClient.http(List.of("https://127.0.0.1:" + silent.getLocalPort()), "t");
      assertThrows(
          RejectedException.class, () -> client.withTimeout(Duration.ofMillis(200)).pay(order));
    }
  }

  @Test
  void unansweredRequestWithoutFieldsIsUnknown() {
    expect(HttpExchange::close, HttpExchange::close, EXPIRED);
    assertThrows(OutcomeUnknownException.class, () -> client.reverse("m", "o"));
    assertEquals("/a/v1/payments/m/o/reverse {}", requests.peek());
  }

  @Test
  void rejectionsNameTheFieldOnceAndTheRule() {
    assertEquals(
        "INVALID_FIELD: out_trade_no: must be 1 to 32 letters, digits or _-|*",
        assertThrows(RejectedException.class, () -> client.query("m", "x".repeat(36)))
            .getMessage());
    expect(problem("INVALID_FIELD", "no", "never", ",'field':'scene','detail':'scene: unknown'"));
    assertEquals(
        "INVALID_FIELD: scene: unknown",
        assertThrows(RejectedException.class, () -> client.pay(order)).getMessage());
  }

  @Test
  void failsOverWithTheSameContentAndSignature() throws Exception {
    client = builder().keys(m -> List.of(MerchantKey.hmac(1, "ab".repeat(16)))).build();
    expect(
        exchange -> {
          order.subject("changed");
          respond(502, "text/html", "").handle(exchange);
        },
        ok(PAID));
    assertEquals(5, client.pay(order).getAmount());
    assertEquals(requests.take().replace("/a/", "/b/"), requests.take());
    assertEquals(signedAt(0), signedAt(1));
    assertNull(headers.get(0).get("Authorization"));
  }

  private String signedAt(int request) {
    return headers.get(request).getFirst("Payswitch-Signature").split(", ")[1];
  }

  @Test
  void signsAnewButNotTwiceInSuccession() throws Exception {
    client = builder().keys(m -> List.of(MerchantKey.hmac(1, "ab".repeat(16)))).build();
    HttpHandler busy = problem("OVERLOADED", "no", "same", "");
    HttpHandler stale = problem("STALE_TIMESTAMP", "no", "signed anew", "");
    expect(busy, stale, stale);
    assertThrows(RejectedException.class, () -> client.pay(order));
    assertNotEquals(signedAt(0), signedAt(2));
    expect(stale, busy, stale, ok(PAID));
    client.pay(order);
  }

  @Test
  void paymentsAreRetriedUntilTheirDeadline() throws Exception {
    expect(problem("DAILY_CAP_EXCEEDED", "no", "same", ",'retry_after_ms':601000"));
    var call = client.payAsync(order);
    requests.take();
    assertThrows(TimeoutException.class, () -> call.get(500, TimeUnit.MILLISECONDS));
  }

  @Test
  void onlyUnsignedPaymentsNeedNoExpiry() throws Exception {
    var stored = PaymentRequest.fromJson(order.timeExpire(null).toJson());
    expect(ok(PAID));
    client.pay(stored);
    assertFalse(requests.take().contains("time_expire"));
    var field = Optional.of("time_expire");
    assertEquals(
        field, assertThrows(RejectedException.class, () -> client.authorise(stored)).getField());
    client = builder().keys(m -> List.of(MerchantKey.hmac(1, "ab".repeat(16)))).build();
    assertEquals(field, assertThrows(RejectedException.class, () -> client.pay(stored)).getField());
    assertTrue(requests.isEmpty());
  }

  @Test
  void conflictWithPaidPaymentIsRejection() {
    var withPayment = problem("IDEMPOTENCY_CONFLICT", "possibly", "never", ",'existing':" + PAID);
    var bare = problem("IDEMPOTENCY_CONFLICT", "possibly", "never", "");
    expect(bare, withPayment, ok(""), withPayment, bare);
    assertThrows(RejectedException.class, () -> client.capture("m", "o|1", 1, "CNY"));
    assertThrows(RejectedException.class, () -> client.pay(order));
    assertThrows(OutcomeUnknownException.class, () -> client.pay(order));
    assertThrows(OutcomeUnknownException.class, () -> client.closePayment("m", "o|1"));
    assertEquals(5, requests.size());
  }

  @Test
  void rejectedWaitIsUnknown() {
    for (String code : List.of("UNAUTHORISED", "ORDER_NOT_FOUND")) {
      expect(problem(code, "no", "never", ""), problem(code, "no", "never", ""));
      assertThrows(OutcomeUnknownException.class, () -> client.waitPayment("m", "o|1"));
      assertThrows(OutcomeUnknownException.class, () -> client.waitForOffer("m", "o|1"));
    }
  }

  @Test
  void stopsIfRetryAfterPassesTheDeadline() {
    expect(problem("DAILY_CAP_EXCEEDED", "no", "same", ",'retry_after_ms':7200000"));
    assertEquals(
        Duration.ofHours(2),
        assertThrows(RejectedException.class, () -> client.pay(order)).getRetryAfter());
    for (String pause : List.of("7200", "Fri, 1 Jan 2100 00:00:00 GMT")) {
      expect(exchange -> {
        exchange.getResponseHeaders().add("Retry-After", pause);
        respond(503, "text/html", "").handle(exchange);
      });
      assertThrows(OutcomeUnknownException.class, () -> client.pay(order));
    }
    assertEquals(3, requests.size());
  }

  @Test
  void queriesAreRejectedOnlyConclusively() {
    expect(
        ok(""),
        problem("ORDER_NOT_FOUND", "no", "never", ""),
        problem("INTERNAL", "no", "ask first", ""));
    assertThrows(RejectedException.class, () -> client.query("m", "o|1"));
    assertThrows(OutcomeUnknownException.class, () -> client.refresh("m", "o|1"));
  }

  @Test
  void waitsThroughUnknownStates() throws Exception {
    String open = PAID.replace("true", "false");
    expect(
        ok(open.replace("PAID", "NEW")),
        ok(open.replace("PAID", "NEW")),
        ok(open.replace("PAID", "AUTHORISED")));
    assertEquals(PaymentState.UNKNOWN, client.query("m", "o|1").getState());
    assertEquals(PaymentState.AUTHORISED, client.waitPayment("m", "o|1").getState());
    assertNull(headers.get(0).getFirst("Prefer"));
    assertEquals("wait=10", headers.get(1).getFirst("Prefer"));
    expect(ok(open.replace("PAID", "PROCESSING")), ok(open.replace("PAID", "WAIT_PAYER")));
    assertEquals(PaymentState.WAIT_PAYER, client.waitForOffer("m", "o|1").getState());
  }

  @Test
  void limitsPendingCallsAndEndsThemOnClose() throws Exception {
    client = builder().maxPendingCalls(2).attemptTimeout(Duration.ofHours(1)).build();
    expect(problem("NO_LEADER", "possibly", "same", ",'retry_after_ms':240000"), exchange -> {});
    var calls = new ArrayList<CompletableFuture<Payment>>();
    for (int i = 0; i < 2; i++) {
      calls.add(client.payAsync(order));
      requests.take();
    }
    assertEquals(
        "TOO_MANY_IN_FLIGHT",
        assertThrows(RejectedException.class, () -> client.pay(order)).getCode());
    client.close();
    for (var call : calls) {
      assertInstanceOf(
          OutcomeUnknownException.class,
          assertThrows(ExecutionException.class, call::get).getCause());
    }
  }

  @Test
  void interruptionIsUnknown() {
    Thread caller = Thread.currentThread();
    expect(exchange -> caller.interrupt());
    assertThrows(OutcomeUnknownException.class, () -> client.pay(order));
    assertTrue(Thread.interrupted());
  }

  @Test
  void errorsQuoteNoPartOfSecret() {
    for (String hex : List.of("ab".repeat(31) + "a~", "ab".repeat(15), "ab".repeat(65))) {
      assertEquals(
          "an HMAC secret has 16 to 64 bytes, in hex",
          assertThrows(IllegalArgumentException.class, () -> MerchantKey.hmac(1, hex))
              .getMessage());
      assertEquals(
          "an Ed25519 seed has 32 bytes, in hex",
          assertThrows(IllegalArgumentException.class, () -> MerchantKey.ed25519(1, hex))
              .getMessage());
    }
  }

  @Test
  void invalidRequestsAreNotSent() {
    for (String id : Arrays.asList(null, "", "..", "o/close", "o?x", "é", "x".repeat(33))) {
      assertThrows(RejectedException.class, () -> client.reverse("m", id));
    }
    assertThrows(RejectedException.class, () -> client.capture("m", "o", 0, "CNY"));
    assertThrows(RejectedException.class, () -> client.pay(new PaymentRequest("m", "o", 1, "CNY")));
    assertThrows(RejectedException.class, () -> client.pay(order.subject("&".repeat(43))));
    assertTrue(requests.isEmpty());
  }

  @Test
  void failsFastUnlessInDoubt() throws Exception {
    client = builder().failFast(true).build();
    for (String code :
        "RATE_LIMITED CHANNEL_UNAVAILABLE DAILY_CAP_EXCEEDED CAPACITY_REACHED OVERLOADED"
            .split(" ")) {
      expect(problem("DRAINING", "no", "same", ""), problem(code, "no", "same", ""), ok(PAID));
      assertEquals(code, assertThrows(RejectedException.class, () -> client.pay(order)).getCode());
      script.clear();
    }
    HttpHandler limited = problem("RATE_LIMITED", "no", "same", "");
    expect(ok(""), limited, ok(PAID), limited, ok(PAID), limited, ok(PAID));
    client.pay(order);
    client.resumed().pay(order);
    client.waitPayment("m", "o|1");
  }

  /** A slow machine only lengthens the pause. */
  @Test
  void limitsAreRetriedSlowly() throws Exception {
    for (String code : List.of("RATE_LIMITED", "CHANNEL_UNAVAILABLE")) {
      expect(problem(code, "no", "same", ""), ok(PAID));
      long start = System.nanoTime();
      client.pay(order);
      assertTrue(System.nanoTime() - start >= 250_000_000);
    }
  }

  @Test
  void resumedCallsStartInDoubt() {
    var resumed = client.resumed().withTimeout(Duration.ofHours(1)).withHeader("a", "b");
    expect(EXPIRED, EXPIRED, EXPIRED);
    assertThrows(OutcomeUnknownException.class, () -> resumed.pay(order));
    assertThrows(RejectedException.class, () -> resumed.query("m", "o"));
    assertThrows(RejectedException.class, () -> client.pay(order));
    client.close();
    assertThrows(OutcomeUnknownException.class, () -> resumed.pay(order));
    assertThrows(OutcomeUnknownException.class, () -> resumed.pay(order.deviceId("&")));
  }

  /** Release 0.9.0 stored these texts: with toJson, with Jackson, and with a plain Gson. */
  @Test
  void requestsStoredByReleaseResume() throws Exception {
    String own =
        """
        {"mch_id":"m","out_trade_no":"o","amount":5,"currency":"CNY","tags":{"subject":"茶"},\
        "method":"CARD","scene":"WEB","time_expire":"1970-01-01T00:00:09.123456789Z",\
        "payer_token":"t","client_ip":"00000000000000000000ffff0a010203","device_id":"d",\
        "notify":true}\
        """;
    String jackson = '"' + own.replace("\"", "\\\"") + '"';
    String gson =
        """
        {"mchId":"m","outTradeNo":"o","amount":5,"currency":"CNY","tags":{"subject":"茶"},\
        "method":"CARD","scene":"WEB","timeExpire":"1970-01-01T00:00:09.123456789Z",\
        "payerToken":"t","clientIp":"00000000000000000000ffff0a010203","deviceId":"d",\
        "notify":true}\
        """;
    for (PaymentRequest loaded :
        List.of(
            PaymentRequest.fromJson(own),
            new ObjectMapper().readValue(jackson, PaymentRequest.class),
            new Gson().fromJson(gson, PaymentRequest.class))) {
      expect(EXPIRED);
      assertThrows(OutcomeUnknownException.class, () -> client.resumed().pay(loaded));
      assertEquals(
          """
          /a/v1/payments/m/o {"amount":5,"client_ip":"0000:0000:0000:0000:0000:ffff:0a01:0203",\
          "currency":"CNY","device_id":"d","method":"CARD","notify":true,"payer_token":"t",\
          "scene":"WEB","tags":{"subject":"茶"},"time_expire":9123}\
          """,
          requests.poll());
    }
  }

  @Test
  void attemptsShareHeadersAndRequestId() {
    expect(ok(""), EXPIRED, EXPIRED);
    var traced = client.withHeader("traceparent", "t");
    var unknown = assertThrows(OutcomeUnknownException.class, () -> traced.pay(order));
    for (Headers sent : headers) {
      assertEquals("t", sent.getFirst("traceparent"));
      assertEquals(unknown.getRequestId().orElseThrow(), sent.getFirst("X-Request-Id"));
    }
    var named = client.withHeader("X-Request-ID", "mine");
    var rejection = assertThrows(RejectedException.class, () -> named.pay(order));
    assertEquals(Optional.of("mine"), rejection.getRequestId());
    assertEquals(List.of("mine"), headers.get(2).get("X-Request-Id"));
    assertNull(headers.get(2).get("traceparent"));
    Map.of("Authorization", "x", "Payswitch-Signature", "x", "a b", "x", "a", "x\r\ny: z")
        .forEach((name, value) ->
            assertThrows(IllegalArgumentException.class, () -> client.withHeader(name, value)));
  }

  @Test
  void agreementsNameTheirWalletAndChargesTheirDeadline() throws Exception {
    String names = "{'mch_id':'m','out_trade_no':'o',";
    expect(
        ok(names + "'state':'ACTIVE','wallet':'wechatpay'}"),
        ok(names + "'state':'PROCESSING','executes_by':7}"));
    assertEquals("wechatpay", client.queryAgreement("m", "o", "1001").getWallet().orElseThrow());
    assertEquals(7, client.query("m", "o").getExecutesBy().orElseThrow().toEpochMilli());
  }

  @Test
  void agreementsNameTheirScene() throws Exception {
    String names = "{'mch_id':'m','out_trade_no':'o',";
    expect(ok(names + "'state':'ACTIVE','agreement_no':'7'}"), ok(names + "'state':'ENDED'}"));
    assertEquals("7", client.queryAgreement("m", "o", "A|B").getNumber().orElseThrow());
    assertEquals("/a/v1/payments/m/o/agreement?sign_scene=A%7CB ", requests.take());
    assertEquals(Agreement.State.ENDED, client.cancelAgreement("m", "o", "A|B").getState());
    assertEquals("/a/v1/payments/m/o/agreement/cancel?sign_scene=A%7CB {}", requests.take());
  }

  @Test
  void signingsAndNoticesNameTheirSceneAndAccount() throws Exception {
    HttpHandler absent =
        ok(
            "{'state':'ABSENT','mch_id':'m','out_trade_no':'o','signing_id':'s','sign_scene':'1',"
                + "'account':'2/3','offer':{'kind_name':'LINK','data':'https://a'}}");
    expect(absent, absent, absent, absent, absent);
    var request = new SigningRequest("m", "s", SigningRequest.Form.PAGE, Map.of("a", "b"));
    Signing signing = client.offerSigning(request.outerId("茶"));
    assertEquals(Offer.Kind.LINK, signing.getOffer().orElseThrow().getKind());
    SigningRef ref = signing.getRef();
    assertEquals(Agreement.State.ABSENT, client.querySigning(ref).getAgreement().getState());
    client.sendSigningNotice(ref, 5);
    client.cancelSigning(ref);
    client.sendAgreementNotice("m", "o", "1", 5);
    String names = "?account=2%2F3&sign_scene=1 ";
    for (String expected :
        List.of(
            "agreements/m/s {'offer':'page','outerid':'茶','tags':{'a':'b'}}",
            "agreements/m/s" + names,
            "agreements/m/s/notice" + names + "{'amount':5}",
            "agreements/m/s/cancel" + names + "{}",
            "payments/m/o/agreement/notice?sign_scene=1 {'amount':5}")) {
      assertEquals("/a/v1/" + expected, requests.take().replace('"', '\''));
    }
  }

  @Test
  void portalSessionsCarryOnlyTheGivenRights() throws Exception {
    HttpHandler issued = ok("{'url':'https://qr.example/m/#t','expires_ms':7,'user':'u'}");
    expect(issued, issued, ok(PAID), problem("INVALID_FIELD", "no", "never", ""));
    var request = new PortalSessionRequest("m", "u");
    PortalSession session = client.createPortalSession(request);
    assertEquals("https://qr.example/m/#t", session.getUrl());
    assertEquals(Instant.ofEpochMilli(7), session.getExpires());
    assertEquals("u", session.getUser());
    assertEquals("/a/v1/portal-sessions/m {'user':'u'}", requests.take().replace('"', '\''));
    client.createPortalSession(request.refundLimit("CNY", 5).store("茶").codes(true).returnUrl("r"));
    assertEquals(
        "{'codes':true,'refund_limits':{'CNY':5},'return_url':'r','store':'茶','user':'u'}",
        requests.take().split(" ")[1].replace('"', '\''));
    // The attempt with a foreign response has changed nothing, so the rejection is conclusive.
    assertThrows(RejectedException.class, () -> client.createPortalSession(request));
    requests.clear();
    assertThrows(RejectedException.class, () -> client.createPortalSession(request.store("")));
    assertTrue(requests.isEmpty());
    assertThrows(NullPointerException.class, () -> request.store(null));
  }

  @Test
  void listAcceptsLargePagesButNoForeignBody() throws Exception {
    expect(ok("{}"), ok("{'lines':[null]}"), ok("{'lines':[{'at':7}]}" + " ".repeat(1 << 20)));
    assertTrue(client.list("m", Map.of("tag.a", "+&")).getLines().get(0).isFinal());
    assertEquals("/a/v1/payments/m?tag.a=%2B%26 ", requests.take());
  }
}
