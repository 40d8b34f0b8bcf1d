package quic

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"payswitch"
)

const (
	redialMin = 50 * time.Millisecond
	redialMax = 2 * time.Second
)

// cluster keeps a connection to every site.
type cluster struct {
	sites   []*site
	log     *slog.Logger
	id      atomic.Pointer[uint64] // from the first HELLO
	change  atomic.Pointer[chan struct{}]
	ctx     context.Context // ends at Close
	cancel  context.CancelCauseFunc
	running sync.WaitGroup
	removed removals
}

type site struct {
	id      int
	address string
	tls     *tls.Config
	ctx     context.Context // ends at Close, or when a forced quorum excludes the site
	leave   context.CancelCauseFunc
	conn    atomic.Pointer[conn]  // nil unless it takes new requests
	failure atomic.Pointer[error] // why the last connection failed or ended
}

func newCluster(config Config) *cluster {
	c := &cluster{log: config.Logger}
	c.ctx, c.cancel = context.WithCancelCause(context.Background())
	c.change.Store(new(make(chan struct{})))
	for _, id := range slices.Sorted(maps.Keys(config.Sites)) {
		s := &site{id: id, address: config.Sites[id], tls: config.TLS.Clone()}
		s.tls.ServerName = fmt.Sprintf("site-%d.site.payswitch", id)
		s.tls.NextProtos = []string{"payswitch/1"}
		s.ctx, s.leave = context.WithCancelCause(c.ctx)
		c.sites = append(c.sites, s)
	}
	for _, s := range c.sites {
		c.running.Go(func() { c.maintain(s) })
	}
	return c
}

func (c *cluster) Close() error {
	c.cancel(payswitch.ErrClosed)
	c.running.Wait()
	return nil
}

// changed is closed at the next change of a connection or leader. Call it before reading those.
func (c *cluster) changed() <-chan struct{} { return *c.change.Load() }

func (c *cluster) notify() { close(*c.change.Swap(new(make(chan struct{})))) }

// await blocks until ready holds.
func (c *cluster) await(ctx context.Context, ready func() bool) error {
	for {
		changed := c.changed()
		if ready() {
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return ctx.Err()
		case <-c.ctx.Done():
			return payswitch.ErrClosed
		}
	}
}

func (c *cluster) awaitFirst(ctx context.Context) error {
	connected := false
	err := c.await(ctx, func() bool {
		connected = slices.ContainsFunc(c.sites, func(s *site) bool { return s.conn.Load() != nil })
		return connected || len(c.failures()) == len(c.sites)
	})
	if connected {
		return nil
	}
	return errors.Join(append(c.failures(), err)...)
}

func (c *cluster) failures() (failures []error) {
	for _, s := range c.sites {
		if err := s.failure.Load(); err != nil {
			failures = append(failures, fmt.Errorf("site %d: %w", s.id, *err))
		}
	}
	return failures
}

func (c *cluster) maintain(s *site) {
	for backoff := redialMin; s.ctx.Err() == nil; backoff = min(2*backoff, redialMax) {
		started := time.Now()
		err := c.connect(s)
		err = cmp.Or(context.Cause(s.ctx), err)
		previous := s.failure.Swap(&err)
		c.notify()
		repeated := previous != nil && (*previous).Error() == err.Error()
		if !repeated && err != errGoAway && c.ctx.Err() == nil {
			c.log.Warn("payswitch: no connection", "site", s.id, "address", s.address, "error", err)
		}
		if time.Since(started) > redialMax {
			backoff = redialMin
		}
		sleep(s.ctx, backoff/2+rand.N(backoff/2))
	}
}

// connect offers one connection for as long as it takes new requests, and returns why that ended.
func (c *cluster) connect(s *site) error {
	conn, err := dial(s.ctx, s)
	if err != nil {
		return err
	}
	// Another cluster does not know this one's order IDs, and would charge a retry again.
	c.id.CompareAndSwap(nil, new(conn.cluster))
	if id := *c.id.Load(); conn.cluster != id {
		return conn.close(fmt.Errorf("belongs to cluster %016x, not %016x", conn.cluster, id))
	}
	c.removed.learn(c.sites, s, conn.forcedOut)
	c.running.Go(func() { conn.run(s.ctx, c.notify) })
	s.failure.Store(nil)
	s.conn.Store(conn)
	defer s.conn.Store(nil)
	c.notify()
	return conn.readControl(func(forcedOut uint32) {
		c.removed.learn(c.sites, s, forcedOut)
		c.notify()
	})
}

func sleep(ctx context.Context, duration time.Duration) {
	select {
	case <-time.After(duration):
	case <-ctx.Done():
	}
}
