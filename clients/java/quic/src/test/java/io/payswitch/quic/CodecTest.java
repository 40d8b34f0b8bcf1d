package io.payswitch.quic;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.netty.buffer.ByteBuf;
import io.netty.buffer.ByteBufUtil;
import io.netty.buffer.Unpooled;
import io.payswitch.Event;
import io.payswitch.MerchantKey;
import io.payswitch.internal.Attempt;
import io.payswitch.internal.Auth;
import io.payswitch.internal.Op;
import io.payswitch.internal.Reply;
import io.payswitch.internal.Reply.Again;
import io.payswitch.internal.Request;
import io.payswitch.internal.Snapshot;
import java.io.IOException;
import java.nio.file.Files;
import java.util.Locale;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.function.Consumer;
import java.util.function.IntPredicate;
import java.util.stream.Stream;
import org.junit.jupiter.api.DynamicTest;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.TestFactory;

/** Checks the vectors. Those of control frames drive {@link QuicTransportTest} instead. */
class CodecTest {
  private static final Request PAY = new Request(Op.PAY, "m", "2025|order*000-1");

  private static Stream<DynamicTest> each(IntPredicate kinds, Consumer<Map<String, String>> check)
      throws IOException {
    var vectors = Vectors.all();
    vectors.removeIf(v -> !kinds.test(kind(v)));
    assertFalse(vectors.isEmpty());
    return vectors.stream()
        .map(v -> DynamicTest.dynamicTest(v.get("vector"), () -> check.accept(v)));
  }

  private static int kind(Map<String, String> vector) {
    return Integer.decode(vector.get("kind"));
  }

  private static long number(Map<String, String> vector, String name) {
    return Long.parseUnsignedLong(vector.getOrDefault(name, "0"));
  }

  private static Op op(int kind) {
    return Stream.of(Op.values())
        .filter(op -> Frames.kind(op) == (kind & 0x7f))
        .findAny()
        .orElse(Op.PAY);
  }

  @TestFactory
  Stream<DynamicTest> requests() throws IOException {
    return each(kind -> kind >= 0x10 && kind <= 0x19, CodecTest::checkRequest);
  }

  private static void checkRequest(Map<String, String> v) {
    var request = new Request(op(kind(v)), v.get("mch_id"), v.get("out_trade_no"));
    v.forEach((name, value) -> {
      if (name.startsWith("tag.")) {
        request.tagged(Map.of(name.substring(4), value));
      } else if (name.matches("amount|time_expire|transaction_id|refresh|finish")) {
        request.put(name, value.equals("0") ? null : Long.valueOf(value), true);
      } else if (name.matches("currency|method|scene|client_ip|payer_token|device_id|notify")
          || name.matches("out_.*_no|reason|description|receiver")) {
        request.put(name, value.matches("0{32}") ? null : value, true);
      }
    });
    var keys =
        Stream.of("key", "second.key")
            .filter(v::containsKey)
            .map(name -> key((int) number(v, name + "_id"), v.get(name).split(" ")))
            .toList();
    var signatures = Auth.sign(request, keys, number(v, "timestamp"), number(v, "nonce"));
    var attempt = new Attempt(request, signatures, 0, number(v, "wait"), false, false, 0, 0);
    ByteBuf frame = Unpooled.buffer();
    Frames.request(frame, number(v, "correlation"), attempt);
    assertEquals(v.get("frame"), ByteBufUtil.hexDump(frame));
    if (v.containsKey("shard_of_12")) {
      assertEquals(number(v, "shard_of_12"), Frames.shard(v.get("mch_id"), 12));
    }
  }

  private static MerchantKey key(int id, String[] key) {
    if (key[0].equals("hmac-sha256")) {
      return MerchantKey.hmac(id, key[1]);
    }
    return MerchantKey.ed25519(id, key[1]);
  }

