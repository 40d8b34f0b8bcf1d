package io.payswitch;

import io.payswitch.internal.Op;
import io.payswitch.internal.Request;
import io.payswitch.internal.Snapshot;
import java.net.InetAddress;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.concurrent.ForkJoinPool;
import java.util.function.Function;

/**
 * A thread-safe client for one cluster. Create one and share it.
 *
 * <p>A call retries until its timeout, and has one of three results: a value, a {@link
 * RejectedException} or an {@link OutcomeUnknownException}. The futures of the {@code Async}
 * methods complete in the same ways. Cancelling one stops its retries and leaves the outcome
 * unknown.
 */
public final class PayswitchClient implements AutoCloseable {
  private final Dispatcher dispatcher;
  private final long timeoutMs;
  private final InetAddress caller;
  private final Map<String, String> headers;
  private final boolean resumed;

  private PayswitchClient(
      Dispatcher dispatcher,
      long timeoutMs,
      InetAddress caller,
      Map<String, String> headers,
      boolean resumed) {
    this.dispatcher = dispatcher;
    this.timeoutMs = timeoutMs;
    this.caller = caller;
    this.headers = headers;
    this.resumed = resumed;
  }

  /** Returns a client of the HTTP API with default settings. */
  public static PayswitchClient http(List<String> urls, String token) {
    return builder(new HttpTransport(urls, token)).build();
  }

  /** Starts to configure a client, which will own the transport. */
  public static Builder builder(Transport transport) {
    return new Builder(transport);
  }

  /** Returns a cheap view of this client with another timeout. Closing either closes both. */
  public PayswitchClient withTimeout(Duration timeout) {
    return new PayswitchClient(dispatcher, millis(timeout), caller, headers, resumed);
  }

  /**
   * Returns a cheap view whose calls carry the address of the gateway's own caller. Sites check it
   * against the merchant's allowlist if the gateway has {@code trust_caller_address}. Needs QUIC.
   */
  public PayswitchClient withCaller(InetAddress address) {
    if (dispatcher.transport instanceof HttpTransport) {
      throw new UnsupportedOperationException("a caller's address needs the QUIC transport");
    }
    return new PayswitchClient(
        dispatcher, timeoutMs, Objects.requireNonNull(address), headers, resumed);
  }

  /**
   * Returns a cheap view whose calls carry a header, such as {@code traceparent} or {@code
   * X-Request-Id}. Needs HTTP.
   *
   * @throws IllegalArgumentException if the header is invalid, or reserved for the client
   */
  public PayswitchClient withHeader(String name, String value) {
    requireHttp("headers");
    return new PayswitchClient(
        dispatcher, timeoutMs, caller, HttpCodec.withHeader(headers, name, value), resumed);
  }

  /**
   * Returns a cheap view for requests that may have been sent before: after an unknown outcome, or
   * from storage after a restart. Its calls start in doubt, so only queries can end as rejected.
   */
  public PayswitchClient resumed() {
    return new PayswitchClient(dispatcher, timeoutMs, caller, headers, true);
  }

  /** Makes a payment. The result may be declined or not final yet. */
  public Payment pay(PaymentRequest request) throws RejectedException, OutcomeUnknownException {
    return payment(request.toRequest(Op.PAY)).await();
  }

  /** See {@link #pay}. */
  public CompletableFuture<Payment> payAsync(PaymentRequest request) {
    return payment(request.toRequest(Op.PAY)).async();
  }

  /** Reserves the amount for a capture. Closing the payment releases it. */
  public Payment authorise(PaymentRequest request)
      throws RejectedException, OutcomeUnknownException {
    return payment(request.toRequest(Op.AUTHORISE)).await();
  }

  /** See {@link #authorise}. */
  public CompletableFuture<Payment> authoriseAsync(PaymentRequest request) {
    return payment(request.toRequest(Op.AUTHORISE)).async();
  }

  /** Captures an authorisation once, in full or in part. */
  public Payment capture(String mchId, String outTradeNo, long amount, String currency)
      throws RejectedException, OutcomeUnknownException {
    return payment(new Request(Op.CAPTURE, mchId, outTradeNo).money(amount, currency)).await();
  }

  /** See {@link #capture}. */
  public CompletableFuture<Payment> captureAsync(
      String mchId, String outTradeNo, long amount, String currency) {
    return payment(new Request(Op.CAPTURE, mchId, outTradeNo).money(amount, currency)).async();
  }

