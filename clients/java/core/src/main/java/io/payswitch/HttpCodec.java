package io.payswitch;

import static java.nio.charset.StandardCharsets.UTF_8;

import com.google.gson.JsonParseException;
import io.payswitch.internal.Attempt;
import io.payswitch.internal.Auth;
import io.payswitch.internal.Op;
import io.payswitch.internal.Reply;
import io.payswitch.internal.Reply.Again;
import io.payswitch.internal.Request;
import io.payswitch.internal.Snapshot;
import io.payswitch.internal.Text;
import java.net.URI;
import java.net.URLEncoder;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.time.DateTimeException;
import java.time.Duration;
import java.time.Instant;
import java.time.format.DateTimeFormatter;
import java.util.HexFormat;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.StringJoiner;
import java.util.TreeMap;
import java.util.UUID;
import java.util.concurrent.TimeUnit;
import java.util.regex.Pattern;

/** Translates requests to HTTP, and responses from it. */
final class HttpCodec {
  private static final Set<String> IN_URL =
      Set.of("mch_id", "out_trade_no", "out_refund_no", "out_share_no", "signing_id", "refresh");
  private static final Map<String, Again> AGAIN =
      Map.of("same", Again.SAME, "signed anew", Again.SIGNED_ANEW, "never", Again.NEVER);

  private static final String REQUEST_ID = "x-request-id";
  private static final Pattern HEADER_NAME =
      Pattern.compile(
          "(?!(authorization|connection|expect|host|prefer|upgrade|(content|payswitch)-.*"
              + "|.*-encoding)$)[\\w.-]+");

  private HttpCodec() {}

  /** Returns a copy with one more header. Errors do not quote the value, which may be a secret. */
  static Map<String, String> withHeader(Map<String, String> headers, String name, String value) {
    String key = name.toLowerCase(Locale.ROOT);
    if (!HEADER_NAME.matcher(key).matches() || !value.matches("[ -~]*")) {
      throw new IllegalArgumentException(
          "header " + name + " is reserved or invalid, or its value is not printable ASCII");
    }
    var copy = new TreeMap<>(headers);
    copy.put(key, value);
    return copy;
  }

  /** An ID that the server chose would be lost with its response. */
  static String requestId(Map<String, String> headers) {
    String id = headers.get(REQUEST_ID);
    return id != null && id.matches("[!-~]{1,128}") ? id : UUID.randomUUID().toString();
  }

  static HttpRequest request(
      String url, String token, Attempt attempt, HttpRequest.BodyPublisher body) {
    var out = HttpRequest.newBuilder(URI.create(url + path(attempt.request())));
    attempt.request().headers.forEach(out::header);
    out.setHeader(REQUEST_ID, attempt.request().requestId);
    Op op = attempt.request().op;
    boolean isPost = !action(op).isEmpty() || op == Op.PORTAL_SESSION;
    if (isPost || !op.isQuery() || op == Op.OFFER_SIGNING) {
      out.method(isPost ? "POST" : "PUT", body);
      out.header("Content-Type", "application/json");
    }
    if (attempt.waitMs() >= 1000) {
      out.header("Prefer", "wait=" + attempt.waitMs() / 1000);
    }
    List<Auth> signatures = attempt.signatures();
    if (!signatures.isEmpty()) {
      Auth first = signatures.getFirst();
      out.header(
          "Payswitch-Signature",
          header(first, ", timestamp=" + first.timestamp() + ", nonce=" + first.nonce()));
    } else if (token != null) {
      out.header("Authorization", "Bearer " + token);
    }
    if (signatures.size() > 1) {
      out.header("Payswitch-Signature-2", header(signatures.get(1), ""));
    }
    return out.timeout(Duration.ofMillis(attempt.timeoutMs())).build();
  }

  private static String header(Auth auth, String more) {
    String keyId = Integer.toUnsignedString(auth.keyId());
    return "key_id=" + keyId + more + ", signature=" + HexFormat.of().formatHex(auth.signature());
  }

  private static String path(Request request) {
    String path = request.op.isLink() ? "/v1/links/" : "/v1/payments/";
    if (request.op.isSigning()) {
      path = "/v1/agreements/";
    }
    if (request.op == Op.LIST) {
      return path + request.text("mch_id") + query(request);
    }
    if (request.op == Op.PORTAL_SESSION) {
      return "/v1/portal-sessions/" + request.text("mch_id");
    }
    path += request.text("mch_id") + "/" + id(request);
    if (request.fields.containsKey("out_refund_no")) {
      path += "/refunds/" + request.text("out_refund_no");
    } else if (request.fields.containsKey("out_share_no")) {
      path += "/shares/" + request.text("out_share_no");
    } else if (request.fields.containsKey("refresh")) {
      path += "?refresh=true";
    } else if (request.op == Op.LIST_REFUNDS) {
      path += "/refunds";
    } else if (request.op.isAgreement()) {
      path += "/agreement";
    }
    return path.replace("|", "%7C") + action(request.op) + query(request);
  }

