package payswitch

import (
	"context"
	"net/url"

	"payswitch/internal/call"
)

// AgreementState is the state of an [Agreement]. Later releases may add values.
type AgreementState string

// The states of an agreement.
const (
	AgreementActive   AgreementState = "ACTIVE"
	AgreementInactive AgreementState = "INACTIVE" // incomplete or suspended
	AgreementEnded    AgreementState = "ENDED"
	AgreementAbsent   AgreementState = "ABSENT" // never final: not signed yet, ended, or of another scene
)

// Agreement is a payer's consent to recurring charges at Alipay or WeChat Pay.
type Agreement struct {
	MchID      string         `json:"mch_id"`
	OutTradeNo string         `json:"out_trade_no"`
	State      AgreementState `json:"state"`
	Number     string         `json:"agreement_no"` // the secret PayerToken of later charges; only if paid
	NextDate   string         `json:"next_date"`    // YYYY-MM-DD in Beijing; may be empty
	Wallet     string         `json:"wallet"`       // the tag "wallets" of later charges; may be empty
}

// QueryAgreement asks the wallet for the agreement that a payment has signed. The scene is the
// payment's tag "to.alipay.sign_scene" or "to.wechatpay.sign_plan". Agreements need HTTP, with a
// token or client certificate.
func (c *Client) QueryAgreement(ctx context.Context, mchID, outTradeNo, scene string) (*Agreement, error) {
	return c.do[Agreement](ctx, agreement(call.QueryAgreement, mchID, outTradeNo, scene))
}

// CancelAgreement ends a payment's agreement. It is safe to repeat after any error.
// Unless the state is ENDED, cancel again later.
func (c *Client) CancelAgreement(ctx context.Context, mchID, outTradeNo, scene string) (*Agreement, error) {
	return c.do[Agreement](ctx, agreement(call.CancelAgreement, mchID, outTradeNo, scene))
}

// SendAgreementNotice has WeChat Pay notify the payer of a renewal of at most this amount, in fen.
// It is safe to repeat with the same amount.
func (c *Client) SendAgreementNotice(ctx context.Context, mchID, outTradeNo, plan string, amount int64) (*Agreement, error) {
	r := agreement(call.AgreementNotice, mchID, outTradeNo, plan)
	r.Amount = amount
	return c.do[Agreement](ctx, r)
}

func agreement(op call.Op, mchID, outTradeNo, scene string) *call.Request {
	return &call.Request{Op: op, MchID: mchID, OutTradeNo: outTradeNo, Filters: "sign_scene=" + url.QueryEscape(scene)}
}
