package payswitch

import (
	"sync"
	"time"
)

// silence is how long cancelled attempts have waited since a server's last response. It adds up,
// because callers that always cancel early would otherwise never leave a server that hangs.
type silence struct {
	mu    sync.Mutex
	total time.Duration
	until time.Time // concurrent attempts count only once
}

func (s *silence) reset(now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.total, s.until = 0, now
}

func (s *silence) add(started, now time.Time) time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.total += min(now.Sub(started), now.Sub(s.until))
	s.until = now
	return s.total
}