  /** Returns a payment's current state. */
  public Payment query(String mchId, String outTradeNo)
      throws RejectedException, OutcomeUnknownException {
    return payment(new Request(Op.QUERY, mchId, outTradeNo)).await();
  }

  /** See {@link #query}. */
  public CompletableFuture<Payment> queryAsync(String mchId, String outTradeNo) {
    return payment(new Request(Op.QUERY, mchId, outTradeNo)).async();
  }

  /** Like {@link #query}, but also queries the provider if the payment is in doubt. */
  public Payment refresh(String mchId, String outTradeNo)
      throws RejectedException, OutcomeUnknownException {
    return payment(new Request(Op.QUERY, mchId, outTradeNo).put("refresh", 1L, true)).await();
  }

  /** See {@link #refresh}. */
  public CompletableFuture<Payment> refreshAsync(String mchId, String outTradeNo) {
    return payment(new Request(Op.QUERY, mchId, outTradeNo).put("refresh", 1L, true)).async();
  }

  /** Waits until a payment is final or authorised. If that fails, the outcome is unknown. */
  public Payment waitPayment(String mchId, String outTradeNo)
      throws RejectedException, OutcomeUnknownException {
    return payment(new Request(Op.QUERY, mchId, outTradeNo)).polling().await();
  }

  /** See {@link #waitPayment}. */
  public CompletableFuture<Payment> waitPaymentAsync(String mchId, String outTradeNo) {
    return payment(new Request(Op.QUERY, mchId, outTradeNo)).polling().async();
  }

  /** Queries once a second until a payment is {@code WAIT_PAYER}, authorised or final. */
  public Payment waitForOffer(String mchId, String outTradeNo)
      throws RejectedException, OutcomeUnknownException {
    return payment(new Request(Op.QUERY, mchId, outTradeNo)).pollingForOffer().await();
  }

  /** See {@link #waitForOffer}. */
  public CompletableFuture<Payment> waitForOfferAsync(String mchId, String outTradeNo) {
    return payment(new Request(Op.QUERY, mchId, outTradeNo)).pollingForOffer().async();
  }

  /**
   * Cancels an unpaid payment. Only a final state confirms the result. Its order ID stays closed,
   * even if the payment has not arrived yet.
   */
  public Payment closePayment(String mchId, String outTradeNo)
      throws RejectedException, OutcomeUnknownException {
    return payment(new Request(Op.CLOSE, mchId, outTradeNo)).await();
  }

  /** See {@link #closePayment}. */
  public CompletableFuture<Payment> closePaymentAsync(String mchId, String outTradeNo) {
    return payment(new Request(Op.CLOSE, mchId, outTradeNo)).async();
  }

  /**
   * Cancels a payment, or refunds a recent one in full. Repeat the call until its result is final:
   * a paid one stays {@code PAID}, so {@link #waitPayment} would not wait for the refund. {@code
   * ORDER_PAID} means that the provider declined the refund.
   */
  public Payment reverse(String mchId, String outTradeNo)
      throws RejectedException, OutcomeUnknownException {
    return payment(new Request(Op.REVERSE, mchId, outTradeNo)).await();
  }

  /** See {@link #reverse}. */
  public CompletableFuture<Payment> reverseAsync(String mchId, String outTradeNo) {
    return payment(new Request(Op.REVERSE, mchId, outTradeNo)).async();
  }

  /** Refunds a paid payment, in full or in part. */
  public Refund refund(RefundRequest request) throws RejectedException, OutcomeUnknownException {
    return call(request.toRequest(), Refund::new).await();
  }

  /** See {@link #refund}. */
  public CompletableFuture<Refund> refundAsync(RefundRequest request) {
    return call(request.toRequest(), Refund::new).async();
  }

  /** Returns a refund's current state. */
  public Refund queryRefund(String mchId, String outTradeNo, String outRefundNo)
      throws RejectedException, OutcomeUnknownException {
    return refundQuery(mchId, outTradeNo, outRefundNo).await();
  }

  /** See {@link #queryRefund}. */
  public CompletableFuture<Refund> queryRefundAsync(
      String mchId, String outTradeNo, String outRefundNo) {
    return refundQuery(mchId, outTradeNo, outRefundNo).async();
  }

  /** Waits until a refund is final. */
  public Refund waitRefund(String mchId, String outTradeNo, String outRefundNo)
      throws RejectedException, OutcomeUnknownException {
    return refundQuery(mchId, outTradeNo, outRefundNo).polling().await();
  }

