package payswitch

import (
	"net/netip"
	"time"

	"payswitch/internal/call"
)

// Method is how the payer pays.
type Method string

// The payment methods.
const (
	MethodWallet   Method = "WALLET"
	MethodCard     Method = "CARD"
	MethodBank     Method = "BANK"
	MethodMicropay Method = "MICROPAY" // the merchant scans the payer's barcode
	MethodQRCode   Method = "QR_CODE"  // the payer scans the merchant's code
)

// Scene is where the payer pays.
type Scene string

// The scenes.
const (
	ScenePOS        Scene = "POS"
	SceneWeb        Scene = "WEB"
	SceneApp        Scene = "APP"
	SceneUnattended Scene = "UNATTENDED"
	SceneRecurring  Scene = "RECURRING"
)

// PaymentRequest creates a payment or an authorisation. Store it before you send it, for example
// with encoding/json: when you repeat the call, only ClientIP and DeviceID may differ.
type PaymentRequest struct {
	MchID      string
	OutTradeNo string // your order ID, and the idempotency key
	Amount     int64  // in minor units
	Currency   string // ISO 4217
	Method     Method
	Scene      Scene
	// TimeExpire is at most 7 days ahead; store it to the millisecond. Zero means 30 minutes,
	// which authorisations and signed payments do not allow.
	TimeExpire time.Time

	PayerToken string     // a barcode, openid or vault token; never a card number
	ClientIP   netip.Addr // the payer's address
	DeviceID   string
	Subject    string // the description that the payer sees
	Notify     bool   // requests events
	Tags       map[string]string
}

func (p PaymentRequest) request(op call.Op) *call.Request {
	r := &call.Request{
		Op: op, MchID: p.MchID, OutTradeNo: p.OutTradeNo, Amount: p.Amount, Currency: p.Currency,
		Method: string(p.Method), Scene: string(p.Scene), ClientIP: p.ClientIP.WithZone(""),
		PayerToken: p.PayerToken, DeviceID: p.DeviceID, Subject: p.Subject, Tags: p.Tags,
	}
	if !p.TimeExpire.IsZero() {
		r.TimeExpire = p.TimeExpire.UnixMilli()
	}
	if p.Notify {
		r.Notify = "yes" // what the HTTP API makes of true
	}
	if op == call.Authorise {
		r.Capture = "manual"
	}
	return r
}

// CaptureRequest takes all or part of an authorised amount.
type CaptureRequest struct {
	MchID      string
	OutTradeNo string
	Amount     int64
	Currency   string
}

// RefundRequest returns all or part of a payment.
type RefundRequest struct {
	MchID       string
	OutTradeNo  string
	OutRefundNo string // the idempotency key, unique within the payment
	Amount      int64
	Currency    string
	Reason      string // optional
}

// ShareRequest pays part of a payment to a receiver, or finishes the sharing.
type ShareRequest struct {
	MchID       string
	OutTradeNo  string
	OutShareNo  string // the idempotency key, unique within the payment
	Amount      int64
	Currency    string
	Receiver    string // such as "MERCHANT_ID:1900000110" or "ALIPAY_USER_ID:2088000000000110"
	Description string // optional
	Finish      bool   // unfreezes the rest; excludes Amount, Currency and Receiver
}

// LinkRequest creates a payment link.
type LinkRequest struct {
	MchID      string
	ID         string // the idempotency key, of at most 30 characters
	Amount     int64
	Currency   string
	Subject    string
	TimeExpire time.Time // at most 90 days ahead

	ReturnURL string
	Tags      map[string]string
}
