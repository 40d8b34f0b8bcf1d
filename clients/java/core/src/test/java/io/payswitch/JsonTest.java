package io.payswitch;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import com.google.gson.Gson;
import io.payswitch.internal.Op;
import io.payswitch.internal.Request;
import java.net.InetAddress;
import java.time.Instant;
import java.util.List;
import java.util.Optional;
import java.util.function.Function;
import org.junit.jupiter.api.Test;
import tools.jackson.databind.ObjectMapper;

class JsonTest {
  private static final Instant TIME = Instant.ofEpochSecond(9, 123_456_789);
  private static final String ORDER = "{'mch_id':'m','out_trade_no':'o',";
  private static final String PAYMENT =
      ORDER
          + "'amount':5,'currency':'CNY','tags':{'subject':'茶 &'},'method':'CARD','scene':'WEB',"
          + "'time_expire':'1970-01-01T00:00:09.123456789Z','payer_token':'t','device_id':'d',"
          + "'client_ip':'00000000000000000000ffff7f000001','notify':true}";

  private static <T> void check(Class<T> type, Function<T, Request> wire, T request, T stored)
      throws Exception {
    var jackson = new ObjectMapper();
    var gson = new Gson();
    for (T loaded :
        List.of(
            stored,
            jackson.readValue(jackson.writeValueAsString(request), type),
            gson.fromJson(gson.toJson(request), type))) {
      assertArrayEquals(
          wire.apply(request).canonicalForm(1, 2, 3), wire.apply(loaded).canonicalForm(1, 2, 3));
    }
  }

  /** Applications have stored these texts, so they must load in every release. */
  @Test
  void storedRequestsAreUnchanged() throws Exception {
    check(
        PaymentRequest.class,
        it -> it.toRequest(Op.PAY),
        new PaymentRequest("m", "o", 5, "CNY")
            .method(Method.CARD, Scene.WEB)
            .timeExpire(TIME)
            .subject("茶 &")
            .payerToken("t")
            .deviceId("d")
            .clientIp(InetAddress.getByName("127.0.0.1"))
            .notify(true),
        PaymentRequest.fromJson(PAYMENT));
    check(
        RefundRequest.class,
        RefundRequest::toRequest,
        new RefundRequest("m", "o", "r", 5, "CNY").reason("x"),
        RefundRequest.fromJson(
            ORDER + "'out_refund_no':'r','amount':5,'currency':'CNY','reason':'x'}"));
    check(
        ShareRequest.class,
        ShareRequest::toRequest,
        new ShareRequest("m", "o", "s", 5, "CNY", "r").description("x"),
        ShareRequest.fromJson(
            ORDER
                + "'out_share_no':'s','amount':5,'currency':'CNY','receiver':'r',"
                + "'finish':false,'description':'x'}"));
    check(
        ShareRequest.class,
        ShareRequest::toRequest,
        ShareRequest.finish("m", "o", "s"),
        ShareRequest.fromJson(ORDER + "'out_share_no':'s','amount':0,'finish':true}"));
    check(
        LinkRequest.class,
        LinkRequest::toRequest,
        new LinkRequest("m", "l", 5, "CNY", "x", TIME).returnUrl("u").tag("a", "b"),
        LinkRequest.fromJson(
            "{'mch_id':'m','id':'l','amount':5,'currency':'CNY','subject':'x','return_url':'u',"
                + "'time_expire':'1970-01-01T00:00:09.123456789Z','tags':{'a':'b'}}"));
  }

  @Test
  void damagedRequestsDoNotLoad() {
    for (String json :
        List.of(
            "",
            "{}",
            "[]",
            PAYMENT.substring(0, 50),
            PAYMENT.replace(":5", ":5.5"),
            PAYMENT.replace(":5", ":'x'"),
            PAYMENT.replace("CARD", "NEW"),
            PAYMENT.replace("1970", "x"),
            PAYMENT.replace("ffff", "f"),
            PAYMENT.replace("device_id", "new"))) {
      assertThrows(IllegalArgumentException.class, () -> PaymentRequest.fromJson(json), json);
    }
    assertThrows(IllegalArgumentException.class, () -> RefundRequest.fromJson(PAYMENT));
  }

  @Test
  void applicationsBuildResultsAndErrors() {
    assertEquals(PaymentState.PAID, Payment.fromJson("{'state':'PAID'}").getState());
    assertEquals(5, Refund.fromJson("{'amount':5}").getAmount());
    assertEquals(Optional.of("a"), Payment.fromJson("{'advice':'a'}").getAdvice());
    assertEquals(Optional.of("a"), Refund.fromJson("{'advice':'a'}").getAdvice());
    assertEquals("s", Share.fromJson("{'out_share_no':'s'}").getOutShareNo());
    assertEquals(Link.State.OPEN, Link.fromJson("{'state':'OPEN'}").getState());
    assertEquals("u", NewLink.fromJson("{'url':'u'}").getUrl());
    assertEquals(List.of(), Page.fromJson("{}").getLines());
    var rejection = RejectedException.fromJson("{'code':'X','existing':{'amount':5}}");
    assertEquals("X", rejection.getCode());
    assertEquals(5, rejection.getExisting().orElseThrow().getAmount());
    assertEquals(Optional.empty(), OutcomeUnknownException.fromJson("{}").getLastCode());
  }
}
