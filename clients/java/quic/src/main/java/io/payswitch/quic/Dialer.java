package io.payswitch.quic;

import io.netty.bootstrap.Bootstrap;
import io.netty.channel.Channel;
import io.netty.channel.ChannelFuture;
import io.netty.channel.ChannelHandler;
import io.netty.channel.ChannelHandlerContext;
import io.netty.channel.ChannelInboundHandlerAdapter;
import io.netty.channel.ChannelOption;
import io.netty.channel.EventLoop;
import io.netty.channel.FixedRecvByteBufAllocator;
import io.netty.channel.socket.nio.NioDatagramChannel;
import io.netty.handler.codec.quic.QuicChannel;
import io.netty.handler.codec.quic.QuicClientCodecBuilder;
import io.netty.handler.codec.quic.QuicConnectionCloseEvent;
import io.netty.handler.codec.quic.QuicSslContext;
import io.netty.util.concurrent.DefaultThreadFactory;
import io.netty.util.concurrent.Future;
import java.io.IOException;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.net.URI;
import java.net.UnknownHostException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.Executor;
import java.util.concurrent.Executors;
import java.util.concurrent.TimeUnit;

/** Opens QUIC connections, each on a socket of its own. */
final class Dialer {
  private final EventLoop loop;
  private final Credentials credentials;

  /** DNS and file reads must not block the event loop. Idle threads end by themselves. */
  private final Executor blocking =
      Executors.newCachedThreadPool(new DefaultThreadFactory("payswitch-dial", true));

  Dialer(EventLoop loop, Credentials credentials) {
    this.loop = loop;
    this.credentials = credentials;
  }

  /** Starts to connect. Successive rounds try a host's addresses in turn. */
  void dial(Connection connection, URI address, int round) {
    CompletableFuture.supplyAsync(() -> resolve(address, round), blocking)
        .thenAcceptBothAsync(
            CompletableFuture.supplyAsync(credentials::current, blocking),
            (remote, tls) -> open(connection, remote, tls),
            loop)
        .whenCompleteAsync(
            (_, error) -> {
              if (error != null) {
                connection.close(error.getCause());
              }
            },
            loop);
  }

  private static InetSocketAddress resolve(URI address, int round) {
    try {
      InetAddress[] all = InetAddress.getAllByName(address.getHost());
      return new InetSocketAddress(all[Math.floorMod(round, all.length)], address.getPort());
    } catch (UnknownHostException e) {
      throw new CompletionException(e);
    }
  }

  private void open(Connection connection, InetSocketAddress remote, QuicSslContext tls) {
    String name = "site-" + connection.site + ".site.payswitch";
    ChannelHandler codec =
        new QuicClientCodecBuilder()
            .sslEngineProvider(quic -> tls.newEngine(quic.alloc(), name, remote.getPort()))
            .maxIdleTimeout(3, TimeUnit.SECONDS)
            .initialMaxData(16 << 20)
            .initialMaxStreamDataBidirectionalLocal(256 << 10)
            .initialMaxStreamsUnidirectional(1)
            .initialMaxStreamDataUnidirectional(256 << 10)
            .build();
    // A connected socket reports a closed port, which detects a crashed site at once.
    ChannelFuture socket =
        new Bootstrap()
            .group(loop)
            .channel(NioDatagramChannel.class)
            .option(ChannelOption.SO_RCVBUF, 2 << 20)
            .option(
                ChannelOption.RECVBUF_ALLOCATOR,
                new FixedRecvByteBufAllocator(2048).maxMessagesPerRead(64))
            .handler(codec)
            .connect(remote);
    connection.onSuccess(socket, () -> handshake(connection, socket.channel(), remote));
  }

  private void handshake(Connection connection, Channel socket, InetSocketAddress remote) {
    socket.pipeline().addLast(new Failures(connection));
    connection.onSocket(socket);
    Future<QuicChannel> quic =
        QuicChannel.newBootstrap(socket)
            .remoteAddress(remote)
            .handler(new Failures(connection))
            .streamHandler(new FrameReader(connection::onControl, connection::close))
            .connect();
    connection.onSuccess(quic, () -> connection.onHandshake(quic.getNow()));
  }

  /** Explains an alert of RFC 8446. Another CA with the same name causes DECRYPT_ERROR. */
  static String alert(int number) {
    String name = Names.TLS_ALERTS.of(number);
    return "TLS alert "
        + name
        + (name.matches(".*CERTIFICATE.*|UNKNOWN_CA|DECRYPT_ERROR")
            ? " (the gateway needs a valid certificate from this cluster's CA)"
            : "");
  }

  private static final class Failures extends ChannelInboundHandlerAdapter {
    private final Connection connection;

    Failures(Connection connection) {
      this.connection = connection;
    }

    @Override
    public void userEventTriggered(ChannelHandlerContext context, Object event) {
      if (event instanceof QuicConnectionCloseEvent close) {
        String why =
            close.isApplicationClose()
                ? Names.CLOSE_CODES.of(close.error())
                : "QUIC error " + close.error();
        if (close.isTlsError()) {
          why = alert(QuicConnectionCloseEvent.extractTlsError(close.error()));
        }
        connection.close(new IOException("the site closed the connection: " + why));
      }
    }

    @Override
    public void channelInactive(ChannelHandlerContext context) {
      connection.close(new IOException("the connection was lost"));
    }

    @Override
    public void exceptionCaught(ChannelHandlerContext context, Throwable cause) {
      connection.close(cause);
    }
  }
}
