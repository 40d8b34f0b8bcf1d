// Package call holds what the client shares with its transports: a request, its validation and
// its canonical form.
package call

import (
	"net/netip"
	"time"
)

// Op is an operation, named as in the canonical form.
type Op string

// The operations.
const (
	Pay         Op = "pay"
	Authorise   Op = "authorise"
	Capture     Op = "capture"
	Query       Op = "query"
	Close       Op = "close"
	Reverse     Op = "reverse"
	Refund      Op = "refund"
	QueryRefund Op = "query_refund"
	Share       Op = "share"
	QueryShare  Op = "query_share"
	CreateLink  Op = "link"
	QueryLink   Op = "query_link"
	CloseLink   Op = "close_link"
	List        Op = "list"
	ListRefunds Op = "list_refunds"

	QueryAgreement  Op = "query_agreement"
	CancelAgreement Op = "cancel_agreement"
	AgreementNotice Op = "agreement_notice"
	OfferSigning    Op = "offer_signing"
	QuerySigning    Op = "query_signing"
	CancelSigning   Op = "cancel_signing"
	SigningNotice   Op = "signing_notice"

	CreatePortalSession Op = "portal_session"
)

// IsQuery reports whether the operation changes nothing.
func (op Op) IsQuery() bool {
	return op == Query || op == QueryRefund || op == QueryShare || op == QueryLink || op == QueryAgreement ||
		op == OfferSigning || op == QuerySigning || op == CreatePortalSession || op.IsList()
}

// IsPayment reports whether the operation creates a payment.
func (op Op) IsPayment() bool { return op == Pay || op == Authorise }

// IsRefund reports whether the operation concerns a refund.
func (op Op) IsRefund() bool { return op == Refund || op == QueryRefund }

// IsShare reports whether the operation concerns a share.
func (op Op) IsShare() bool { return op == Share || op == QueryShare }

// IsLink reports whether the operation concerns a payment link.
func (op Op) IsLink() bool { return op == CreateLink || op == QueryLink || op == CloseLink }

// IsList reports whether the operation reads the books.
func (op Op) IsList() bool { return op == List || op == ListRefunds }

// IsAgreement reports whether the operation concerns a payment's agreement.
func (op Op) IsAgreement() bool {
	return op == QueryAgreement || op == CancelAgreement || op == AgreementNotice
}

// IsSigning reports whether the operation concerns an agreement without a payment, whose ID is in
// OutTradeNo.
func (op Op) IsSigning() bool {
	return op == OfferSigning || op == QuerySigning || op == CancelSigning || op == SigningNotice
}

// NeedsHTTP reports whether the operation has neither a frame nor a signature.
func (op Op) NeedsHTTP() bool {
	return op.IsLink() || op.IsList() || op.IsAgreement() || op.IsSigning() || op == CreatePortalSession
}

// Methods and Scenes are indexed by their wire numbers.
var (
	Methods = []string{1: "WALLET", "CARD", "BANK", "MICROPAY", "QR_CODE"}
	Scenes  = []string{1: "POS", "WEB", "APP", "UNATTENDED", "RECURRING"}
)

// Request is one call, across all its attempts. Fields that its operation lacks are zero.
// Those with a JSON name form the HTTP body.
type Request struct {
	Op            Op     `json:"-"`
	MchID         string `json:"-"`
	OutTradeNo    string `json:"-"`
	TransactionID uint64 `json:"-"`
	OutRefundNo   string `json:"-"`
	OutShareNo    string `json:"-"`
	Refresh       bool   `json:"-"`
	Filters       string `json:"-"` // the query string
	Body          any    `json:"-"` // replaces the fields below as the HTTP body

	Amount      int64             `json:"amount,omitempty"`
	Currency    string            `json:"currency,omitempty"`
	Method      string            `json:"method,omitempty"`
	Scene       string            `json:"scene,omitempty"`
	TimeExpire  int64             `json:"time_expire,omitempty"`
	PayerToken  string            `json:"payer_token,omitempty"`
	ClientIP    netip.Addr        `json:"client_ip,omitzero"`
	DeviceID    string            `json:"device_id,omitempty"`
	Notify      string            `json:"notify,omitempty"`
	Subject     string            `json:"subject,omitempty"`
	Tags        map[string]string `json:"tags,omitempty"`
	Capture     string            `json:"capture,omitempty"`
	Reason      string            `json:"reason,omitempty"`
	Description string            `json:"description,omitempty"`
	Receiver    string            `json:"receiver,omitempty"`
	Finish      bool              `json:"finish,omitempty"`
	ReturnURL   string            `json:"return_url,omitempty"`

	Signatures [2]Signature  `json:"-"`
	Wait       time.Duration `json:"-"` // how long the server may wait for an outcome
	Watch      Watch         `json:"-"`

	Header    map[string][]string `json:"-"` // the application's HTTP headers
	RequestID string              `json:"-"`

	Doubt  bool  `json:"-"` // an earlier attempt may have taken effect
	Server int   `json:"-"` // the HTTP server of the previous attempt, from 1
	Tried  []int `json:"-"` // the sites of the latest attempts
	Hint   int   `json:"-"` // the leader that the previous response named
}

// Watch says what a query waits for.
type Watch int

// The kinds of query.
const (
	NoWatch Watch = iota
	WatchOutcome
	WatchOffer
)

// Signature is a signature block. KeyID 0 means unsigned.
type Signature struct {
	KeyID     uint32
	Timestamp uint64
	Nonce     uint64
	Bytes     []byte
}

// Again is the HTTP API's retry advice. Any other value ends the call.
type Again string

// The values that allow a retry.
const (
	Same       Again = "same"
	SignedAnew Again = "signed anew"
)

// Failure describes an attempt without a result.
type Failure struct {
	Err   error // a *payswitch.RejectedError if the attempt was rejected
	Doubt bool  // the attempt may have taken effect
	Shed  bool  // the client is at its limit, and sent nothing
	Again Again
	After time.Duration
}

// Unanswered is the failure of an attempt that got no usable response.
func Unanswered(err error) *Failure { return &Failure{Err: err, Doubt: true, Again: Same} }

// NotSent is the failure of an attempt of which no byte left.
func NotSent(err error) *Failure { return &Failure{Err: err, Again: Same} }