  private static String action(Op op) {
    return switch (op) {
      case CAPTURE -> "/capture";
      case CLOSE, CLOSE_LINK -> "/close";
      case CANCEL_AGREEMENT, CANCEL_SIGNING -> "/cancel";
      case AGREEMENT_NOTICE, SIGNING_NOTICE -> "/notice";
      case REVERSE -> "/reverse";
      default -> "";
    };
  }

  private static String id(Request request) {
    return request.text(request.op.isSigning() ? "signing_id" : "out_trade_no");
  }

  private static String query(Request request) {
    var query = new StringJoiner("&", "?", "").setEmptyValue("");
    request.filters.forEach((name, value) ->
        query.add(URLEncoder.encode(name, UTF_8) + "=" + URLEncoder.encode(value, UTF_8)));
    return query.toString();
  }

  static String body(Request request) {
    var body = new TreeMap<>(request.fields);
    body.keySet().removeAll(IN_URL);
    body.replace("finish", true);
    body.replace("notify", true);
    body.computeIfPresent("reason", (_, wire) -> Text.decode((String) wire));
    body.computeIfPresent("description", (_, wire) -> Text.decode((String) wire));
    body.computeIfPresent("client_ip", (_, hex) -> ((String) hex).replaceAll("....(?!$)", "$0:"));
    if (request.op == Op.AUTHORISE) {
      body.put("capture", "manual");
    }
    if (!request.tags.isEmpty()) {
      var tags = new TreeMap<String, String>();
      request.tags.forEach((name, value) -> tags.put(Text.decode(name), Text.decode(value)));
      body.put("tags", tags);
    }
    return Values.JSON.toJson(body);
  }

  /** A response that is not clearly payswitch's may be a proxy's, and proves nothing. */
  static Reply reply(Request request, HttpResponse<String> response) {
    int status = response.statusCode();
    Reply reply = Reply.unanswered("unrecognised response with status " + status, null);
    reply.retryAfterMs =
        response.headers().firstValue("Retry-After").map(HttpCodec::pauseMs).orElse(0L);
    String type = response.headers().firstValue("Content-Type").orElse("");
    try {
      if (status / 100 == 2) {
        Snapshot value = Values.JSON.fromJson(response.body(), Snapshot.class);
        reply.value = value != null && answers(request, value) ? value : null;
      } else if (status >= 400 && type.startsWith("application/problem+json")) {
        readProblem(Values.JSON.fromJson(response.body(), Problem.class), request.op, reply);
      }
    } catch (JsonParseException e) {
      reply.cause = e;
    }
    return reply;
  }

  private static boolean answers(Request request, Snapshot value) {
    if (request.op.isList()) {
      return value.lines != null && !value.lines.contains(null);
    }
    if (request.op == Op.PORTAL_SESSION) {
      return value.url != null && value.expiresMs != 0;
    }
    String id = id(request);
    if (request.op.isLink()) {
      return id.equals(value.id) && (request.op == Op.LINK ? value.url : value.state) != null;
    }
    return value.state != null
        && id.equals(request.op.isSigning() ? value.signingId : value.outTradeNo)
        && request.text("mch_id").equals(value.mchId)
        && Objects.equals(request.fields.get("out_refund_no"), value.outRefundNo)
        && Objects.equals(request.fields.get("out_share_no"), value.outShareNo);
  }

  private static void readProblem(Problem problem, Op op, Reply reply) {
    if (problem == null || problem.code == null || problem.money == null || problem.again == null) {
      return;
    }
    // In a conflict with a payment, "possibly" describes that payment, and not this attempt.
    // Any other conflict may be with a link, and stays in doubt.
    boolean conflicts =
        problem.code.equals("IDEMPOTENCY_CONFLICT")
            && (problem.existing != null || problem.field != null || op == Op.CAPTURE);
    reply.inDoubt = !problem.money.equals("no") && !conflicts;
    reply.again = AGAIN.getOrDefault(problem.again, Again.ASK_FIRST);
    describe(problem, reply);
  }

  static Reply problem(String json) {
    var reply = new Reply();
    describe(Values.JSON.fromJson(json, Problem.class), reply);
    return reply;
  }

  private static void describe(Problem problem, Reply reply) {
    reply.code = problem.code;
    reply.detail = problem.detail == null ? problem.title : problem.detail;
    reply.field = problem.field;
    reply.payment = problem.payment;
    reply.existing = problem.existing;
    if (problem.retryAfterMs > 0) {
      reply.retryAfterMs = problem.retryAfterMs;
    }
  }

  private static long pauseMs(String retryAfter) {
    if (retryAfter.matches("[0-9]{1,18}")) {
      return TimeUnit.SECONDS.toMillis(Long.parseLong(retryAfter));
    }
    try {
      Instant until = DateTimeFormatter.RFC_1123_DATE_TIME.parse(retryAfter, Instant::from);
      return Math.max(0, Duration.between(Instant.now(), until).toMillis());
    } catch (DateTimeException | ArithmeticException _) {
      return 0;
    }
  }

  private record Problem(
      String code,
      String title,
      String detail,
      String field,
      String money,
      String again,
      long retryAfterMs,
      Snapshot payment,
      Snapshot existing) {}
}