  /** See {@link #waitRefund}. */
  public CompletableFuture<Refund> waitRefundAsync(
      String mchId, String outTradeNo, String outRefundNo) {
    return refundQuery(mchId, outTradeNo, outRefundNo).polling().async();
  }

  /** Shares a frozen payment, or finishes its sharing. */
  public Share share(ShareRequest request) throws RejectedException, OutcomeUnknownException {
    return call(request.toRequest(), Share::new).await();
  }

  /** See {@link #share}. */
  public CompletableFuture<Share> shareAsync(ShareRequest request) {
    return call(request.toRequest(), Share::new).async();
  }

  /** Returns a share's current state. */
  public Share queryShare(String mchId, String outTradeNo, String outShareNo)
      throws RejectedException, OutcomeUnknownException {
    return shareQuery(mchId, outTradeNo, outShareNo).await();
  }

  /** See {@link #queryShare}. */
  public CompletableFuture<Share> queryShareAsync(
      String mchId, String outTradeNo, String outShareNo) {
    return shareQuery(mchId, outTradeNo, outShareNo).async();
  }

  /** Waits until a share is final, which can take over a minute. */
  public Share waitShare(String mchId, String outTradeNo, String outShareNo)
      throws RejectedException, OutcomeUnknownException {
    return shareQuery(mchId, outTradeNo, outShareNo).polling().await();
  }

  /** See {@link #waitShare}. */
  public CompletableFuture<Share> waitShareAsync(
      String mchId, String outTradeNo, String outShareNo) {
    return shareQuery(mchId, outTradeNo, outShareNo).polling().async();
  }

  /** Creates a payment link. Links need the HTTP transport, and are never signed. */
  public NewLink createLink(LinkRequest request) throws RejectedException, OutcomeUnknownException {
    return call(link(request.toRequest()), NewLink::new).await();
  }

  /** See {@link #createLink}. */
  public CompletableFuture<NewLink> createLinkAsync(LinkRequest request) {
    return call(link(request.toRequest()), NewLink::new).async();
  }

  /** Returns a link's current state. */
  public Link queryLink(String mchId, String id) throws RejectedException, OutcomeUnknownException {
    return call(link(new Request(Op.QUERY_LINK, mchId, id)), Link::new).await();
  }

  /** See {@link #queryLink}. */
  public CompletableFuture<Link> queryLinkAsync(String mchId, String id) {
    return call(link(new Request(Op.QUERY_LINK, mchId, id)), Link::new).async();
  }

  /** Cancels a link. The result is {@code PAID} if the payer was first. */
  public Link closeLink(String mchId, String id) throws RejectedException, OutcomeUnknownException {
    return call(link(new Request(Op.CLOSE_LINK, mchId, id)), Link::new).await();
  }

  /** See {@link #closeLink}. */
  public CompletableFuture<Link> closeLinkAsync(String mchId, String id) {
    return call(link(new Request(Op.CLOSE_LINK, mchId, id)), Link::new).async();
  }

  /**
   * Returns one page of a merchant's payments, refunds and shares, newest first. Lists need the
   * HTTP transport, and are never signed.
   *
   * @param filters parameters of the reports API, such as {@code from}, {@code tag.store} and
   *     {@code after}
   */
  public Page list(String mchId, Map<String, String> filters)
      throws RejectedException, OutcomeUnknownException {
    return page(new Request(Op.LIST, mchId), filters).await();
  }

  /** See {@link #list}. */
  public CompletableFuture<Page> listAsync(String mchId, Map<String, String> filters) {
    return page(new Request(Op.LIST, mchId), filters).async();
  }

  /** Returns all refunds of a payment in one page, oldest first, including open ones. */
  public Page listRefunds(String mchId, String outTradeNo)
      throws RejectedException, OutcomeUnknownException {
    return page(new Request(Op.LIST_REFUNDS, mchId, outTradeNo), Map.of()).await();
  }

  /** See {@link #listRefunds}. */
  public CompletableFuture<Page> listRefundsAsync(String mchId, String outTradeNo) {
    return page(new Request(Op.LIST_REFUNDS, mchId, outTradeNo), Map.of()).async();
  }

  /**
   * Asks the wallet for the agreement that a payment has signed. It needs HTTP, and is unsigned.
   * The scene is the tag {@code to.alipay.sign_scene} or {@code to.wechatpay.sign_plan}.
   */
  public Agreement queryAgreement(String mchId, String outTradeNo, String scene)
      throws RejectedException, OutcomeUnknownException {
    return agreement(new Request(Op.QUERY_AGREEMENT, mchId, outTradeNo), scene).await();
  }