  @TestFactory
  Stream<DynamicTest> responses() throws IOException {
    String manual = Files.readString(Vectors.ROOT.resolve("docs/integrate/errors.md"));
    return each(
        kind -> (kind >= 0x90 && kind <= 0x99) || kind == Frames.ERROR,
        v -> {
          var decoder = new Decoder(Vectors.frame(v).skipBytes(Frames.HEADER));
          Reply reply =
              decoder.response(kind(v), new Request(op(kind(v)), "m", PAY.text("out_trade_no")));
          assertEquals(number(v, "retry_after"), reply.retryAfterMs);
          assertEquals(number(v, "leader_hint"), decoder.leaderHint);
          if (v.get("code").equals("OK")) {
            checkValue(v, reply.value);
          } else {
            checkRejection(v, reply, manual);
          }
        });
  }

  private static void checkValue(Map<String, String> v, Snapshot value) {
    assertEquals(v.containsKey("authorised") ? "AUTHORISED" : v.get("state"), value.state);
    assertEquals(number(v, "finished_at") != 0, value.isFinal);
    assertEquals(number(v, "replayed") == 1, value.replayed);
    assertEquals(v.get("transaction_id"), value.transactionId);
    assertEquals(number(v, v.containsKey("moved") ? "moved" : "amount"), value.amount);
    assertEquals(number(v, "refunded"), value.refunded);
    assertEquals(number(v, "refunding"), value.refunding);
    assertEquals(number(v, "finished_at"), value.finishedAt);
    assertEquals(number(v, "channel"), value.channel);
    assertEquals(v.get("reason"), value.reason);
    assertEquals(v.get("currency"), value.currency);
    assertEquals(v.get("channel_ref"), Objects.toString(value.channelRef, ""));
  }

  private static void checkRejection(Map<String, String> v, Reply reply, String manual) {
    assertNull(reply.value);
    assertEquals(v.get("code"), reply.code);
    assertEquals(v.get("field_at_fault"), reply.field);
    assertEquals(v.get("detail"), reply.detail);
    assertEquals(v.containsKey("part.34"), reply.existing != null);
    String again = reply.again.name().toLowerCase(Locale.ROOT).replace('_', ' ');
    assertTrue(manual.matches("(?s).* " + again + ": [^;|]*`" + reply.code + "`.*"), again);
    assertEquals(
        manual.contains("`" + reply.code + "`\\*") || v.containsKey("part.12"), reply.inDoubt);
  }

  @TestFactory
  Stream<DynamicTest> events() throws IOException {
    return each(
        kind -> kind == Frames.EVENT,
        v -> {
          Event event = new Decoder(Vectors.frame(v).skipBytes(Frames.HEADER)).event();
          assertEquals(v.get("event_id"), event.getId());
          assertEquals(number(v, "sequence"), event.getSequence());
          assertEquals(v.get("state"), event.getState().name());
          assertEquals(
              v.get("refund_state"), event.getRefundState().map(Enum::name).orElse("NONE"));
          assertEquals(v.get("transaction_id"), event.getTransactionId());
          assertEquals(number(v, v.containsKey("moved") ? "moved" : "amount"), event.getAmount());
          assertEquals(number(v, "at"), event.getTime().toEpochMilli());
          assertEquals(v.get("currency"), event.getCurrency());
          assertEquals(v.get("mch_id"), event.getMchId());
          assertEquals(v.get("out_trade_no"), event.getOutTradeNo());
          assertEquals(v.get("out_refund_no"), event.getOutRefundNo().orElse(""));
          assertEquals(
              event.getOutRefundNo().isEmpty() ? "payment.paid" : "refund.success",
              event.getType());
        });
  }

  @TestFactory
  Stream<DynamicTest> closeCodes() throws IOException {
    return each(
        kind -> kind == Frames.GOAWAY,
        v ->
            assertEquals(
                v.get("code"), Names.CLOSE_CODES.of(Vectors.frame(v).getIntLE(Frames.HEADER))));
  }

  @Test
  void simpleFrames() throws IOException {
    assertEquals(Vectors.frame("ping"), Frames.simple(Frames.PING, 8, 65261));
    assertEquals(Vectors.frame("subscribe"), Frames.simple(Frames.SUBSCRIBE, 9));
    assertEquals(Vectors.frame("ack"), Frames.simple(Frames.ACK, 9, 77));
  }

