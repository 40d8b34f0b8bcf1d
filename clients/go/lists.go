package payswitch

import (
	"context"
	"net/url"

	"payswitch/internal/call"
)

// List returns one page of a merchant's payments, refunds and shares, newest first. The filters are
// the parameters of the reports API, such as "from", "state", "tag.store", "limit" and "after".
// Lists need HTTP, with a token or client certificate.
func (c *Client) List(ctx context.Context, mchID string, filters url.Values) (*Page, error) {
	return c.do[Page](ctx, &call.Request{Op: call.List, MchID: mchID, Filters: filters.Encode()})
}

// ListRefunds returns all refunds of a payment in one page, oldest first, including open ones.
func (c *Client) ListRefunds(ctx context.Context, mchID, outTradeNo string) (*Page, error) {
	return c.do[Page](ctx, order(call.ListRefunds, mchID, outTradeNo))
}

// Page is part of a list. Lists can lag, so a missing record is no reason to charge again.
type Page struct {
	Lines       []Line    `json:"lines"`        // can be empty before the list ends
	Next        string    `json:"next"`         // the next page's filter "after"; empty at the end
	AsOf        UnixMilli `json:"as_of"`        // no earlier record will appear later
	TagsMissing bool      `json:"tags_missing"` // the search met records whose tags are unknown
	// DeletedBefore is set if the range includes deleted days. Earlier records may be missing.
	DeletedBefore UnixMilli `json:"deleted_before"`
}

// Line is a record of the books. TransactionID and Ordinal identify it.
type Line struct {
	Kind          string            `json:"kind"` // such as "payment", "refund" or "share"
	TransactionID string            `json:"transaction_id"`
	Ordinal       int               `json:"ordinal"` // 0 for the payment
	CreatedAt     UnixMilli         `json:"created_at"`
	FinishedAt    UnixMilli         `json:"at"`
	MchID         string            `json:"mch_id"`
	OutTradeNo    string            `json:"out_trade_no"`
	OutRefundNo   string            `json:"out_refund_no"` // or a share's ID
	State         string            `json:"state"`         // a State or RefundState
	Reason        string            `json:"reason"`
	Method        Method            `json:"method"`
	Currency      string            `json:"currency"`
	Amount        int64             `json:"amount"` // as requested
	Moved         int64             `json:"moved"`  // by the provider
	Net           int64             `json:"net"`    // the effect on revenue; negative for a refund
	Channel       int               `json:"channel"`
	ChannelRef    string            `json:"channel_ref"`
	Tags          map[string]string `json:"tags"` // nil if unknown
}
