package payswitch

import (
	"context"
	"net/url"

	"payswitch/internal/call"
)

// SigningForm is where a payer signs an agreement without paying.
type SigningForm string

// The forms of an offer to sign.
const (
	SigningPage        SigningForm = "page"
	SigningMiniProgram SigningForm = "miniprogram"
)

// SigningRequest asks a payer to sign an agreement without paying.
type SigningRequest struct {
	MchID     string            `json:"-"`
	SigningID string            `json:"-"` // yours, and new for each signing
	Form      SigningForm       `json:"offer"`
	Tags      map[string]string `json:"tags"`              // one wallet's "to.*.sign_*"
	AppID     string            `json:"appid,omitempty"`   // WeChat Pay only
	OuterID   string            `json:"outerid,omitempty"` // WeChat Pay only: lets a payer sign a plan again
}

// SigningRef names an agreement that is signed without a payment. Store all its fields.
type SigningRef struct {
	MchID     string `json:"mch_id"`
	SigningID string `json:"signing_id"`
	Scene     string `json:"sign_scene"`
	Account   string `json:"account"`
}

// Signing is an agreement that is signed without a payment.
type Signing struct {
	SigningRef
	State    AgreementState `json:"state"`
	Offer    *Offer         `json:"offer"`        // only from OfferSigning, while the payer can sign
	Number   string         `json:"agreement_no"` // the secret PayerToken of charges; empty at a former account
	NextDate string         `json:"next_date"`    // YYYY-MM-DD in Beijing; may be empty
	Wallet   string         `json:"wallet"`       // the tag "wallets" of charges
	Code     string         `json:"code"`         // the wallet's ID for the signing
}

// OfferSigning returns a fresh offer, unless the agreement is ACTIVE or ENDED. It needs HTTP, with a
// token or client certificate. The server stores nothing, so the call fails like a query.
func (c *Client) OfferSigning(ctx context.Context, r SigningRequest) (*Signing, error) {
	return c.do[Signing](ctx, &call.Request{Op: call.OfferSigning, MchID: r.MchID, OutTradeNo: r.SigningID, Body: r})
}

// QuerySigning asks the wallet for the agreement.
func (c *Client) QuerySigning(ctx context.Context, ref SigningRef) (*Signing, error) {
	return c.do[Signing](ctx, ref.request(call.QuerySigning))
}

// CancelSigning ends the agreement. It is safe to repeat after any error.
// It withdraws no offer, so cancel again after the last offer has expired.
func (c *Client) CancelSigning(ctx context.Context, ref SigningRef) (*Signing, error) {
	return c.do[Signing](ctx, ref.request(call.CancelSigning))
}

// SendSigningNotice is like [Client.SendAgreementNotice].
func (c *Client) SendSigningNotice(ctx context.Context, ref SigningRef, amount int64) (*Signing, error) {
	r := ref.request(call.SigningNotice)
	r.Amount = amount
	return c.do[Signing](ctx, r)
}

func (ref SigningRef) request(op call.Op) *call.Request {
	filters := url.Values{"sign_scene": {ref.Scene}, "account": {ref.Account}}
	return &call.Request{Op: op, MchID: ref.MchID, OutTradeNo: ref.SigningID, Filters: filters.Encode()}
}
