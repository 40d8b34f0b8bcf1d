package io.payswitch.quic;

import static java.nio.charset.StandardCharsets.UTF_8;

import com.google.gson.FieldNamingPolicy;
import com.google.gson.Gson;
import com.google.gson.GsonBuilder;
import io.payswitch.Agreement;
import io.payswitch.Event;
import io.payswitch.HttpTransport;
import io.payswitch.Link;
import io.payswitch.LinkRequest;
import io.payswitch.MerchantKey;
import io.payswitch.Method;
import io.payswitch.NewLink;
import io.payswitch.Offer;
import io.payswitch.OutcomeUnknownException;
import io.payswitch.Page;
import io.payswitch.Payment;
import io.payswitch.PaymentRequest;
import io.payswitch.PayswitchClient;
import io.payswitch.PortalSession;
import io.payswitch.PortalSessionRequest;
import io.payswitch.Refund;
import io.payswitch.RefundRequest;
import io.payswitch.RejectedException;
import io.payswitch.Scene;
import io.payswitch.ShareRequest;
import io.payswitch.Signing;
import io.payswitch.SigningRef;
import io.payswitch.SigningRequest;
import io.payswitch.Transaction;
import io.payswitch.Transport;
import io.payswitch.WebhookVerifier;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.net.InetAddress;
import java.nio.file.Path;
import java.security.SignatureException;
import java.time.Duration;
import java.time.Instant;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;

/** Runs the shared scenario's commands, which arrive as JSON lines, through the public API. */
final class Driver {
  private static final PrintStream OUT = new PrintStream(System.out, true, UTF_8);
  private static final Gson JSON =
      new GsonBuilder()
          .setFieldNamingPolicy(FieldNamingPolicy.LOWER_CASE_WITH_UNDERSCORES)
          .create();

  private final Transport transport;
  private final PayswitchClient shared;

  private Driver(Settings settings) {
    if (settings.transport.equals("http")) {
      transport = new HttpTransport(settings.urls, settings.token);
    } else {
      var sites = new HashMap<Integer, String>();
      settings.sites.forEach(address -> sites.put(sites.size() + 1, address));
      transport =
          QuicTransport.connect(
              sites, Path.of(settings.ca), Path.of(settings.cert), Path.of(settings.key));
    }
    var keys = new HashMap<String, List<MerchantKey>>();
    settings.keys.forEach((merchant, key) -> keys.put(merchant, List.of(key.parse())));
    shared =
        PayswitchClient.builder(transport)
            .keys(keys::get)
            .attemptTimeout(Duration.ofMillis(settings.attemptTimeoutMs))
            .build();
  }

  public static void main(String[] args) throws IOException {
    var in = new BufferedReader(new InputStreamReader(System.in, UTF_8));
    var driver = new Driver(JSON.fromJson(in.readLine(), Settings.class));
    try {
      for (String line = in.readLine(); line != null; line = in.readLine()) {
        Command command = JSON.fromJson(line, Command.class);
        driver.run(command).whenComplete((value, error) -> report(command.id, value, error));
      }
    } finally {
      driver.shared.close();
    }
  }

