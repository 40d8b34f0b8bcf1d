package payswitch

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"payswitch/internal/call"
)

const (
	backoffMin   = 10 * time.Millisecond
	backoffMax   = time.Second
	pollInterval = time.Second
	pollWait     = 10 * time.Second
	// A limit rarely clears within milliseconds. The pause is at least half of this.
	limitBackoffMin = 500 * time.Millisecond
)

// do runs a call to one of its three results.
func (c *Client) do[T any](ctx context.Context, r *call.Request) (*T, error) {
	r.Doubt = c.resumed && !r.Op.IsQuery()
	if field, rule := r.InvalidField(); field != "" {
		return nil, unsendable(r, invalid(field, rule))
	}
	ctx, cancel := c.withDeadline(ctx)
	defer cancel()
	if err := c.sign(r); err != nil {
		return nil, unsendable(r, err)
	}
	var history history
	for backoff := backoffMin; c.stopped(ctx) == nil; backoff = min(2*backoff, backoffMax) {
		result := new(T)
		failure := c.attempt(ctx, r, result)
		if failure == nil {
			return result, nil
		}
		history.record(r, failure)
		if failure.Again == call.SignedAnew && !history.signedAnew && r.Signatures[0].KeyID != 0 {
			if c.sign(r) != nil {
				break
			}
		} else if failure.Again != call.Same || c.failsFast(r, failure) {
			break
		}
		history.signedAnew = failure.Again == call.SignedAnew
		if isLimit(codeOf(failure)) {
			backoff = max(backoff, limitBackoffMin)
		}
		// The jitter also spreads the callers that got the same Retry-After.
		pause := max(failure.After, backoff/2) + rand.N(backoff/2)
		if deadline, _ := ctx.Deadline(); pause >= time.Until(deadline) {
			return nil, history.verdict(r, context.DeadlineExceeded)
		}
		c.sleep(ctx, pause)
	}
	return nil, history.verdict(r, c.stopped(ctx))
}

func codeOf(failure *call.Failure) Code {
	if rejected, ok := failure.Err.(*RejectedError); ok {
		return rejected.Code
	}
	return ""
}

// isLimit reports whether every server would reject the request alike.
func isLimit(code Code) bool {
	return code == CodeRateLimited || code == CodeChannelUnavailable ||
		code == CodeDailyCapExceeded || code == CodeCapacityReached
}

func (c *Client) failsFast(r *call.Request, failure *call.Failure) bool {
	code := codeOf(failure)
	return c.options.FailFast && !r.Doubt && r.Watch == call.NoWatch && (isLimit(code) || code == CodeOverloaded)
}

// unsendable keeps a resumed call in doubt, because the request may have been valid when it was stored.
func unsendable(r *call.Request, err error) error {
	if rejected, ok := err.(*RejectedError); ok && r.Doubt {
		return &OutcomeUnknownError{Last: &rejected.Problem}
	}
	return err
}

func invalid(field, rule string) error {
	code := CodeInvalidField
	if field == "amount" {
		code = CodeInvalidAmount
	}
	return &RejectedError{Code: code, Field: field, Detail: rule}
}

// history is what the failed attempts of a call have shown.
type history struct {
	rejection  *Problem
	cause      error
	conclusive bool // the last attempt got a rejection that settles a query
	signedAnew bool // the last attempt caused a new signature
}

func (h *history) record(r *call.Request, failure *call.Failure) {
	r.Doubt = r.Doubt || failure.Doubt
	rejected, ok := failure.Err.(*RejectedError)
	h.conclusive = ok && !failure.Doubt && !failure.Shed && failure.Again != call.Same &&
		rejected.Code != CodeInternal
	if ok {
		h.rejection = &rejected.Problem
	} else {
		h.cause = failure.Err
	}
}

// verdict is the only place that decides whether a sent request moved no money.
func (h *history) verdict(r *call.Request, stop error) error {
	cause := h.cause
	if cause == nil {
		cause = stop
	} else if stop != nil && !errors.Is(cause, stop) {
		cause = fmt.Errorf("%w after: %w", stop, cause)
	}
	switch {
	// Callers handle a payment and its wait together, and would read a rejected wait as "not paid".
	case r.Watch != call.NoWatch, r.Op.IsQuery() && !h.conclusive, !r.Op.IsQuery() && r.Doubt:
		return &OutcomeUnknownError{Last: h.rejection, Cause: cause, RequestID: r.RequestID}
	case h.rejection != nil:
		return &RejectedError{Problem: *h.rejection, RequestID: r.RequestID}
	}
	return &RejectedError{Code: CodeNoSite, Cause: cause, RequestID: r.RequestID}
}

func (c *Client) attempt(ctx context.Context, r *call.Request, result any) *call.Failure {
	timeout := c.options.AttemptTimeout
	if r.Watch != call.NoWatch {
		// A response before the deadline lets a short wait report the state too.
		deadline, _ := ctx.Deadline()
		r.Wait = min(pollWait, max(time.Until(deadline)/4*3, 0))
		timeout += pollWait
	} else if !r.Op.IsQuery() {
		r.Wait = timeout / 2
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	failure := c.transport.Attempt(ctx, r, result)
	// Libraries return context.Cause, which in an errgroup can be another call's RejectedError.
	if failure != nil && ctx.Err() != nil && errors.Is(failure.Err, context.Cause(ctx)) {
		failure.Err = ctx.Err()
	}
	return failure
}

type stateful interface{ state() string }

func (p Payment) state() string { return string(p.State) }
func (r Refund) state() string  { return string(r.State) }
func (s Share) state() string   { return string(s.State) }

// poll repeats a long poll until its result is done.
func (c *Client) poll[T stateful](ctx context.Context, query *call.Request, watch call.Watch, done func(*T) bool) (*T, error) {
	ctx, cancel := c.withDeadline(ctx)
	defer cancel()
	query.Watch = watch
	var state string
	for {
		started, request := time.Now(), *query
		result, err := c.do[T](ctx, &request)
		if unknown, ok := err.(*OutcomeUnknownError); ok {
			unknown.LastState = state
		}
		if err != nil || done(result) {
			return result, err
		}
		state = (*result).state()
		c.sleep(ctx, pollInterval-time.Since(started))
	}
}

func (c *Client) withDeadline(ctx context.Context) (context.Context, context.CancelFunc) {
	if _, ok := ctx.Deadline(); ok {
		return ctx, func() {}
	}
	return context.WithTimeout(ctx, c.options.Timeout)
}

func (c *Client) stopped(ctx context.Context) error {
	select {
	case <-c.closed:
		return ErrClosed
	default:
		return ctx.Err()
	}
}

func (c *Client) sleep(ctx context.Context, duration time.Duration) {
	select {
	case <-time.After(duration):
	case <-ctx.Done():
	case <-c.closed:
	}
}
