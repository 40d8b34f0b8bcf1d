package io.payswitch.quic;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertSame;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.netty.buffer.ByteBuf;
import io.netty.buffer.ByteBufUtil;
import io.netty.buffer.Unpooled;
import io.netty.channel.ChannelFuture;
import io.netty.handler.codec.quic.QuicStreamChannel;
import io.payswitch.MerchantKey;
import io.payswitch.Method;
import io.payswitch.OutcomeUnknownException;
import io.payswitch.Payment;
import io.payswitch.PaymentRequest;
import io.payswitch.PaymentState;
import io.payswitch.PayswitchClient;
import io.payswitch.RejectedException;
import io.payswitch.Scene;
import java.net.InetAddress;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.KeyPairGenerator;
import java.security.KeyStore;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.Base64;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.TimeUnit;
import java.util.function.UnaryOperator;
import java.util.stream.Stream;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.io.TempDir;

/** The client's timeouts exceed the tests', so no retry here is caused by a timeout. */
@Timeout(30)
class QuicTransportTest {
  private static final String PAID = "pay: paid";
  private static final int SHARD = 11;
  private static final String MERCHANT =
      Stream.iterate(0, i -> i + 1)
          .map(i -> "m" + i)
          .filter(m -> Frames.shard(m, 12) == SHARD)
          .findFirst()
          .orElseThrow();

  private static Path pem;

  private final Map<Integer, FakeSite> sites = new HashMap<>();
  private QuicTransport transport;
  private PayswitchClient client;

  /** One self-signed certificate serves as the CA, the gateway, and sites 1, 3 and 4. */
  @BeforeAll
  static void createCertificate(@TempDir Path dir) throws Exception {
    var command = new ArrayList<>(List.of(System.getProperty("java.home") + "/bin/keytool"));
    command.addAll(
        List.of(
            "-genkeypair -keyalg EC -dname CN=test -keystore store -storepass password"
                .split(" ")));
    String names = "dns:site-1.site.payswitch,dns:site-3.site.payswitch,dns:site-4.site.payswitch";
    command.addAll(List.of("-ext", "san=" + names));
    assertEquals(0, new ProcessBuilder(command).directory(dir.toFile()).start().waitFor());
    char[] password = "password".toCharArray();
    var store = KeyStore.getInstance(dir.resolve("store").toFile(), password);
    pem =
        Files.writeString(
            dir.resolve("all.pem"),
            armor("CERTIFICATE", store.getCertificate("mykey").getEncoded())
                + armor("PRIVATE KEY", store.getKey("mykey", password).getEncoded()));
  }

  private static String armor(String label, byte[] der) {
    return String.format(
        "-----BEGIN %s-----%n%s%n-----END %1$s-----%n",
        label, Base64.getMimeEncoder().encodeToString(der));
  }

  private FakeSite site(int id, UnaryOperator<ByteBuf> editHello) throws Exception {
    sites.put(id, new FakeSite(pem, editHello.apply(Vectors.frame("hello").setByte(22, id))));
    return sites.get(id);
  }

  private FakeSite site(int id) throws Exception {
    return site(id, hello -> hello);
  }

  private void connect(FakeSite... awaited) throws InterruptedException {
    var addresses = new HashMap<Integer, String>();
    sites.forEach((id, site) -> addresses.put(id, site.address()));
    transport = QuicTransport.connect(addresses, pem, pem, pem);
    var keys = List.of(MerchantKey.hmac(1, "ab".repeat(16)));
    client =
        PayswitchClient.builder(transport)
            .keys(merchant -> keys)
            .timeout(Duration.ofHours(1))
            .attemptTimeout(Duration.ofHours(1))
            .build();
    for (FakeSite site : awaited) {
      site.pings.acquire();
    }
  }

  @AfterEach
  void close() {
    if (client != null) {
      client.close();
    }
    sites.values().forEach(FakeSite::close);
  }

  private CompletableFuture<Payment> pay() {
    return pay(client);
  }

