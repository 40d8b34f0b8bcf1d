package io.payswitch.quic;

import static java.nio.charset.StandardCharsets.ISO_8859_1;
import static java.nio.charset.StandardCharsets.UTF_8;

import io.netty.buffer.ByteBuf;
import io.payswitch.Event;
import io.payswitch.internal.Op;
import io.payswitch.internal.Reply;
import io.payswitch.internal.Reply.Again;
import io.payswitch.internal.Request;
import io.payswitch.internal.Snapshot;
import io.payswitch.internal.Text;
import java.time.Instant;
import java.util.HashMap;
import java.util.Locale;
import java.util.Map;
import java.util.Set;
import java.util.TreeMap;
import java.util.function.Function;

/** Reads one response or event. A truncated body throws {@link IndexOutOfBoundsException}. */
final class Decoder {
  private static final int OFFER = 1;
  private static final int MOVED = 2;
  private static final int FIELD_AT_FAULT = 3;
  private static final int TAGS = 5;
  private static final int OFFER_WALLET = 9;
  private static final int RETRY_ADVICE = 10;
  private static final int AUTHORISED = 11;
  private static final int LINK = 12;
  private static final int CHANNEL_REF = 16;
  private static final int REFUND_ORIGIN = 19;
  private static final int PAYER_AMOUNT = 30;
  private static final int REFUNDED = 31;
  private static final int LINK_ID = 32;
  private static final int CODE_ID = 33;
  private static final int EXISTING = 34;
  private static final int FORCED_OUT = 35;
  private static final int PAYER_WALLET = 40;
  private static final int DETAIL = 41;
  private static final int EXECUTES_BY = 46;

  private static final Set<String> FINAL = Set.of("PAID", "FAILED", "CLOSED", "SUCCESS");
  private static final Set<String> RESIGN =
      Set.of("UNKNOWN_KEY", "BAD_SIGNATURE", "STALE_TIMESTAMP");
  private static final Set<String> TEMPORARY =
      Set.of("ORDER_NOT_FINAL", "RATE_LIMITED", "DAILY_CAP_EXCEEDED");
  private static final Set<Op> REFUND_LAYOUT =
      Set.of(Op.REFUND, Op.QUERY_REFUND, Op.SHARE, Op.QUERY_SHARE);

  /** The site that a decoded response names as the leader, or 0. */
  int leaderHint;

  private final ByteBuf in;
  private final Snapshot value = new Snapshot();
  private final Reply reply = new Reply();
  private final Map<Integer, ByteBuf> parts = new HashMap<>();

  Decoder(ByteBuf body) {
    in = body;
  }

  Reply response(int kind, Request request) {
    if (kind == Frames.ERROR) {
      classify(in.readUnsignedShortLE());
      reply.retryAfterMs = in.readUnsignedIntLE();
      reply.detail = text(in);
      return reply;
    }
    if (kind != (Frames.kind(request.op) | Frames.REPLY)) {
      return Reply.unanswered("a response of the wrong kind", null);
    }
    int code = in.readUnsignedShortLE();
    boolean reported = transaction(request) != null;
    String detail = part(DETAIL, content -> content.toString(UTF_8), null);
    if (code == 0) {
      value.advice = detail;
      reply.value = value;
      return reported ? reply : Reply.unanswered("a response without a state for this order", null);
    }
    classify(code);
    reply.detail = detail;
    // The ID belongs to a payment link, which may be paid.
    reply.inDoubt |= part(LINK, ByteBuf::readBoolean, false);
    reply.field = part(FIELD_AT_FAULT, Decoder::text, null);
    reply.payment = reported && !REFUND_LAYOUT.contains(request.op) ? value : null;
    reply.existing =
        part(EXISTING, body -> new Decoder(body.skipBytes(2)).transaction(request), null);
    return reply;
  }

  private void classify(int code) {
    boolean known = Names.CODES.has(code);
    reply.code = Names.CODES.of(code);
    reply.inDoubt = !known || code / 100 == 6;
    if (!known || reply.code.equals("INTERNAL")) {
      reply.again = Again.ASK_FIRST;
    } else if (code >= 500 || TEMPORARY.contains(reply.code)) {
      reply.again = Again.SAME;
    } else {
      reply.again = RESIGN.contains(reply.code) ? Again.SIGNED_ANEW : Again.NEVER;
    }
  }

