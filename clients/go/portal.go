package payswitch

import (
	"context"

	"payswitch/internal/call"
)

// PortalSessionRequest opens the merchant portal for a person whom you have authenticated.
// Every session may read.
type PortalSessionRequest struct {
	MchID string `json:"-"`
	User  string `json:"user"` // recorded as the author of changes; at most 254 ASCII characters

	// RefundLimits allows refunds: for each currency, the most that all refunds of one payment may
	// total, in minor units.
	RefundLimits map[string]int64 `json:"refund_limits,omitempty"`
	// Store confines the session to one store. Nil means all stores. The server rejects an empty
	// name, so that a clerk whose store is missing from your records does not see them all.
	Store     *string `json:"store,omitempty"`
	Codes     bool    `json:"codes,omitempty"`      // allows managing collection codes
	ReturnURL string  `json:"return_url,omitempty"` // where the user gets a new session
}

// PortalSession is the way into a session.
type PortalSession struct {
	URL     string    `json:"url"`        // a secret: redirect the browser at once, and do not log it
	Expires UnixMilli `json:"expires_ms"` // of the URL, not of the session
	User    string    `json:"user"`       // as recorded: a name of more than 25 characters is shortened
}

// CreatePortalSession issues a session. It needs HTTP, with a token or client certificate.
// The server stores nothing, so the call fails like a query, and is safe to repeat after any error.
func (c *Client) CreatePortalSession(ctx context.Context, r PortalSessionRequest) (*PortalSession, error) {
	return c.do[PortalSession](ctx, &call.Request{Op: call.CreatePortalSession, MchID: r.MchID, Body: r})
}