  private static CompletableFuture<Payment> pay(PayswitchClient client) {
    return client.payAsync(
        new PaymentRequest(MERCHANT, "o", 1999, "CNY")
            .method(Method.CARD, Scene.WEB)
            .timeExpire(Instant.now()));
  }

  /** Sends a control frame ahead of a response, so that the client has seen it afterwards. */
  private void announce(FakeSite site, ByteBuf frame) throws Exception {
    final var call = pay();
    var request = site.received.take();
    site.announce(frame);
    request.respond(PAID);
    call.get();
  }

  private void assertPaidAt(FakeSite site, CompletableFuture<Payment> call) throws Exception {
    site.received.take().respond(PAID);
    assertEquals(PaymentState.PAID, call.get().getState());
  }

  private static RejectedException rejection(CompletableFuture<?> call) {
    return assertInstanceOf(
        RejectedException.class, assertThrows(ExecutionException.class, call::get).getCause());
  }

  private static void assertUnknown(CompletableFuture<?> call) {
    assertInstanceOf(
        OutcomeUnknownException.class,
        assertThrows(ExecutionException.class, call::get).getCause());
  }

  private static ByteBuf leader(int site, long term) {
    return Frames.header(Unpooled.buffer(), Frames.LEADER, 0, 13)
        .writeShortLE(1)
        .writeShortLE(SHARD)
        .writeByte(site)
        .writeLongLE(term);
  }

  @Test
  void newLeaderGetsTheSameBytesAndItsRejectionSettlesNothing() throws Exception {
    FakeSite one = site(1, hello -> hello.writeBytes(leader(1, 1)));
    FakeSite three = site(3);
    connect(one, three);
    final var call = pay();
    var first = one.received.take();
    three.announce(Vectors.frame("leaders"));
    var second = three.received.take();
    assertEquals(first.body(), second.body());
    second.respond("pay refused: EXPIRED");
    assertUnknown(call);

    announce(
        three,
        leader(1, 2)
            .writeBytes(Vectors.frame("leaders: none"))
            .writeBytes(Vectors.frame("leaders: one"))
            .writeBytes(leader(1, 3))
            .writeBytes(Frames.simple(0x7e, 0, 1)));
    assertPaidAt(three, pay());
  }

  @Test
  void followsHintsAndLeavesSilentSites() throws Exception {
    FakeSite one = site(1);
    FakeSite three = site(3);
    connect(one, three);
    var call = pay();
    one.received.take().respond(Vectors.frame(PAID).setByte(Frames.HEADER + 55, 3));
    call.get();
    call = pay();
    three.received.take();
    three.silent = true;
    assertPaidAt(one, call);
  }

  @Test
  void twoFaultySitesDoNotHideTheThird() throws Exception {
    FakeSite one = site(1, hello -> hello.writeBytes(leader(1, 1)));
    FakeSite three = site(3);
    FakeSite four = site(4);
    connect(one, three, four);
    final var call = pay();
    for (FakeSite faulty : List.of(one, three)) {
      faulty.received.take().respond(Vectors.frame("pay refused: DRAINING").setIntLE(20, 0));
    }
    assertPaidAt(four, call);
  }

  @Test
  void hintOverridesRetryAfter() throws Exception {
    FakeSite one = site(1);
    FakeSite three = site(3);
    connect(one, three);
    final var call = pay();
    ByteBuf notLeader = Vectors.frame("pay refused: DRAINING").setShortLE(Frames.HEADER, 600);
    one.received.take().respond(notLeader.setIntLE(20, 7_200_000).setByte(Frames.HEADER + 55, 3));
    assertPaidAt(three, call);
  }

  @Test
  void goawayCollectsResponsesAndReconnects() throws Exception {
    FakeSite one = site(1);
    connect();
    final var before = pay();
    var old = one.received.take();
    announce(one, Vectors.frame("goaway: DRAINING").setIntLE(20, 60_000));
    pay();
    assertNotEquals(old.stream().parent(), one.received.take().stream().parent());
    old.respond("pay refused: EXPIRED");
    assertEquals("EXPIRED", rejection(before).getCode());
  }