  /** See {@link #queryAgreement}. */
  public CompletableFuture<Agreement> queryAgreementAsync(
      String mchId, String outTradeNo, String scene) {
    return agreement(new Request(Op.QUERY_AGREEMENT, mchId, outTradeNo), scene).async();
  }

  /** Ends a payment's agreement. Repeat it after any exception, and later unless it is ENDED. */
  public Agreement cancelAgreement(String mchId, String outTradeNo, String scene)
      throws RejectedException, OutcomeUnknownException {
    return agreement(new Request(Op.CANCEL_AGREEMENT, mchId, outTradeNo), scene).await();
  }

  /** See {@link #cancelAgreement}. */
  public CompletableFuture<Agreement> cancelAgreementAsync(
      String mchId, String outTradeNo, String scene) {
    return agreement(new Request(Op.CANCEL_AGREEMENT, mchId, outTradeNo), scene).async();
  }

  /**
   * Has WeChat Pay notify the payer of a renewal of at most this amount, in fen. It is safe to
   * repeat with the same amount.
   */
  public Agreement sendAgreementNotice(String mchId, String outTradeNo, String plan, long amount)
      throws RejectedException, OutcomeUnknownException {
    return agreementNotice(mchId, outTradeNo, plan, amount).await();
  }

  /** See {@link #sendAgreementNotice}. */
  public CompletableFuture<Agreement> sendAgreementNoticeAsync(
      String mchId, String outTradeNo, String plan, long amount) {
    return agreementNotice(mchId, outTradeNo, plan, amount).async();
  }

  /**
   * Returns a fresh offer to sign without paying, unless the agreement is ACTIVE or ENDED. It needs
   * HTTP, and is unsigned. The server stores nothing, so the call fails like a query.
   */
  public Signing offerSigning(SigningRequest request)
      throws RejectedException, OutcomeUnknownException {
    return signing(request.toRequest()).await();
  }

  /** See {@link #offerSigning}. */
  public CompletableFuture<Signing> offerSigningAsync(SigningRequest request) {
    return signing(request.toRequest()).async();
  }

  /** Asks the wallet for an agreement that is signed without a payment. */
  public Signing querySigning(SigningRef ref) throws RejectedException, OutcomeUnknownException {
    return signing(ref.toRequest(Op.QUERY_SIGNING)).await();
  }

  /** See {@link #querySigning}. */
  public CompletableFuture<Signing> querySigningAsync(SigningRef ref) {
    return signing(ref.toRequest(Op.QUERY_SIGNING)).async();
  }

  /** Ends such an agreement. It withdraws no offer, so repeat it after the last one has expired. */
  public Signing cancelSigning(SigningRef ref) throws RejectedException, OutcomeUnknownException {
    return signing(ref.toRequest(Op.CANCEL_SIGNING)).await();
  }

  /** See {@link #cancelSigning}. */
  public CompletableFuture<Signing> cancelSigningAsync(SigningRef ref) {
    return signing(ref.toRequest(Op.CANCEL_SIGNING)).async();
  }

  /** Like {@link #sendAgreementNotice}, for an agreement that is signed without a payment. */
  public Signing sendSigningNotice(SigningRef ref, long amount)
      throws RejectedException, OutcomeUnknownException {
    return signing(ref.toRequest(Op.SIGNING_NOTICE).put("amount", amount, true)).await();
  }

  /** See {@link #sendSigningNotice}. */
  public CompletableFuture<Signing> sendSigningNoticeAsync(SigningRef ref, long amount) {
    return signing(ref.toRequest(Op.SIGNING_NOTICE).put("amount", amount, true)).async();
  }

  /**
   * Issues a session of the merchant portal. It needs HTTP, and is unsigned. The server stores
   * nothing, so the call fails like a query, and is safe to repeat after any exception.
   */
  public PortalSession createPortalSession(PortalSessionRequest request)
      throws RejectedException, OutcomeUnknownException {
    return portalSession(request).await();
  }

  /** See {@link #createPortalSession}. */
  public CompletableFuture<PortalSession> createPortalSessionAsync(PortalSessionRequest request) {
    return portalSession(request).async();
  }

  /** Ends all calls at once. Those with an unanswered attempt have an unknown outcome. */
  @Override
  public void close() {
    dispatcher.close();
  }

