// Package payswitch is a client for payswitch. [NewHTTP] uses the HTTP API, and the module
// payswitch/quic provides the same [Client] over QUIC.
//
// Every call has one of three results:
//
//   - A value, whose state says what happened. A declined payment is a value too.
//   - A [*RejectedError]: the call moved no money.
//   - An [*OutcomeUnknownError]: it may have. Repeat the call unchanged, with [Client.Resumed].
//
// A call retries and fails over until its context ends.
package payswitch

import (
	"cmp"
	"context"
	"sync"
	"time"

	"payswitch/internal/call"
)

// Options apply to both transports. The zero value is usable.
type Options struct {
	// Timeout limits a call whose context has no deadline. The default is 30 seconds.
	Timeout time.Duration
	// AttemptTimeout limits each attempt, of which the server may spend half waiting for the
	// provider. Long polls get extra time. The default is 5 seconds.
	AttemptTimeout time.Duration
	// Keys returns a merchant's signing keys: none, one, or two for payments that need a second
	// signature. It is called concurrently.
	Keys func(mchID string) []Key
	// FailFast returns a limit or overload, such as CodeRateLimited or CodeChannelUnavailable,
	// instead of retrying it. Set it wherever a payer is waiting. Calls in doubt and waits still retry.
	FailFast bool
}

// Transport makes single attempts. Only this module and payswitch/quic can implement it.
type Transport interface {
	// Attempt sends the request at most once, and on success fills in the result.
	Attempt(ctx context.Context, request *call.Request, result any) *call.Failure
	Close() error
}

// Client calls one payswitch cluster. It is safe for concurrent use, so create one and share it.
type Client struct {
	transport Transport
	options   Options
	closed    chan struct{}
	closeOnce *sync.Once
	resumed   bool
}

// New wraps a transport. Applications call [NewHTTP] or quic.Dial instead.
func New(transport Transport, options Options) *Client {
	options.Timeout = cmp.Or(max(options.Timeout, 0), 30*time.Second)
	options.AttemptTimeout = cmp.Or(max(options.AttemptTimeout, 0), 5*time.Second)
	return &Client{transport: transport, options: options, closed: make(chan struct{}), closeOnce: new(sync.Once)}
}

// Resumed returns a cheap view for requests that may have been sent before: after an unknown
// outcome, or from storage after a restart. Its calls start in doubt, so only queries can end as
// rejected. Closing either client closes both.
func (c *Client) Resumed() *Client {
	view := *c
	view.resumed = true
	return &view
}

// Close releases the connections. Calls in progress make no further attempts.
func (c *Client) Close() error {
	c.closeOnce.Do(func() { close(c.closed) })
	return c.transport.Close()
}

func order(op call.Op, mchID, outTradeNo string) *call.Request {
	return &call.Request{Op: op, MchID: mchID, OutTradeNo: outTradeNo}
}

func refundQuery(mchID, outTradeNo, id string) *call.Request {
	return &call.Request{Op: call.QueryRefund, MchID: mchID, OutTradeNo: outTradeNo, OutRefundNo: id}
}

func shareQuery(mchID, outTradeNo, id string) *call.Request {
	return &call.Request{Op: call.QueryShare, MchID: mchID, OutTradeNo: outTradeNo, OutShareNo: id}
}

// Pay creates a payment. If the result is not final, show its offer, if any, and [Client.Wait].
func (c *Client) Pay(ctx context.Context, r PaymentRequest) (*Payment, error) {
	return c.do[Payment](ctx, r.request(call.Pay))
}

// Authorise reserves an amount for [Client.Capture].
func (c *Client) Authorise(ctx context.Context, r PaymentRequest) (*Payment, error) {
	return c.do[Payment](ctx, r.request(call.Authorise))
}

// Capture takes an authorised amount, and releases the rest.
func (c *Client) Capture(ctx context.Context, r CaptureRequest) (*Payment, error) {
	request := order(call.Capture, r.MchID, r.OutTradeNo)
	request.Amount, request.Currency = r.Amount, r.Currency
	return c.do[Payment](ctx, request)
}

// Query returns a payment. CodeOrderNotFound does not settle an unknown outcome, because the
// request may still be in transit.
func (c *Client) Query(ctx context.Context, mchID, outTradeNo string) (*Payment, error) {
	return c.do[Payment](ctx, order(call.Query, mchID, outTradeNo))
}

// Refresh is like [Client.Query], and also has the provider queried if the payment is in doubt.
func (c *Client) Refresh(ctx context.Context, mchID, outTradeNo string) (*Payment, error) {
	request := order(call.Query, mchID, outTradeNo)
	request.Refresh = true
	return c.do[Payment](ctx, request)
}