  /** Reads what follows the code. Returns null unless it describes what was requested. */
  private Snapshot transaction(Request request) {
    boolean payment = !REFUND_LAYOUT.contains(request.op);
    value.state = (payment ? Names.PAYMENT_STATES : Names.REFUND_STATES).of(in.readUnsignedByte());
    value.replayed = in.readBoolean();
    reply.retryAfterMs = in.readUnsignedIntLE();
    value.transactionId = transactionId();
    value.amount = in.readLongLE();
    value.refunded = in.readLongLE();
    value.refunding = in.readLongLE();
    // A paid payment stays paid while the refund that reverses it is open.
    boolean refunds = request.op == Op.REVERSE && value.state.equals("PAID");
    value.isFinal =
        refunds ? value.refunded > 0 && value.refunding == 0 : FINAL.contains(value.state);
    value.finishedAt = in.readLongLE();
    value.reason = Names.REASONS.of(in.readUnsignedShortLE());
    value.channel = payment ? in.readUnsignedShortLE() : 0;
    value.currency = currency();
    leaderHint = in.readUnsignedByte();
    final String order = payment ? text(in) : null;
    value.channelRef = text(in);
    value.mchId = request.text("mch_id");
    value.outTradeNo = request.text("out_trade_no");
    value.outRefundNo = request.text("out_refund_no");
    value.outShareNo = request.text("out_share_no");
    readParts();
    if (value.transactionId == null) {
      // An order that was closed before its payment arrived has no amount, as over HTTP.
      value.amount = 0;
      value.currency = null;
    }
    value.offer = part(OFFER, this::offer, null);
    value.executesBy = part(EXECUTES_BY, ByteBuf::readLongLE, 0L);
    value.retryAdvice = part(RETRY_ADVICE, p -> Names.RETRY_ADVICE.of(p.readUnsignedByte()), null);
    if (value.state.equals("WAIT_PAYER") && parts.containsKey(AUTHORISED)) {
      value.state = "AUTHORISED";
    }
    return value.state.equals("NONE") || (order != null && !order.equals(value.outTradeNo))
        ? null
        : value;
  }

  Event event() {
    final String id = Long.toUnsignedString(in.readLongLE());
    value.sequence = in.readUnsignedIntLE();
    value.state = Names.PAYMENT_STATES.of(in.readUnsignedByte());
    int refundState = in.readUnsignedByte();
    value.refundState = refundState == 0 ? null : Names.REFUND_STATES.of(refundState);
    value.reason = Names.REASONS.of(in.readUnsignedShortLE());
    value.transactionId = transactionId();
    value.amount = in.readLongLE();
    final Instant time = Instant.ofEpochMilli(in.readLongLE());
    value.currency = currency();
    value.mchId = text(in);
    value.outTradeNo = text(in);
    value.outRefundNo = text(in);
    readParts();
    value.tags = part(TAGS, Decoder::tags, null);
    value.channelRef = part(CHANNEL_REF, Decoder::text, null);
    value.origin = part(REFUND_ORIGIN, p -> Names.ORIGINS.of(p.readUnsignedByte()), null);
    value.refunded = part(REFUNDED, ByteBuf::readLongLE, null);
    value.linkId = part(LINK_ID, Decoder::text, null);
    value.codeId = part(CODE_ID, Decoder::text, null);
    String type = refundState == 0 ? "payment." + value.state : "refund." + value.refundState;
    return new Event(id, type.toLowerCase(Locale.ROOT), time, value);
  }

  /** Reads the removed sites from what follows the fields of a HELLO or LEADER. */
  long forcedOut() {
    readParts();
    return part(FORCED_OUT, ByteBuf::readUnsignedIntLE, 0L);
  }

  private void readParts() {
    while (in.isReadable(3) && in.isReadable(3 + in.getUnsignedShortLE(in.readerIndex() + 1))) {
      parts.putIfAbsent((int) in.readUnsignedByte(), in.readSlice(in.readUnsignedShortLE()));
    }
    value.amount = part(MOVED, ByteBuf::readLongLE, value.amount);
    value.payerAmount = part(PAYER_AMOUNT, ByteBuf::readLongLE, null);
    value.wallet = part(PAYER_WALLET, Decoder::text, null);
  }

  private <T> T part(int kind, Function<ByteBuf, T> read, T absent) {
    ByteBuf content = parts.get(kind);
    try {
      return content == null ? absent : read.apply(content);
    } catch (IndexOutOfBoundsException _) {
      return absent;
    }
  }

  private Snapshot.OfferFields offer(ByteBuf part) {
    return new Snapshot.OfferFields(
        Names.OFFER_KINDS.of(part.readUnsignedByte()),
        part.readLongLE(),
        part.toString(UTF_8),
        part(OFFER_WALLET, Decoder::text, null));
  }

  private static Map<String, String> tags(ByteBuf part) {
    var tags = new TreeMap<String, String>();
    for (int count = part.readUnsignedByte(); count > 0; count--) {
      tags.put(
          Text.decode(bytes(part, part.readUnsignedByte())),
          Text.decode(bytes(part, part.readUnsignedByte())));
    }
    return tags;
  }

  private String transactionId() {
    long id = in.readLongLE();
    return id == 0 ? null : Long.toUnsignedString(id);
  }

  private String currency() {
    String currency = bytes(in, 3);
    return currency.charAt(0) == 0 ? null : currency;
  }

  private static String text(ByteBuf from) {
    int length = from.readUnsignedByte();
    return length == 0 ? null : bytes(from, length);
  }

  private static String bytes(ByteBuf from, int length) {
    return from.readSlice(length).toString(ISO_8859_1);
  }
}
