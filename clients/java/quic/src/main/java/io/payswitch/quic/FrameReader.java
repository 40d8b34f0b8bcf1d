package io.payswitch.quic;

import io.netty.buffer.ByteBuf;
import io.netty.channel.ChannelHandlerContext;
import io.netty.channel.socket.ChannelInputShutdownReadComplete;
import io.netty.handler.codec.ByteToMessageDecoder;
import io.netty.handler.codec.CorruptedFrameException;
import java.io.IOException;
import java.util.List;
import java.util.function.Consumer;

/** Splits a stream into frames, and reports its end or failure once. */
final class FrameReader extends ByteToMessageDecoder {
  /** Receives frames. The body is valid only during the call. */
  interface Listener {
    void onFrame(int kind, long correlation, ByteBuf body);
  }

  private final Listener listener;
  private final Consumer<Throwable> onEnd;
  private boolean ended;

  FrameReader(Listener listener, Consumer<Throwable> onEnd) {
    this.listener = listener;
    this.onEnd = onEnd;
  }

  @Override
  protected void decode(ChannelHandlerContext context, ByteBuf in, List<Object> unused) {
    if (ended) {
      in.skipBytes(in.readableBytes());
    } else if (in.isReadable(Frames.HEADER)) {
      int start = in.readerIndex();
      long length = in.getUnsignedIntLE(start);
      if (length > Frames.BODY_MAX || in.getShort(start + 6) != 0) {
        throw new CorruptedFrameException("invalid frame header");
      }
      if (in.isReadable(Frames.HEADER + (int) length)) {
        ByteBuf body = in.skipBytes(Frames.HEADER).readSlice((int) length);
        listener.onFrame(in.getUnsignedByte(start + 4), in.getLongLE(start + 8), body);
      }
    }
  }

  /** The inherited method would keep reading a paused stream. */
  @Override
  public void channelReadComplete(ChannelHandlerContext context) {
    discardSomeReadBytes();
  }

  @Override
  public void userEventTriggered(ChannelHandlerContext context, Object event) {
    if (event instanceof ChannelInputShutdownReadComplete) {
      end(new IOException("the site finished a stream"));
    }
  }

  @Override
  public void channelInactive(ChannelHandlerContext context) throws Exception {
    super.channelInactive(context);
    end(new IOException("a stream was closed"));
  }

  @Override
  public void exceptionCaught(ChannelHandlerContext context, Throwable cause) {
    end(cause);
  }

  private void end(Throwable cause) {
    if (!ended) {
      ended = true;
      onEnd.accept(cause);
    }
  }
}
