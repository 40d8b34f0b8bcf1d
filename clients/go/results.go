package payswitch

import "time"

// UnixMilli is a time in milliseconds since 1970. Zero means none.
type UnixMilli int64

// Time converts it, and returns the zero Time for none.
func (m UnixMilli) Time() time.Time {
	if m == 0 {
		return time.Time{}
	}
	return time.UnixMilli(int64(m))
}

// State is the state of a payment. Later servers may add states.
type State string

// The states of a payment. Deliver only when it is StatePaid.
const (
	StateProcessing State = "PROCESSING"
	StateWaitPayer  State = "WAIT_PAYER"
	StateAuthorised State = "AUTHORISED"
	StateManual     State = "MANUAL"
	StatePaid       State = "PAID"
	StateFailed     State = "FAILED"
	StateClosed     State = "CLOSED"
)

// Payment is the current state of a payment. Amounts are in minor units.
type Payment struct {
	MchID         string    `json:"mch_id"`
	OutTradeNo    string    `json:"out_trade_no"`
	TransactionID string    `json:"transaction_id"` // empty if it was closed before it arrived
	State         State     `json:"state"`
	Final         bool      `json:"final"`
	Reason        string    `json:"reason"`
	Replayed      bool      `json:"replayed"` // also set by the client's own retries
	Amount        int64     `json:"amount"`
	Currency      string    `json:"currency"`
	PayerAmount   *int64    `json:"payer_amount"` // after discounts; nil if unknown
	Refunded      int64     `json:"refunded"`
	Refunding     int64     `json:"refunding"`
	FinishedAt    UnixMilli `json:"finished_at"`
	Channel       int       `json:"channel"`
	ChannelRef    string    `json:"channel_ref"`
	RetryAdvice   string    `json:"retry_advice"` // "AUTHENTICATE" or "DO_NOT_RETRY"
	Offer         *Offer    `json:"offer"`
	Wallet        string    `json:"wallet"`      // such as "wechatpay" or "alipay"; empty unless a wallet paid it
	ExecutesBy    UnixMilli `json:"executes_by"` // the deadline of a recurring charge that is waiting
	Advice        string    `json:"advice"`      // for humans: why the payment waits, and what to do
}

// OfferKind says how to use an offer's data.
type OfferKind int

// The kinds of offer.
const (
	OfferQRCode OfferKind = 1 // render it as a QR code
	OfferLink   OfferKind = 2 // open it on the payer's device
	OfferWallet OfferKind = 3 // pass it to the wallet's SDK
)

// Offer lets the payer pay. Show it to nobody else.
type Offer struct {
	Kind   OfferKind `json:"kind"`
	Data   string    `json:"data"`
	Until  UnixMilli `json:"until"`
	Wallet string    `json:"wallet"`
}

// RefundState is the state of a refund or share. Later servers may add states.
type RefundState string

// The states of a refund or share.
const (
	RefundProcessing RefundState = "PROCESSING"
	RefundManual     RefundState = "MANUAL"
	RefundSuccess    RefundState = "SUCCESS"
	RefundFailed     RefundState = "FAILED"
)

// Refund is the current state of a refund. TransactionID, Refunded and Refunding describe its
// payment.
type Refund struct {
	MchID         string      `json:"mch_id"`
	OutTradeNo    string      `json:"out_trade_no"`
	OutRefundNo   string      `json:"out_refund_no"`
	TransactionID string      `json:"transaction_id"`
	State         RefundState `json:"state"`
	Final         bool        `json:"final"`
	Reason        string      `json:"reason"`
	Replayed      bool        `json:"replayed"`
	Amount        int64       `json:"amount"`
	Currency      string      `json:"currency"`
	Refunded      int64       `json:"refunded"`
	Refunding     int64       `json:"refunding"`
	FinishedAt    UnixMilli   `json:"finished_at"`
	ChannelRef    string      `json:"channel_ref"`
	Advice        string      `json:"advice"` // for humans: what to do if the merchant's balance is too low
}

// Share is the current state of a share or finish.
type Share struct {
	MchID      string      `json:"mch_id"`
	OutTradeNo string      `json:"out_trade_no"`
	OutShareNo string      `json:"out_share_no"`
	State      RefundState `json:"state"`
	Final      bool        `json:"final"`
	Reason     string      `json:"reason"`
	Replayed   bool        `json:"replayed"`
	Amount     int64       `json:"amount"`
	Currency   string      `json:"currency"`
	FinishedAt UnixMilli   `json:"finished_at"`
	ChannelRef string      `json:"channel_ref"`
}

// LinkURL is where the payer opens a payment link.
type LinkURL struct {
	ID         string    `json:"id"`
	URL        string    `json:"url"`
	TimeExpire UnixMilli `json:"time_expire"`
}

// LinkState is the state of a payment link.
type LinkState string

// The states of a payment link.
const (
	LinkOpen      LinkState = "OPEN"
	LinkPaid      LinkState = "PAID"
	LinkCancelled LinkState = "CANCELLED"
)

// Link is the current state of a payment link.
type Link struct {
	ID         string            `json:"id"`
	State      LinkState         `json:"state"`
	Reason     string            `json:"reason"`
	Amount     int64             `json:"amount"`
	Currency   string            `json:"currency"`
	Subject    string            `json:"subject"`
	Tags       map[string]string `json:"tags"`
	TimeExpire UnixMilli         `json:"time_expire"`
	Payment    *Payment          `json:"payment"` // the paid or current try
}

// Event reports a final payment or refund. Events can arrive twice, and out of order.
type Event struct {
	ID       string    `json:"id"`   // the same in every redelivery
	Type     string    `json:"type"` // such as "payment.paid" or "refund.success"
	Time     time.Time `json:"timestamp"`
	Sequence uint32    `json:"sequence"` // counts a payment's events from 1

	MchID         string      `json:"mch_id"`
	OutTradeNo    string      `json:"out_trade_no"`
	TransactionID string      `json:"transaction_id"`
	State         State       `json:"state"` // of the payment, also in a refund's event
	OutRefundNo   string      `json:"out_refund_no"`
	RefundState   RefundState `json:"refund_state"`
	Origin        string      `json:"origin"` // of an external refund

	Amount      int64  `json:"amount"` // of the payment or refund
	Currency    string `json:"currency"`
	Reason      string `json:"reason"`
	ChannelRef  string `json:"channel_ref"`
	Refunded    *int64 `json:"refunded"`     // including this event; nil if unknown
	PayerAmount *int64 `json:"payer_amount"` // nil if unknown
	Wallet      string `json:"wallet"`       // empty unless a wallet paid the payment

	LinkID      string            `json:"link_id"`
	CodeID      string            `json:"code_id"`
	Store       string            `json:"store"`
	Tags        map[string]string `json:"tags"`
	TagsMissing bool              `json:"tags_missing"` // Tags, Store and CodeID are unknown
}
