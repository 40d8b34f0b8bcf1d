package io.payswitch.quic;

import static java.nio.charset.StandardCharsets.ISO_8859_1;

import io.netty.buffer.ByteBuf;
import io.netty.buffer.ByteBufUtil;
import io.netty.buffer.Unpooled;
import io.payswitch.Method;
import io.payswitch.Scene;
import io.payswitch.internal.Attempt;
import io.payswitch.internal.Auth;
import io.payswitch.internal.Op;
import io.payswitch.internal.Request;
import java.util.List;

/** Writes the frames that a gateway sends. */
final class Frames {
  static final int HEADER = 16;
  static final int BODY_MAX = 16_384;

  static final int HELLO = 0x01;
  static final int GOAWAY = 0x02;
  static final int PING = 0x03;
  static final int LEADER = 0x04;
  static final int THROTTLE = 0x05;
  static final int SUBSCRIBE = 0x20;
  static final int EVENT = 0x21;
  static final int ACK = 0x22;
  static final int REPLY = 0x80;
  static final int ERROR = 0xff;

  private static final int PART_CALLER = 4;
  private static final int PART_WATCH = 7;
  private static final int FIRST_REQUEST = 0x10;
  private static final List<Op> REQUESTS =
      List.of(
          Op.PAY,
          Op.QUERY,
          Op.REFUND,
          Op.QUERY_REFUND,
          Op.CLOSE,
          Op.REVERSE,
          Op.AUTHORISE,
          Op.CAPTURE,
          Op.SHARE,
          Op.QUERY_SHARE);

  private Frames() {}

  static int kind(Op op) {
    return FIRST_REQUEST + REQUESTS.indexOf(op);
  }

  /** Hashes with FNV-1a. */
  static int shard(String mchId, int shards) {
    long hash = 0xcbf29ce484222325L;
    for (int i = 0; i < mchId.length(); i++) {
      hash = (hash ^ mchId.charAt(i)) * 0x100000001b3L;
    }
    return (int) Long.remainderUnsigned(hash, shards);
  }

  static ByteBuf header(ByteBuf out, int kind, long correlation, int length) {
    return out.writeIntLE(length).writeIntLE(kind).writeLongLE(correlation);
  }

  /** Returns a PING, SUBSCRIBE or ACK. */
  static ByteBuf simple(int kind, long correlation, long... body) {
    ByteBuf out = header(Unpooled.buffer(HEADER + 8), kind, correlation, 8 * body.length);
    for (long value : body) {
      out.writeLongLE(value);
    }
    return out;
  }

  static void request(ByteBuf out, long correlation, Attempt attempt) {
    final int start = out.writerIndex();
    Op op = attempt.request().op;
    header(out, kind(op), correlation, 0);
    fields(out, attempt.request(), (int) attempt.waitMs());
    signature(out, attempt.signatures(), 0);
    if (op.createsPayment()) {
      signature(out, attempt.signatures(), 1);
    }
    if (attempt.request().caller != null) {
      byte[] address = attempt.request().caller.getAddress();
      out.writeByte(PART_CALLER).writeShortLE(16);
      if (address.length == 4) {
        out.writeZero(10).writeShort(0xffff);
      }
      out.writeBytes(address);
    }
    if (attempt.longPoll()) {
      out.writeByte(PART_WATCH).writeShortLE(0);
    }
    out.setIntLE(start, out.writerIndex() - start - HEADER);
  }

  private static void fields(ByteBuf out, Request request, int wait) {
    switch (request.op) {
      case PAY, AUTHORISE -> payment(out, request, wait);
      case QUERY, CLOSE, REVERSE ->
          order(out.writeIntLE(wait).writeByte((int) request.number("refresh")), request);
      case CAPTURE, REFUND -> {
        currency(out.writeLongLE(request.number("amount")).writeIntLE(wait), request);
        order(out, request);
        if (request.op == Op.REFUND) {
          texts(out, request, "out_refund_no", "reason");
        }
      }
      case QUERY_REFUND, QUERY_SHARE -> {
        order(out, request);
        texts(out, request, request.op == Op.QUERY_REFUND ? "out_refund_no" : "out_share_no");
      }
      case SHARE -> share(out, request, wait);
      default -> throw new IllegalArgumentException(request.op + " needs the HTTP transport");
    }
  }

  private static void payment(ByteBuf out, Request request, int wait) {
    out.writeLongLE(request.number("amount")).writeLongLE(request.number("time_expire"));
    currency(out.writeIntLE(wait), request);
    out.writeByte(Method.valueOf(request.text("method")).ordinal() + 1);
    out.writeByte(Scene.valueOf(request.text("scene")).ordinal() + 1);
    byte[] address = ByteBufUtil.decodeHexDump(request.text("client_ip"));
    out.writeBytes(address).writeZero(16 - address.length);
    texts(out, request, "mch_id", "out_trade_no", "payer_token", "device_id", "notify");
    out.writeByte(request.tags.size());
    for (var tag : request.tags.entrySet()) {
      text(out, tag.getKey());
      text(out, tag.getValue());
    }
  }

  private static void share(ByteBuf out, Request request, int wait) {
    order(out.writeIntLE(wait), request);
    texts(out, request, "out_share_no", "description");
    out.writeByte((int) request.number("finish"));
    if (request.number("finish") == 0) {
      currency(out.writeLongLE(request.number("amount")), request);
      texts(out, request, "receiver");
    }
  }

  private static void order(ByteBuf out, Request request) {
    texts(out.writeLongLE(request.number("transaction_id")), request, "out_trade_no", "mch_id");
  }

  private static void signature(ByteBuf out, List<Auth> signatures, int index) {
    if (index < signatures.size()) {
      Auth auth = signatures.get(index);
      out.writeIntLE(auth.keyId()).writeLongLE(auth.timestamp()).writeLongLE(auth.nonce());
      out.writeByte(auth.signature().length).writeBytes(auth.signature());
    } else {
      out.writeZero(4 + 8 + 8 + 1);
    }
  }

  private static void currency(ByteBuf out, Request request) {
    out.writeCharSequence(request.text("currency"), ISO_8859_1);
  }

  private static void texts(ByteBuf out, Request request, String... names) {
    for (String name : names) {
      text(out, request.text(name));
    }
  }

  private static void text(ByteBuf out, String wire) {
    out.writeByte(wire.length()).writeCharSequence(wire, ISO_8859_1);
  }
}
