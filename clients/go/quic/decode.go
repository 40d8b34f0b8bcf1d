package quic

import (
	"strconv"
	"strings"
	"time"

	"payswitch"
	"payswitch/internal/call"
)

// response is a payment response or a refund response, which has a subset of its fields.
type response struct {
	code       uint16
	state      uint8
	retryAfter time.Duration
	leaderHint uint8
	fields     payswitch.Payment
	parts      reader
}

func readResponse(body []byte, request *call.Request) (response, bool) {
	isPayment := !request.Op.IsRefund() && !request.Op.IsShare()
	r := reader{rest: body}
	res := response{code: r.u16(), state: r.u8()}
	p := &res.fields
	p.MchID, p.OutTradeNo = request.MchID, request.OutTradeNo
	p.Replayed, res.retryAfter, p.TransactionID = r.u8() != 0, r.duration(), r.transactionID()
	p.Amount, p.Refunded, p.Refunding = r.i64(), r.i64(), r.i64()
	p.FinishedAt, p.Reason = payswitch.UnixMilli(r.i64()), named(reasons, r.u16())
	if isPayment {
		p.Channel = int(r.u16())
	}
	p.Currency, res.leaderHint = r.currency(), r.u8()
	if isPayment {
		if id := r.text(); id != "" && id != request.OutTradeNo {
			return res, false
		}
	}
	p.ChannelRef = r.text()
	if moved := r.part(partMoved).optionalAmount(); moved != nil {
		p.Amount = *moved
	}
	res.parts = r
	return res, !r.short && (res.code != 0 || res.state != 0)
}

// detail is the cause of a rejection, or the advice in a result.
func (res *response) detail() string { return string(res.parts.part(partDetail).rest) }

func (res *response) payment() payswitch.Payment {
	p, parts := res.fields, &res.parts
	p.State = named(states, res.state)
	p.Final = p.State == payswitch.StatePaid || p.State == payswitch.StateFailed || p.State == payswitch.StateClosed
	if p.State == payswitch.StateWaitPayer && parts.part(partAuthorised).optionalAmount() != nil {
		p.State = payswitch.StateAuthorised
	}
	if p.TransactionID == "" { // closed before it arrived, so these only echo the request
		p.Amount, p.Currency, p.Replayed = 0, "", false
	}
	p.PayerAmount = parts.part(partPayerAmount).optionalAmount()
	p.Wallet, p.ExecutesBy = parts.part(partPayerWallet).text(), payswitch.UnixMilli(parts.part(partExecutesBy).i64())
	p.RetryAdvice = named(retryAdvice, parts.part(partRetryAdvice).u8())
	offer := parts.part(partOffer)
	if kind, until := offer.u8(), offer.i64(); !offer.short {
		p.Offer = &payswitch.Offer{
			Kind: payswitch.OfferKind(kind), Until: payswitch.UnixMilli(until),
			Data: string(offer.rest), Wallet: parts.part(partOfferWallet).text(),
		}
	}
	return p
}

func (res *response) store(request *call.Request, result any) {
	if payment, ok := result.(*payswitch.Payment); ok {
		*payment = res.payment()
		payment.Advice = res.detail()
		// A paid payment stays paid while the refund that reverses it is open.
		if request.Op == call.Reverse && payment.State == payswitch.StatePaid {
			payment.Final = payment.Refunded > 0 && payment.Refunding == 0
		}
		return
	}
	f, state := &res.fields, named(refundStates, res.state)
	final := state == payswitch.RefundSuccess || state == payswitch.RefundFailed
	switch result := result.(type) {
	case *payswitch.Refund:
		*result = payswitch.Refund{
			MchID: f.MchID, OutTradeNo: f.OutTradeNo, OutRefundNo: request.OutRefundNo,
			State: state, Final: final, Reason: f.Reason, Replayed: f.Replayed,
			Amount: f.Amount, Currency: f.Currency, FinishedAt: f.FinishedAt, ChannelRef: f.ChannelRef,
			TransactionID: f.TransactionID, Refunded: f.Refunded, Refunding: f.Refunding, Advice: res.detail(),
		}
	case *payswitch.Share:
		*result = payswitch.Share{
			MchID: f.MchID, OutTradeNo: f.OutTradeNo, OutShareNo: request.OutShareNo,
			State: state, Final: final, Reason: f.Reason, Replayed: f.Replayed,
			Amount: f.Amount, Currency: f.Currency, FinishedAt: f.FinishedAt, ChannelRef: f.ChannelRef,
		}
	}
}

