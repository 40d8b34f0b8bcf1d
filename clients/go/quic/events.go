package quic

import (
	"bufio"
	"context"
	"io"
	"math"
	"sync"
	"time"

	"payswitch"
)

const (
	resubscribePause = time.Second
	// Requests count their correlation IDs from 1, and never reach this one.
	subscriptionID = math.MaxUint64
)

// Handler stores an event durably. Returning nil acknowledges it. After an error, the site
// delivers it again later.
type Handler func(context.Context, *payswitch.Event) error

// Subscribe receives the events of all the gateway's merchants from every site, and resubscribes
// after failures. It returns when the context ends or the client is closed, once its handlers have
// returned.
//
// Each site's events are handled one at a time, and different sites' concurrently. Subscriptions
// share the events, so start up to 48 for more concurrency.
func (c *Client) Subscribe(ctx context.Context, handle Handler) error {
	active, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(c.cluster.ctx, cancel)()
	var sites sync.WaitGroup
	for _, s := range c.cluster.sites {
		sites.Go(func() { c.cluster.follow(active, s, handle) })
	}
	sites.Wait()
	if err := ctx.Err(); err != nil {
		return err
	}
	return payswitch.ErrClosed
}

func (c *cluster) follow(ctx context.Context, s *site, handle Handler) {
	var conn *conn
	connected := func() bool { conn = s.conn.Load(); return conn != nil }
	for ctx.Err() == nil && c.await(ctx, connected) == nil {
		err := c.subscribe(ctx, conn, handle)
		sleep(ctx, resubscribePause)
		if ctx.Err() == nil && conn.err() == nil {
			c.log.Warn("payswitch: subscription ended", "site", s.id, "error", err)
		}
	}
}

func (c *cluster) subscribe(ctx context.Context, conn *conn, handle Handler) error {
	stream, err := conn.quic.OpenStream()
	if err != nil {
		return err
	}
	defer stream.CancelRead(0)
	defer stream.Close()
	defer context.AfterFunc(ctx, func() { stream.SetReadDeadline(time.Now()) })()
	send := func(kind byte, body []byte) error {
		stream.SetWriteDeadline(time.Now().Add(dialTimeout))
		_, err := stream.Write(frame{kind, subscriptionID, body}.appendTo(nil))
		return err
	}
	if err := send(kindSubscribe, nil); err != nil {
		return err
	}
	for in := bufio.NewReader(stream); ctx.Err() == nil; {
		body, err := nextEvent(in)
		if err != nil {
			return err
		}
		event, err := decodeEvent(body)
		if err == nil {
			err = handle(ctx, event)
		}
		if err != nil {
			c.log.Warn("payswitch: event not acknowledged", "site", conn.site, "error", err)
		} else if err := send(kindAck, body[:8]); err != nil { // the body starts with event_id
			return err
		}
	}
	return ctx.Err()
}

func nextEvent(in io.Reader) ([]byte, error) {
	for {
		f, err := readFrame(in)
		if err != nil {
			return nil, err
		}
		switch f.kind {
		case kindEvent:
			return f.body, nil
		case kindError:
			return nil, decodeError(f.body).Err
		case kindSubscribe | kindReply:
			if code := (&reader{rest: f.body}).u16(); code != 0 {
				return nil, rejection(code, payswitch.Problem{}).Err
			}
		}
	}
}
