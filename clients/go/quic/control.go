package quic

import (
	"errors"
	"time"
)

// inFlightCap bounds the client's memory, whatever a site offers.
const inFlightCap = 1 << 16

var errGoAway = errors.New("the site sent GOAWAY")

type hello struct {
	inFlightMax, shards, site int
	cluster                   uint64
	forcedOut                 uint32
}

type leader struct {
	site int
	term uint64
}

type throttle struct {
	inFlightMax int
	until       time.Time
}

func decodeHello(f frame) (hello, error) {
	r := reader{rest: f.body}
	h := hello{inFlightMax: int(min(r.u32(), inFlightCap)), shards: int(r.u16()), site: int(r.u8())}
	r.take(1 + 8) // sites and time
	h.cluster, h.forcedOut = r.u64(), r.part(partForcedOut).u32()
	if f.kind != kindHello || r.short || h.shards == 0 {
		return h, errMalformed
	}
	return h, nil
}

// readControl returns when the connection takes no more requests. After GOAWAY it stays open for
// the pending responses.
func (c *conn) readControl(onLeaders func(forcedOut uint32)) error {
	for {
		f, err := readFrame(c.control)
		if err == nil {
			err = c.applyControl(f)
		}
		switch {
		case err == errGoAway:
			return err
		case err != nil:
			return c.close(err)
		case f.kind == kindLeader:
			onLeaders(c.forcedOut)
		}
	}
}

func (c *conn) applyControl(f frame) error {
	r := reader{rest: f.body}
	c.mu.Lock()
	defer c.mu.Unlock()
	switch f.kind {
	case kindGoAway:
		r.u32() // every close code calls for a new connection
		c.closeAt = time.Now().Add(min(r.duration(), abandonedMax))
		return errGoAway
	case kindThrottle:
		c.throttle = throttle{int(min(r.u32(), inFlightCap)), time.Now().Add(r.duration())}
	case kindLeader:
		for range r.u16() {
			shard, announced := int(r.u16()), leader{int(r.u8()), r.u64()}
			if r.short || shard >= len(c.leaders) {
				return errMalformed
			}
			if known := c.leaders[shard].Load(); known == nil || announced.term > known.term {
				c.leaders[shard].Store(&announced)
			}
		}
		c.forcedOut = r.part(partForcedOut).u32()
	}
	if r.short {
		return errMalformed
	}
	return nil
}