  private <T> Call<T> call(Request request, Function<Snapshot, T> convert) {
    request.caller = caller;
    request.resumed = resumed && !request.op.isQuery();
    if (dispatcher.transport instanceof HttpTransport) {
      request.headers = headers;
      request.requestId = HttpCodec.requestId(headers);
    }
    return new Call<>(dispatcher, request, convert, timeoutMs);
  }

  private Call<Payment> payment(Request request) {
    return call(request, Payment::new);
  }

  private Call<Refund> refundQuery(String mchId, String outTradeNo, String id) {
    return call(
        new Request(Op.QUERY_REFUND, mchId, outTradeNo).id("out_refund_no", id), Refund::new);
  }

  private Call<Share> shareQuery(String mchId, String outTradeNo, String id) {
    return call(new Request(Op.QUERY_SHARE, mchId, outTradeNo).id("out_share_no", id), Share::new);
  }

  private Call<Page> page(Request request, Map<String, String> filters) {
    requireHttp("lists");
    request.filters = Map.copyOf(filters);
    return call(request, Page::new);
  }

  private Call<Agreement> agreement(Request request, String scene) {
    requireHttp("agreements");
    request.filters = Map.of("sign_scene", scene);
    return call(request, Agreement::new);
  }

  private Call<Agreement> agreementNotice(String mchId, String outTradeNo, String plan, long fen) {
    var request = new Request(Op.AGREEMENT_NOTICE, mchId, outTradeNo);
    return agreement(request.put("amount", fen, true), plan);
  }

  private Call<Signing> signing(Request request) {
    requireHttp("agreements");
    return call(request, Signing::new);
  }

  private Call<PortalSession> portalSession(PortalSessionRequest request) {
    requireHttp("portal sessions");
    return call(request.toRequest(), PortalSession::new);
  }

  private Request link(Request request) {
    requireHttp("payment links");
    return request;
  }

  private void requireHttp(String what) {
    if (!(dispatcher.transport instanceof HttpTransport)) {
      throw new UnsupportedOperationException(what + " need the HTTP transport");
    }
  }

  private static long millis(Duration timeout) {
    if (timeout.toDays() > 365 || timeout.toMillis() < 1) {
      throw new IllegalArgumentException("a timeout must be between 1 ms and a year");
    }
    return timeout.toMillis();
  }

  /** A client's settings. */
  public static final class Builder {
    final Transport transport;
    Function<String, List<MerchantKey>> keys = _ -> List.of();
    Executor executor = ForkJoinPool.commonPool();
    long timeoutMs = 30_000;
    long attemptTimeoutMs = 5000;
    int maxPendingCalls = 16_384;
    boolean failFast;

    private Builder(Transport transport) {
      this.transport = Objects.requireNonNull(transport);
    }

    /**
     * Signs requests. Given a merchant ID, the function returns no key (or null), one key, or two
     * if payments need a second signature. It runs once per call, on the caller's thread.
     */
    public Builder keys(Function<String, List<MerchantKey>> keys) {
      this.keys = Objects.requireNonNull(keys);
      return this;
    }

    /** Limits a call with its retries. The default is 30 seconds. */
    public Builder timeout(Duration timeout) {
      timeoutMs = millis(timeout);
      return this;
    }

    /** Limits the wait for one response. The default is 5 seconds; long polls get 10 more. */
    public Builder attemptTimeout(Duration timeout) {
      attemptTimeoutMs = millis(timeout);
      return this;
    }

    /**
     * Returns a limit or overload, such as {@code RATE_LIMITED} or {@code CHANNEL_UNAVAILABLE},
     * instead of retrying it. Set it wherever a payer is waiting. Calls in doubt and waits still
     * retry.
     */
    public Builder failFast(boolean failFast) {
      this.failFast = failFast;
      return this;
    }

    /** Rejects further calls while this many are pending. The default is 16,384. */
    public Builder maxPendingCalls(int max) {
      if (max < 1) {
        throw new IllegalArgumentException("maxPendingCalls must be positive");
      }
      maxPendingCalls = max;
      return this;
    }

    /**
     * Sets where futures complete. The default is the common pool; replace it if callbacks block.
     */
    public Builder executor(Executor executor) {
      this.executor = Objects.requireNonNull(executor);
      return this;
    }

    /** Creates the client. */
    public PayswitchClient build() {
      return new PayswitchClient(new Dispatcher(this), timeoutMs, null, Map.of(), false);
    }
  }
}