func (res *response) failure(request *call.Request) *call.Failure {
	problem := payswitch.Problem{
		RetryAfter: res.retryAfter, Field: res.parts.part(partFieldAtFault).text(), Detail: res.detail(),
	}
	if res.state != 0 && !request.Op.IsRefund() && !request.Op.IsShare() {
		problem.Payment = new(res.payment())
	}
	if existing, ok := readResponse(res.parts.part(partExisting).rest, request); ok {
		problem.Existing = new(existing.payment())
	}
	isLink := res.parts.part(partLink).u8() != 0
	if isLink {
		problem.Detail = "the ID belongs to a payment link, which may be paid"
	}
	failure := rejection(res.code, problem)
	failure.Doubt = failure.Doubt || isLink
	return failure
}

// decodeResponse fills in the result, or says why there is none.
func decodeResponse(f frame, request *call.Request, result any) *call.Failure {
	if f.kind == kindError {
		return decodeError(f.body)
	}
	res, ok := readResponse(f.body, request)
	if !ok || f.kind != kinds[request.Op]|kindReply {
		return call.Unanswered(errMalformed)
	}
	request.Hint = int(res.leaderHint)
	if res.code != 0 {
		return res.failure(request)
	}
	res.store(request, result)
	return nil
}

func decodeError(body []byte) *call.Failure {
	r := reader{rest: body}
	code, problem := r.u16(), payswitch.Problem{RetryAfter: r.duration(), Detail: r.text()}
	if r.short {
		return call.Unanswered(errMalformed)
	}
	return rejection(code, problem)
}

func decodeEvent(body []byte) (*payswitch.Event, error) {
	r := reader{rest: body}
	e := &payswitch.Event{
		ID: strconv.FormatUint(r.u64(), 10), Sequence: r.u32(),
		State: named(states, r.u8()), RefundState: named(refundStates, r.u8()),
		Reason: named(reasons, r.u16()), TransactionID: r.transactionID(),
		Amount: r.i64(), Time: time.UnixMilli(r.i64()).UTC(), Currency: r.currency(),
		MchID: r.text(), OutTradeNo: r.text(), OutRefundNo: r.text(),

		ChannelRef:  r.part(partChannelRef).text(),
		Origin:      named(origins, r.part(partRefundOrigin).u8()),
		PayerAmount: r.part(partPayerAmount).optionalAmount(),
		Wallet:      r.part(partPayerWallet).text(),
		Refunded:    r.part(partRefunded).optionalAmount(),
		LinkID:      r.part(partLinkID).text(),
		CodeID:      r.part(partCodeID).text(),
		Tags:        decodeTags(r.part(partTags)),
	}
	if r.short {
		return nil, errMalformed
	}
	if moved := r.part(partMoved).optionalAmount(); moved != nil {
		e.Amount = *moved
	}
	e.Store, e.TagsMissing = e.Tags["store"], e.Tags == nil
	e.Type = "payment." + strings.ToLower(string(e.State))
	if e.RefundState != "" {
		e.Type = "refund." + strings.ToLower(string(e.RefundState))
	}
	return e, nil
}

func decodeTags(r *reader) map[string]string {
	tags := map[string]string{}
	for range r.u8() {
		name, value := r.text(), r.text()
		tags[call.Unescape(name)] = call.Unescape(value)
	}
	if r.short {
		return nil
	}
	return tags
}