// Wait returns a payment once it is final or authorised. At the deadline, or if the server rejects
// the query, the outcome is unknown.
func (c *Client) Wait(ctx context.Context, mchID, outTradeNo string) (*Payment, error) {
	return c.poll(ctx, order(call.Query, mchID, outTradeNo), call.WatchOutcome, isSettled)
}

// WaitForOffer is like [Client.Wait], and also returns once the payer must act.
func (c *Client) WaitForOffer(ctx context.Context, mchID, outTradeNo string) (*Payment, error) {
	done := func(p *Payment) bool { return isSettled(p) || p.State == StateWaitPayer }
	return c.poll(ctx, order(call.Query, mchID, outTradeNo), call.WatchOffer, done)
}

func isSettled(p *Payment) bool { return p.Final || p.State == StateAuthorised }

// ClosePayment cancels an unpaid payment or an authorisation. Its order ID stays closed, even if
// the payment has not arrived yet.
func (c *Client) ClosePayment(ctx context.Context, mchID, outTradeNo string) (*Payment, error) {
	return c.do[Payment](ctx, order(call.Close, mchID, outTradeNo))
}

// Reverse closes an unpaid payment, or refunds a paid one in full. Repeat the call until its
// result is final: a paid one stays StatePaid, so [Client.Wait] would not wait for the refund.
// CodeOrderPaid means that the provider declined the refund.
func (c *Client) Reverse(ctx context.Context, mchID, outTradeNo string) (*Payment, error) {
	return c.do[Payment](ctx, order(call.Reverse, mchID, outTradeNo))
}

// Refund creates a refund. If the result is not final, call [Client.WaitRefund].
func (c *Client) Refund(ctx context.Context, r RefundRequest) (*Refund, error) {
	return c.do[Refund](ctx, &call.Request{
		Op: call.Refund, MchID: r.MchID, OutTradeNo: r.OutTradeNo, OutRefundNo: r.OutRefundNo,
		Amount: r.Amount, Currency: r.Currency, Reason: r.Reason,
	})
}

// QueryRefund returns a refund.
func (c *Client) QueryRefund(ctx context.Context, mchID, outTradeNo, outRefundNo string) (*Refund, error) {
	return c.do[Refund](ctx, refundQuery(mchID, outTradeNo, outRefundNo))
}

// WaitRefund returns a refund once it is final.
func (c *Client) WaitRefund(ctx context.Context, mchID, outTradeNo, outRefundNo string) (*Refund, error) {
	done := func(r *Refund) bool { return r.Final }
	return c.poll(ctx, refundQuery(mchID, outTradeNo, outRefundNo), call.WatchOutcome, done)
}

// Share creates a share or finish. If the result is not final, call [Client.WaitShare].
func (c *Client) Share(ctx context.Context, r ShareRequest) (*Share, error) {
	return c.do[Share](ctx, &call.Request{
		Op: call.Share, MchID: r.MchID, OutTradeNo: r.OutTradeNo, OutShareNo: r.OutShareNo,
		Amount: r.Amount, Currency: r.Currency, Receiver: r.Receiver,
		Description: r.Description, Finish: r.Finish,
	})
}

// QueryShare returns a share or finish.
func (c *Client) QueryShare(ctx context.Context, mchID, outTradeNo, outShareNo string) (*Share, error) {
	return c.do[Share](ctx, shareQuery(mchID, outTradeNo, outShareNo))
}

// WaitShare returns a share or finish once it is final, which can take over a minute.
func (c *Client) WaitShare(ctx context.Context, mchID, outTradeNo, outShareNo string) (*Share, error) {
	done := func(s *Share) bool { return s.Final }
	return c.poll(ctx, shareQuery(mchID, outTradeNo, outShareNo), call.WatchOutcome, done)
}

// CreateLink creates a payment link. Links need HTTP, with a token or client certificate.
func (c *Client) CreateLink(ctx context.Context, r LinkRequest) (*LinkURL, error) {
	return c.do[LinkURL](ctx, &call.Request{
		Op: call.CreateLink, MchID: r.MchID, OutTradeNo: r.ID, Amount: r.Amount, Currency: r.Currency,
		Subject: r.Subject, TimeExpire: r.TimeExpire.UnixMilli(), ReturnURL: r.ReturnURL, Tags: r.Tags,
	})
}

// QueryLink returns a payment link.
func (c *Client) QueryLink(ctx context.Context, mchID, id string) (*Link, error) {
	return c.do[Link](ctx, order(call.QueryLink, mchID, id))
}

// CloseLink cancels a payment link. The result is LinkPaid if the payer was first.
func (c *Client) CloseLink(ctx context.Context, mchID, id string) (*Link, error) {
	return c.do[Link](ctx, order(call.CloseLink, mchID, id))
}