  private static Reply decode(ByteBuf frame) {
    return new Decoder(frame.skipBytes(Frames.HEADER)).response(0x90, PAY);
  }

  @Test
  void unknownCodesAndStatesSettleNothing() throws IOException {
    Reply reply = decode(Vectors.frame("pay: paid").setShortLE(16, 399));
    assertTrue(reply.inDoubt);
    assertEquals(Again.ASK_FIRST, reply.again);
    assertFalse(decode(Vectors.frame("pay: paid").setByte(18, 99)).value.isFinal);
    assertNull(decode(Vectors.frame("pay: paid").setByte(18, 0)).value);
  }

  @Test
  void repeatedShortAndTruncatedPartsAreSkipped() throws IOException {
    byte[] parts = ByteBufUtil.decodeHexDump("0a020002ff" + "0a010001" + "1e010005" + "02080001");
    Snapshot value = decode(Vectors.frame("pay: paid").writeBytes(parts)).value;
    assertEquals("DO_NOT_RETRY", value.retryAdvice);
    assertNull(value.payerAmount);
    assertEquals(1999, value.amount);
  }

  @Test
  void openReversalIsNotFinal() throws IOException {
    assertFalse(paid(Op.REVERSE, 0, 1999).isFinal);
    assertFalse(paid(Op.REVERSE, 0, 0).isFinal);
    assertTrue(paid(Op.REVERSE, 1999, 0).isFinal);
    assertTrue(paid(Op.QUERY, 0, 1999).isFinal);
  }

  private static Snapshot paid(Op op, long refunded, long refunding) throws IOException {
    ByteBuf body = Vectors.frame("pay: paid").setLongLE(40, refunded).setLongLE(48, refunding);
    body.skipBytes(Frames.HEADER);
    var request = new Request(op, "m", PAY.text("out_trade_no"));
    Snapshot value = new Decoder(body).response(Frames.kind(op) | Frames.REPLY, request).value;
    assertEquals(refunding, value.refunding);
    return value;
  }

  @Test
  void paidPaymentsNameTheirWallet() throws IOException {
    byte[] part = ByteBufUtil.decodeHexDump("28070006616c69706179");
    assertEquals("alipay", decode(Vectors.frame("pay: paid").writeBytes(part)).value.wallet);
  }

  @Test
  void waitingChargesHaveTheirDeadline() throws IOException {
    byte[] part = ByteBufUtil.decodeHexDump("2e08000701000000000000");
    assertEquals(263, decode(Vectors.frame("pay: paid").writeBytes(part)).value.executesBy);
  }

  @Test
  void rejectionsNameTheirCause() throws IOException {
    ByteBuf frame = Vectors.frame("pay refused: NO_ROUTE").writeByte(41).writeShortLE(6);
    frame.writeCharSequence("no 茶", UTF_8);
    assertEquals("NO_ROUTE: no 茶", decode(frame).toString());
  }

  @Test
  void resultsHaveTheirAdvice() throws IOException {
    ByteBuf frame = Vectors.frame("pay: paid").writeByte(41).writeShortLE(4);
    frame.writeCharSequence("wait", UTF_8);
    assertEquals("wait", decode(frame).value.advice);
  }

  @Test
  void eventsCarryTheirContext() throws IOException {
    byte[] parts =
        ByteBufUtil.decodeHexDump(
            "0508000101610425323562" + "200200016c" + "2102000163" + "13010002");
    Event event =
        new Decoder(Vectors.frame("event: paid").writeBytes(parts).skipBytes(Frames.HEADER))
            .event();
    assertEquals(Optional.of(Map.of("a", "%b")), event.getTags());
    assertEquals(Optional.of("l"), event.getLinkId());
    assertEquals(Optional.of("c"), event.getCodeId());
    assertEquals(Optional.of("CHARGEBACK"), event.getOrigin());
  }
}
