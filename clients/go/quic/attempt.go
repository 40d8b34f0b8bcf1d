package quic

import (
	"context"
	"errors"
	"net/netip"
	"slices"

	"payswitch"
	"payswitch/internal/call"
)

var errStranded = errors.New("the site is silent or no longer leads")

// Attempt implements [payswitch.Transport].
func (c *cluster) Attempt(ctx context.Context, r *call.Request, result any) *call.Failure {
	if r.Op.NeedsHTTP() {
		const detail = "links, lists and agreements need the HTTP API"
		return &call.Failure{Err: &payswitch.RejectedError{Code: payswitch.CodeNotPossible, Detail: detail}}
	}
	var to route
	if err := c.await(ctx, func() bool { to = c.route(r); return to.conn != nil }); err != nil {
		if failures := c.failures(); len(failures) > 0 {
			err = errors.Join(failures...)
		}
		return call.NotSent(err)
	}
	// Another site would only forward the request to the overloaded leader.
	if !r.Doubt && to.leader != nil && to.leader != to.conn && !to.leader.silent.Load() && to.leader.isThrottled() {
		return shed(r, payswitch.CodeOverloaded)
	}
	// Each round tries every site once, so that two faulty ones cannot hide a third.
	if slices.Contains(r.Tried, to.conn.site) {
		r.Tried = r.Tried[:0]
	}
	r.Tried, r.Hint = append(r.Tried, to.conn.site), 0
	caller, _ := ctx.Value(callerKey{}).(netip.Addr)
	pending, failure := to.conn.send(r, encodeRequest(r, caller))
	if failure != nil {
		return failure
	}
	response, err := c.receive(ctx, r, to, pending)
	if err != nil {
		if to.conn.abandon(pending) {
			return call.Unanswered(err)
		}
		response = <-pending.response
	}
	if failure = decodeResponse(response, r, result); failure != nil {
		planRetry(r, failure, to.conn.site)
	}
	return failure
}

func planRetry(r *call.Request, failure *call.Failure, site int) {
	rejected, ok := failure.Err.(*payswitch.RejectedError)
	switch {
	case failure.Again == call.SignedAnew:
		// A follower would respond with NOT_LEADER, which hides a wrong key as an unknown outcome.
		r.Tried, r.Hint = nil, site
	case ok && rejected.Code == payswitch.CodeNotLeader && r.Hint != 0:
		failure.After = 0 // the pause concerns this site, not the leader
	}
}

// shed rejects a new call at once, because queueing it would hide the overload from its caller.
// Calls in doubt and waits keep trying.
func shed(r *call.Request, code payswitch.Code) *call.Failure {
	rejected := &payswitch.RejectedError{Code: code, Detail: "the connection is at the site's limit"}
	failure := &call.Failure{Err: rejected, Shed: true}
	if r.Doubt || r.Watch != call.NoWatch {
		failure.Again = call.Same
	}
	return failure
}

func (c *cluster) receive(ctx context.Context, r *call.Request, sent route, p *pending) (frame, error) {
	for changed := sent.changed; ; {
		select {
		case response := <-p.response:
			return response, nil
		case <-ctx.Done():
			return frame{}, ctx.Err()
		case <-changed:
		}
		now := c.route(r)
		if err := sent.conn.err(); err != nil {
			return frame{}, err
		}
		if sent.isStranded(now) {
			return frame{}, errStranded
		}
		changed = now.changed
	}
}

// route is where a request should go. Both connections can be nil.
type route struct {
	conn, leader *conn
	changed      <-chan struct{} // closed once the route may be out of date
}

// isStranded reports whether a pending request should move. A site that never led forwards it to
// a new leader, but a former leader may have crashed.
func (sent route) isStranded(now route) bool {
	if now.conn == nil || now.conn == sent.conn || now.conn.silent.Load() {
		return false
	}
	deposed := sent.conn == sent.leader && now.leader != nil && now.leader.site != sent.conn.site
	return deposed || sent.conn.silent.Load()
}

func (c *cluster) route(r *call.Request) route {
	to := route{changed: c.changed()}
	leader, best := c.leaderOf(r.MchID), -1
	start := int(fnv1a(r.OutTradeNo) % uint64(len(c.sites)))
	for i := range c.sites {
		s := c.sites[(start+i)%len(c.sites)]
		conn := s.conn.Load()
		if conn == nil || s.ctx.Err() != nil {
			continue
		}
		leads := conn.site == leader
		if leads {
			to.leader = conn
		}
		untried := !slices.Contains(r.Tried, conn.site)
		if rank := rank(!conn.silent.Load(), untried, conn.site == r.Hint, leads); rank > best {
			to.conn, best = conn, rank
		}
	}
	return to
}

// rank orders connections by their merits, of which the first counts most.
func rank(merits ...bool) (rank int) {
	for _, merit := range merits {
		rank <<= 1
		if merit {
			rank++
		}
	}
	return rank
}

// leaderOf returns the site with the highest announced term, or 0. Only current connections count,
// so terms from before a restore are forgotten.
func (c *cluster) leaderOf(mchID string) int {
	var best leader
	hash := fnv1a(mchID)
	for _, s := range c.sites {
		if conn := s.conn.Load(); conn != nil {
			if l := conn.leaders[hash%uint64(len(conn.leaders))].Load(); l != nil && l.term > best.term {
				best = *l
			}
		}
	}
	return best.site
}