  @Test
  void throttleRejectsNewRequestsButNotRetries() throws Exception {
    FakeSite one = site(1);
    connect(one, site(3));
    final var call = pay();
    var request = one.received.take();
    announce(one, Vectors.frame("throttle").setIntLE(16, 0).setIntLE(20, 60_000));
    assertEquals("OVERLOADED", rejection(pay()).getCode());
    request.respond(Vectors.frame("pay refused: OVERLOADED").setIntLE(20, 1));
    request = one.received.take();
    one.announce(Vectors.frame("throttle"));
    request.respond(PAID);
    call.get();
    assertPaidAt(one, pay());
  }

  @Test
  void timedOutRequestsStillCountAsInFlight() throws Exception {
    FakeSite one = site(1, hello -> hello.setIntLE(16, 1));
    connect();
    assertPaidAt(one, pay());
    assertUnknown(pay(client.withTimeout(Duration.ofSeconds(2))));
    assertEquals("TOO_MANY_IN_FLIGHT", rejection(pay()).getCode());
  }

  @Test
  void brokenStreamsAndClosingLeaveTheOutcomeUnknown() throws Exception {
    FakeSite one = site(1);
    connect();
    final var call = pay();
    one.received.take().respond(Frames.simple(0x90, 0, 300));
    one.received.take().respond(Frames.simple(0x90, 0).setIntLE(0, Frames.BODY_MAX + 1));
    ((QuicStreamChannel) one.received.take().stream()).shutdownOutput(7);
    one.received.take().stream().close();
    one.received.take();
    client.close();
    assertUnknown(call);
    assertEquals("NO_SITE", rejection(pay()).getCode());
  }

  @Test
  void certificateMustNameTheSite() throws Exception {
    site(2);
    connect();
    assertEquals("NO_SITE", rejection(pay(client.withTimeout(Duration.ofMillis(100)))).getCode());
  }

  @Test
  void keyMustMatchTheCertificate(@TempDir Path dir) throws Exception {
    Path key = Files.copy(pem, dir.resolve("key"));
    assertTrue(key.toFile().setLastModified(1000));
    var credentials = new Credentials(pem, pem, key);
    final var before = credentials.current();
    var other = KeyPairGenerator.getInstance("EC").generateKeyPair().getPrivate();
    Files.writeString(key, armor("PRIVATE KEY", other.getEncoded()));
    var addresses = Map.of(1, site(1).address());
    assertThrows(
        IllegalArgumentException.class, () -> QuicTransport.connect(addresses, pem, pem, key));
    assertSame(before, credentials.current());
  }

  @Test
  void alertsNameTheirCause() {
    assertEquals(
        "TLS alert DECRYPT_ERROR (the gateway needs a valid certificate from this cluster's CA)",
        Dialer.alert(51));
    assertEquals("TLS alert NO_APPLICATION_PROTOCOL", Dialer.alert(120));
  }

  @Test
  void onlyTheViewSendsItsCaller() throws Exception {
    FakeSite one = site(1);
    connect();
    var encodings =
        Map.of("10.1.2.3", "0".repeat(20) + "ffff0a010203", "fd00::1", "fd" + "0".repeat(29) + "1");
    for (var address : encodings.entrySet()) {
      var view = client.withCaller(InetAddress.getByName(address.getKey()));
      pay(view.withTimeout(Duration.ofHours(1)));
      ByteBuf body = one.received.take().body();
      pay();
      body.skipBytes(one.received.take().body().readableBytes());
      assertEquals("041000" + address.getValue(), ByteBufUtil.hexDump(body));
    }
  }

