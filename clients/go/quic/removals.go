package quic

import (
	"errors"
	"sync"
)

var (
	errForcedOut   = errors.New("a forced quorum has removed the site")
	errOtherQuorum = errors.New("the site reports another forced quorum, so two clusters take payments")
)

// removals remembers the sites that forced quorums have removed. They may run as a second cluster
// with the same ID, which lacks the newer payments and would charge a retry again.
type removals struct {
	mu    sync.Mutex
	sites uint32 // bit 0 is site 1
}

// learn leaves the sites that a report names. Within one cluster the set only grows, so a report
// that neither lags behind it nor extends it comes from another cluster. The first one seen wins.
func (r *removals) learn(sites []*site, from *site, reported uint32) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if reported&^r.sites == 0 || from.ctx.Err() != nil {
		return
	}
	if r.sites&^reported != 0 {
		from.leave(errOtherQuorum)
		return
	}
	r.sites = reported
	for _, s := range sites {
		if uint64(reported)<<1>>uint(s.id)&1 != 0 {
			s.leave(errForcedOut)
		}
	}
}