  private CompletableFuture<?> run(Command c) throws IOException {
    PayswitchClient client = shared.withTimeout(Duration.ofMillis(c.timeoutMs));
    return switch (c.op) {
      case "pay" ->
          c.resumed
              ? client.resumed().payAsync(PaymentRequest.fromJson(c.payment().toJson()))
              : client.payAsync(c.payment());
      case "list" -> client.listAsync(c.mchId, c.filters);
      case "list_refunds" -> client.listRefundsAsync(c.mchId, c.outTradeNo);
      case "authorise" -> client.authoriseAsync(c.payment());
      case "capture" -> client.captureAsync(c.mchId, c.outTradeNo, c.amount, c.currency);
      case "query" -> client.queryAsync(c.mchId, c.outTradeNo);
      case "wait" -> client.waitPaymentAsync(c.mchId, c.outTradeNo);
      case "close" -> client.closePaymentAsync(c.mchId, c.outTradeNo);
      case "reverse" -> client.reverseAsync(c.mchId, c.outTradeNo);
      case "refund" ->
          client.refundAsync(
              new RefundRequest(c.mchId, c.outTradeNo, c.outRefundNo, c.amount, c.currency)
                  .reason(c.reason));
      case "query_refund" -> client.queryRefundAsync(c.mchId, c.outTradeNo, c.outRefundNo);
      case "wait_refund" -> client.waitRefundAsync(c.mchId, c.outTradeNo, c.outRefundNo);
      case "share" -> client.shareAsync(c.share().description(c.description));
      case "query_share" -> client.queryShareAsync(c.mchId, c.outTradeNo, c.outShareNo);
      case "wait_share" -> client.waitShareAsync(c.mchId, c.outTradeNo, c.outShareNo);
      case "create_link" ->
          client.createLinkAsync(
              new LinkRequest(
                  c.mchId,
                  c.outTradeNo,
                  c.amount,
                  c.currency,
                  c.subject,
                  Instant.ofEpochMilli(c.timeExpire)));
      case "query_link" -> client.queryLinkAsync(c.mchId, c.outTradeNo);
      case "close_link" -> client.closeLinkAsync(c.mchId, c.outTradeNo);
      case "query_agreement" -> client.queryAgreementAsync(c.mchId, c.outTradeNo, c.signScene);
      case "cancel_agreement" -> client.cancelAgreementAsync(c.mchId, c.outTradeNo, c.signScene);
      case "offer_signing" ->
          client.offerSigningAsync(
              new SigningRequest(c.mchId, c.signingId, SigningRequest.Form.MINIPROGRAM, c.tags));
      case "query_signing" -> client.querySigningAsync(c.signing());
      case "signing_notice" -> client.sendSigningNoticeAsync(c.signing(), c.amount);
      case "cancel_signing" -> client.cancelSigningAsync(c.signing());
      case "portal_session" -> client.createPortalSessionAsync(c.portal.request(c.mchId));
      case "subscribe" ->
          CompletableFuture.completedFuture(
              ((QuicTransport) transport)
                  .subscribe(event -> print(Map.of("event", describe(event)))));
      case "verify_webhook" -> verify(c);
      default -> throw new IllegalArgumentException(c.op);
    };
  }

  private static CompletableFuture<Event> verify(Command c) {
    try {
      return CompletableFuture.completedFuture(
          new WebhookVerifier(c.secret).verify(c.headers::get, c.body.getBytes(UTF_8)));
    } catch (SignatureException e) {
      return CompletableFuture.failedFuture(e);
    }
  }

  private static void report(long id, Object value, Throwable error) {
    Map<String, Object> out = describe(value);
    out.put("id", id);
    out.put(
        "result",
        error == null ? "ok" : error instanceof OutcomeUnknownException ? "unknown" : "rejected");
    out.put("detail", Objects.toString(error, null));
    if (error instanceof RejectedException rejection) {
      out.put("code", rejection.getCode());
      rejection.getExisting().ifPresent(payment -> out.put("existing", payment.getState()));
    } else if (error instanceof OutcomeUnknownException unknown) {
      unknown.getExisting().ifPresent(payment -> out.put("existing", payment.getState()));
    }
    print(out);
  }

