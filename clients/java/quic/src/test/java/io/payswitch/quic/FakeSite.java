package io.payswitch.quic;

import io.netty.bootstrap.Bootstrap;
import io.netty.buffer.ByteBuf;
import io.netty.buffer.Unpooled;
import io.netty.channel.Channel;
import io.netty.channel.ChannelFuture;
import io.netty.channel.ChannelHandler;
import io.netty.channel.ChannelHandlerContext;
import io.netty.channel.ChannelInboundHandlerAdapter;
import io.netty.channel.ChannelInitializer;
import io.netty.channel.EventLoopGroup;
import io.netty.channel.MultiThreadIoEventLoopGroup;
import io.netty.channel.nio.NioIoHandler;
import io.netty.channel.socket.nio.NioDatagramChannel;
import io.netty.handler.codec.quic.InsecureQuicTokenHandler;
import io.netty.handler.codec.quic.QuicChannel;
import io.netty.handler.codec.quic.QuicServerCodecBuilder;
import io.netty.handler.codec.quic.QuicSslContextBuilder;
import io.netty.handler.codec.quic.QuicStreamType;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.nio.file.Path;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;

/** A QUIC server that responds only to PING. Tests script the rest. */
final class FakeSite implements AutoCloseable {
  final BlockingQueue<Received> received = new LinkedBlockingQueue<>();
  final Semaphore pings = new Semaphore(0);
  volatile boolean silent;

  private final EventLoopGroup group =
      new MultiThreadIoEventLoopGroup(1, NioIoHandler.newFactory());
  private final Channel socket;
  private volatile Channel control;

  record Received(Channel stream, int kind, long correlation, ByteBuf body) {
    void respond(String vector) throws IOException {
      respond(Vectors.frame(vector));
    }

    ChannelFuture respond(ByteBuf frame) {
      return stream.writeAndFlush(frame.setLongLE(8, correlation));
    }
  }

  FakeSite(Path pem, ByteBuf hello) throws InterruptedException {
    var tls =
        QuicSslContextBuilder.forServer(pem.toFile(), null, pem.toFile())
            .applicationProtocols("payswitch/1")
            .build();
    var codec =
        new QuicServerCodecBuilder()
            .sslContext(tls)
            .tokenHandler(InsecureQuicTokenHandler.INSTANCE)
            .initialMaxData(1 << 24)
            .initialMaxStreamsBidirectional(64)
            .initialMaxStreamDataBidirectionalRemote(1 << 20)
            .handler(new Greeter(hello))
            .streamHandler(
                new ChannelInitializer<Channel>() {
                  @Override
                  protected void initChannel(Channel stream) {
                    stream
                        .pipeline()
                        .addLast(
                            new FrameReader(
                                (kind, id, body) -> onFrame(stream, kind, id, body),
                                e -> stream.close()));
                  }
                })
            .build();
    socket =
        new Bootstrap()
            .group(group)
            .channel(NioDatagramChannel.class)
            .handler(codec)
            .bind("127.0.0.1", 0)
            .sync()
            .channel();
  }

  String address() {
    return "127.0.0.1:" + ((InetSocketAddress) socket.localAddress()).getPort();
  }

  /** Sends a control frame. */
  void announce(ByteBuf frame) throws InterruptedException {
    control.writeAndFlush(frame).sync();
  }

  private void onFrame(Channel stream, int kind, long correlation, ByteBuf body) {
    if (kind != Frames.PING) {
      received.add(new Received(stream, kind, correlation, Unpooled.copiedBuffer(body)));
    } else if (!silent) {
      stream.writeAndFlush(Frames.simple(Frames.PING | Frames.REPLY, correlation, 0, 0));
      pings.release();
    }
  }

  @Override
  public void close() {
    group.shutdownGracefully(0, 0, TimeUnit.SECONDS).syncUninterruptibly();
  }

  @ChannelHandler.Sharable
  private final class Greeter extends ChannelInboundHandlerAdapter {
    private final ByteBuf hello;

    Greeter(ByteBuf hello) {
      this.hello = hello;
    }

    @Override
    public void channelActive(ChannelHandlerContext context) {
      var stream =
          ((QuicChannel) context.channel())
              .createStream(QuicStreamType.UNIDIRECTIONAL, new ChannelInboundHandlerAdapter());
      stream.addListener(done -> {
        control = stream.getNow();
        control.writeAndFlush(hello.copy());
      });
    }

    @Override
    public void exceptionCaught(ChannelHandlerContext context, Throwable cause) {
      context.close();
    }
  }
}
