package quic

import (
	"bufio"
	"context"
	"errors"
	"io"
	"sync"
	"sync/atomic"
	"time"

	quicgo "github.com/quic-go/quic-go"

	"payswitch"
	"payswitch/internal/call"
)

const (
	streamCount  = 16
	streamWindow = 256 << 10
	// With room for all 64 streams, slow event handlers cannot block responses.
	connectionWindow = 64 * streamWindow
	// Every path carries this size, but not quic-go's default. MTU discovery raises it later.
	initialPacketSize = 1200

	dialTimeout  = 5 * time.Second
	idleTimeout  = 3 * time.Second
	keepAlive    = 250 * time.Millisecond
	silentTicks  = 4 // keep-alive periods without a packet
	abandonedMax = time.Minute
)

var errOverdue = errors.New("the site left a request unanswered")

// conn is one connection to a site.
type conn struct {
	hello
	quic    *quicgo.Conn
	control io.Reader
	streams []stream
	leaders []atomic.Pointer[leader] // by shard
	silent  atomic.Bool

	mu          sync.Mutex
	correlation uint64
	pending     map[uint64]*pending
	throttle    throttle
	closeAt     time.Time // set by GOAWAY
	cause       error     // why it was closed
}

type stream struct {
	quic  *quicgo.Stream
	ready chan struct{}
	queue []byte // guarded by conn.mu; holds only frames of pending requests
}

type pending struct {
	correlation uint64
	response    chan frame
	abandoned   time.Time // guarded by conn.mu
}

// dial opens a socket for each connection, so that a retry leaves a dead entry in a NAT.
func dial(ctx context.Context, s *site) (*conn, error) {
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	quic, err := quicgo.DialAddr(ctx, s.address, s.tls, &quicgo.Config{
		Versions:                       []quicgo.Version{quicgo.Version1},
		InitialPacketSize:              initialPacketSize,
		HandshakeIdleTimeout:           idleTimeout,
		MaxIdleTimeout:                 idleTimeout,
		KeepAlivePeriod:                keepAlive,
		MaxIncomingStreams:             -1,
		MaxIncomingUniStreams:          1,
		InitialStreamReceiveWindow:     streamWindow,
		MaxStreamReceiveWindow:         streamWindow,
		InitialConnectionReceiveWindow: connectionWindow,
		MaxConnectionReceiveWindow:     connectionWindow,
	})
	if err != nil {
		return nil, err
	}
	c := &conn{quic: quic, pending: map[uint64]*pending{}}
	defer context.AfterFunc(ctx, func() { c.close(ctx.Err()) })()
	if err := c.open(ctx); err != nil {
		return nil, c.close(err)
	}
	return c, nil
}

// open waits for HELLO, which is the first proof that the site accepts the certificate.
func (c *conn) open(ctx context.Context) (err error) {
	if c.control, err = c.quic.AcceptUniStream(ctx); err != nil {
		return err
	}
	first, err := readFrame(c.control)
	if err != nil {
		return err
	}
	if c.hello, err = decodeHello(first); err != nil {
		return err
	}
	c.leaders = make([]atomic.Pointer[leader], c.shards)
	for range streamCount {
		opened, err := c.quic.OpenStream()
		if err == nil {
			c.streams = append(c.streams, stream{quic: opened, ready: make(chan struct{}, 1)})
		} else if len(c.streams) == 0 { // a site may allow fewer streams
			return err
		}
	}
	return nil
}

// close ends the connection, and returns the first cause.
func (c *conn) close(cause error) error {
	c.mu.Lock()
	if c.cause == nil {
		c.cause = cause
	}
	c.mu.Unlock()
	c.quic.CloseWithError(0, "")
	return c.err()
}

func (c *conn) err() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.cause
}

// run serves the streams until the connection ends.
func (c *conn) run(ctx context.Context, notify func()) {
	var streams sync.WaitGroup
	for i := range c.streams {
		streams.Go(func() { c.close(c.read(&c.streams[i])) })
		streams.Go(func() { c.close(c.write(&c.streams[i])) })
	}
	c.close(c.watch(ctx, notify))
	streams.Wait()
	notify()
}

// watch detects a silent site well before the idle timeout. It counts ticks instead of time, so
// that a pause of this process does not look like silence.
func (c *conn) watch(ctx context.Context, notify func()) error {
	var received uint64
	for quiet := 0; ; quiet++ {
		select {
		case <-time.After(keepAlive):
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-c.quic.Context().Done():
			return context.Cause(c.quic.Context())
		}
		if now := c.quic.ConnectionStats().PacketsReceived; now != received {
			received, quiet = now, 0
		}
		if silent := quiet >= silentTicks; c.silent.Swap(silent) != silent {
			notify()
		}
		if err := c.expired(time.Now()); err != nil {
			return err
		}
	}
}

func (c *conn) expired(now time.Time) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.closeAt.IsZero() && (len(c.pending) == 0 || now.After(c.closeAt)) {
		return errGoAway
	}
	for _, p := range c.pending {
		if !p.abandoned.IsZero() && now.Sub(p.abandoned) > abandonedMax {
			return errOverdue // only a new connection frees its slot
		}
	}
	return nil
}

func (c *conn) isThrottled() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.throttle.blocks(len(c.pending))
}

func (t throttle) blocks(pending int) bool {
	return !t.until.IsZero() && pending >= t.inFlightMax && time.Now().Before(t.until)
}

// send queues a request's frame without blocking.
func (c *conn) send(r *call.Request, f frame) (*pending, *call.Failure) {
	s := &c.streams[fnv1a(r.OutTradeNo)%uint64(len(c.streams))]
	p := &pending{response: make(chan frame, 1)}
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case c.cause != nil:
		return nil, call.NotSent(c.cause)
	case !c.closeAt.IsZero():
		return nil, call.NotSent(errGoAway)
	case len(c.pending) >= c.inFlightMax:
		return nil, shed(r, payswitch.CodeTooManyInFlight)
	case !r.Doubt && c.throttle.blocks(len(c.pending)):
		return nil, shed(r, payswitch.CodeOverloaded)
	}
	c.correlation++
	f.correlation, p.correlation = c.correlation, c.correlation
	c.pending[p.correlation] = p
	s.queue = f.appendTo(s.queue)
	select {
	case s.ready <- struct{}{}:
	default:
	}
	return p, nil
}

// abandon returns false if the response has arrived after all. An abandoned request keeps its
// slot, because the site still counts it and its frame may still be queued.
func (c *conn) abandon(p *pending) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	p.abandoned = time.Now()
	return c.pending[p.correlation] != nil
}

// write sends all queued frames at once, because both sides pay per packet.
func (c *conn) write(s *stream) error {
	var batch []byte
	for {
		select {
		case <-s.ready:
		case <-s.quic.Context().Done():
			return context.Cause(s.quic.Context())
		}
		c.mu.Lock()
		batch, s.queue = s.queue, batch[:0]
		c.mu.Unlock()
		if _, err := s.quic.Write(batch); err != nil {
			return err
		}
	}
}

func (c *conn) read(s *stream) error {
	for in := bufio.NewReader(s.quic); ; {
		f, err := readFrame(in)
		if err != nil {
			return err
		}
		if f.kind&kindReply == 0 {
			continue
		}
		c.mu.Lock()
		p := c.pending[f.correlation]
		delete(c.pending, f.correlation)
		c.mu.Unlock()
		if p != nil {
			p.response <- f
		}
	}
}