  private static Map<String, Object> describe(Object value) {
    var out = new HashMap<String, Object>();
    if (value instanceof Transaction t) {
      out.putAll(
          Map.of("state", t.getStateName(), "amount", t.getAmount(), "replayed", t.isReplayed()));
    }
    switch (value) {
      case Payment payment -> {
        out.put("final", payment.isFinal());
        out.put("refunded", payment.getRefunded());
        out.put("transaction_id", payment.getTransactionId().orElse(null));
        out.put("offer", payment.getOffer().map(Offer::getData).orElse(null));
        out.put("executes_by", payment.getExecutesBy().map(Instant::toEpochMilli).orElse(0L));
      }
      case Agreement agreement -> {
        out.put("state", agreement.getState());
        out.put("wallet", agreement.getWallet().orElse(null));
        out.put("agreement_no", agreement.getNumber().orElse(null));
      }
      case Signing signing -> {
        out.putAll(describe(signing.getAgreement()));
        out.put("account", signing.getRef().getAccount());
        out.put("offer", signing.getOffer().map(Offer::getData).orElse(null));
      }
      case Refund refund -> {
        out.put("refunded", refund.getRefunded());
        out.put("transaction_id", refund.getTransactionId());
      }
      case Page page -> {
        out.put("lines", page.getLines().stream().map(Driver::describe).toArray());
        out.put("next", page.getNext().orElse(""));
      }
      case Page.Line line -> {
        out.putAll(Map.of("kind", line.getKind(), "net", line.getNet()));
        out.put("tags", line.getTags().orElse(null));
      }
      case NewLink link -> out.put("url", link.getUrl());
      case PortalSession session -> out.put("url", session.getUrl());
      case Link link -> out.putAll(Map.of("state", link.getState(), "amount", link.getAmount()));
      case Event event -> {
        out.put("mch_id", event.getMchId());
        out.put("out_trade_no", event.getOutTradeNo());
        out.put("out_refund_no", event.getOutRefundNo().orElse(""));
        out.putAll(Map.of("state", event.getState(), "amount", event.getAmount()));
      }
      case null, default -> {}
    }
    return out;
  }

  private static void print(Object line) {
    OUT.println(JSON.toJson(line));
  }

  private static final class Settings {
    String transport;
    List<String> urls;
    String token;
    List<String> sites;
    String ca;
    String cert;
    String key;
    long attemptTimeoutMs;
    Map<String, Key> keys = Map.of();
  }

  private record Key(int id, String algorithm, String secret) {
    MerchantKey parse() {
      return algorithm.equals("hmac")
          ? MerchantKey.hmac(id, secret)
          : MerchantKey.ed25519(id, secret);
    }
  }

  private static final class Portal {
    String user;
    Map<String, Long> refundLimits = Map.of();
    String store;
    boolean codes;
    String returnUrl;

    PortalSessionRequest request(String mchId) {
      var request = new PortalSessionRequest(mchId, user).codes(codes).returnUrl(returnUrl);
      refundLimits.forEach(request::refundLimit);
      return store == null ? request : request.store(store);
    }
  }

  private static final class Command {
    long id;
    String op;
    long timeoutMs = 30_000;
    String mchId;
    String outTradeNo;
    String outRefundNo;
    String outShareNo;
    long amount;
    String currency;
    Method method;
    Scene scene;
    long timeExpire;
    String payerToken;
    String clientIp;
    String deviceId;
    String signScene;
    String signingId;
    String account;
    String subject;
    boolean notify;
    Map<String, String> tags = Map.of();
    String reason;
    String receiver;
    String description;
    boolean finish;
    boolean resumed;
    Map<String, String> filters;
    String secret;
    Map<String, String> headers;
    String body;
    Portal portal;

    PaymentRequest payment() throws IOException {
      var request =
          new PaymentRequest(mchId, outTradeNo, amount, currency)
              .method(method, scene)
              .timeExpire(timeExpire == 0 ? null : Instant.ofEpochMilli(timeExpire))
              .payerToken(payerToken)
              .deviceId(deviceId)
              .notify(notify);
      tags.forEach(request::tag);
      Optional.ofNullable(subject).ifPresent(request::subject);
      return clientIp == null ? request : request.clientIp(InetAddress.getByName(clientIp));
    }

    SigningRef signing() {
      return new SigningRef(mchId, signingId, signScene, account);
    }

    ShareRequest share() {
      return finish
          ? ShareRequest.finish(mchId, outTradeNo, outShareNo)
          : new ShareRequest(mchId, outTradeNo, outShareNo, amount, currency, receiver);
    }
  }
}