  @Test
  void neverFailsOverToAnotherCluster() throws Exception {
    FakeSite one = site(1);
    FakeSite three = site(3, hello -> hello.setLongLE(32, 5));
    connect();
    pay();
    var used = new ArrayList<FakeSite>();
    while (used.size() < 8) {
      for (FakeSite site : List.of(one, three)) {
        var request = site.received.poll(10, TimeUnit.MILLISECONDS);
        if (request != null) {
          used.add(site);
          request.respond(Vectors.frame("pay refused: DRAINING").setIntLE(20, 0));
        }
      }
    }
    assertEquals(1, new HashSet<>(used).size());
  }

  /** Appends the part that names the sites which a forced quorum has removed. */
  private static ByteBuf forcingOut(int sites, ByteBuf frame) {
    frame.writeByte(35).writeShortLE(4).writeIntLE(sites);
    return frame.setIntLE(0, frame.readableBytes() - Frames.HEADER);
  }

  private void assertRetriesOnlyAt(FakeSite site, CompletableFuture<Payment> call)
      throws Exception {
    for (int i = 0; i < 5; i++) {
      site.received.take().respond(Vectors.frame("pay refused: DRAINING").setIntLE(20, 0));
    }
    assertPaidAt(site, call);
  }

  @Test
  void leavesForcedOutSiteDespiteItsHigherTerm() throws Exception {
    FakeSite one = site(1, hello -> hello.writeBytes(leader(1, 9)));
    FakeSite three = site(3);
    connect(one, three);
    var call = pay();
    one.received.take();
    three.announce(forcingOut(0b001, leader(3, 1)));
    assertRetriesOnlyAt(three, call);
  }

  @Test
  void keepsTheFirstOfTwoForcedQuorums() throws Exception {
    site(1);
    FakeSite three = site(3, hello -> forcingOut(0b001, hello));
    FakeSite four = site(4, hello -> hello.writeBytes(leader(4, 1)));
    connect(three, four);
    four.announce(forcingOut(0b100, leader(4, 2)));
    assertRetriesOnlyAt(three, pay());
  }

  @Test
  void resubscribesAndAcknowledgesOnlyHandledEvents() throws Exception {
    FakeSite one = site(1);
    connect();
    final var subscription = transport.subscribe(event -> event.getOutRefundNo().orElseThrow());
    one.received.take().respond("error frame: OVERLOADED");
    var feed = one.received.take();
    feed.respond("subscribed");
    feed.respond("event: paid");
    feed.respond("event: refunded");
    var ack = one.received.take();
    assertEquals(Frames.ACK, ack.kind());
    assertEquals(78, ack.body().readLongLE());
    subscription.close();
    feed.stream().closeFuture().sync();
  }

  @Test
  void blockedHandlerPausesEventsButNotPayments() throws Exception {
    final FakeSite one = site(1);
    connect();
    var gate = new CountDownLatch(1);
    var handled = new CountDownLatch(2000);
    transport.subscribe(event -> {
      gate.await();
      handled.countDown();
    });
    ChannelFuture blocked = one.received.take().respond(largeEvents(2000));
    try {
      // Without the pause, the earlier and shorter stream would finish first.
      transport.subscribe(event -> {});
      var flowing = one.received.take();
      for (int round = 0; round < 20; round++) {
        flowing.respond(largeEvents(250)).sync();
      }
      assertFalse(blocked.isDone());
      final var call = pay();
      var request = one.received.take();
      while (request.kind() == Frames.ACK) {
        request = one.received.take();
      }
      request.respond(PAID);
      call.get();
    } finally {
      gate.countDown();
    }
    handled.await();
  }

  private static ByteBuf largeEvents(int count) throws Exception {
    ByteBuf event = Vectors.frame("event: paid").writeByte(200).writeShortLE(900).writeZero(900);
    event.setIntLE(0, event.readableBytes() - Frames.HEADER);
    ByteBuf events = Unpooled.buffer();
    for (int i = 0; i < count; i++) {
      events.writeBytes(event.duplicate());
    }
    return events;
  }
}
