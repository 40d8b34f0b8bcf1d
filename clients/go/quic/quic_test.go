package quic

import (
	"context"
	"errors"
	"net/netip"
	"testing"
	"time"

	"payswitch"
)

var paid, expired, draining, noLeader = reply(0, 3), reply(300, 0), reply(505, 0), reply(601, 0)

func TestThreeResults(t *testing.T) {
	w := start(t, 1)
	for _, c := range []struct {
		responses []writer
		want      string
	}{
		{[]writer{noLeader, paid}, "PAID"},
		{[]writer{draining, expired}, "EXPIRED"},
		{[]writer{noLeader, draining, expired}, "unknown"},
		{[]writer{paid[:20], expired}, "unknown"},
		{[]writer{reply(0, 0), expired}, "unknown"},
		{[]writer{reply(599, 0)}, "unknown"},
		{[]writer{reply(0, 77)}, "UNKNOWN_77"},
	} {
		outcome := w.pay(t.Context())
		for _, response := range c.responses {
			w.requestAt(1).respond(response)
		}
		expect(t, next(w, outcome), c.want)
	}
}

func TestRejectionAfterABrokenConnection(t *testing.T) {
	w := start(t, 1)
	for _, fault := range []func(received){
		func(received) { w.sites[1].conn.Load().CloseWithError(10, "") },
		func(r received) { r.stream.CancelWrite(0) },
		func(r received) { r.respond(make(writer, bodyMax+1)) },
	} {
		outcome := w.pay(t.Context())
		fault(w.requestAt(1))
		w.requestAt(1).respond(expired)
		expect(t, next(w, outcome), "unknown")
	}
}

func TestReconnectionUsesANewPort(t *testing.T) {
	w := start(t, 1)
	outcome := w.pay(t.Context())
	w.requestAt(1)
	first := w.sites[1].conn.Load()
	first.CloseWithError(10, "")
	w.requestAt(1).respond(paid)
	expect(t, next(w, outcome), "PAID")
	if from := first.RemoteAddr().String(); from == w.sites[1].conn.Load().RemoteAddr().String() {
		t.Errorf("both connections came from %s", from)
	}
}

func TestPendingRequestFollowsTheHighestTerm(t *testing.T) {
	w := start(t, 1, 1, 1)
	w.sites[2].tell(0x7f, writer("an unknown frame"))
	w.lead(2, 5)
	w.lead(3, 4)
	outcome := w.pay(t.Context())
	first := w.requestAt(2)
	w.lead(1, 6)
	second := w.requestAt(1)
	expect(t, second.body, first.body)
	second.respond(expired)
	expect(t, next(w, outcome), "unknown")
}

func TestHintsAreFollowedWithoutCycling(t *testing.T) {
	w := start(t, 1, 1, 1)
	w.lead(1, 1)
	for hinted, third := range map[int]int{2: 3, 3: 2} {
		outcome := w.pay(t.Context())
		w.requestAt(1).respond(hinting(600, 0, hinted))
		w.requestAt(hinted).respond(hinting(600, 0, 1))
		w.requestAt(third).respond(paid)
		expect(t, next(w, outcome), "PAID")
	}
}

func TestHintOverridesRetryAfter(t *testing.T) {
	w := start(t, 1, 1)
	w.lead(1, 1)
	outcome, notLeader := w.pay(t.Context()), hinting(600, 0, 2)
	le.PutUint32(notLeader[4:], 7_200_000)
	w.requestAt(1).respond(notLeader)
	w.requestAt(2).respond(paid)
	expect(t, next(w, outcome), "PAID")
}

func TestNewSignatureGoesToTheSameSite(t *testing.T) {
	w := start(t, 1, 1)
	w.lead(1, 1)
	outcome := w.pay(t.Context())
	for range 2 {
		w.requestAt(1).respond(reply(202, 0))
	}
	expect(t, next(w, outcome), "BAD_SIGNATURE")
}

func TestSilentSiteIsLeft(t *testing.T) {
	w := start(t, 1, 1)
	w.lead(1, 1)
	leader, outcome := w.conn(1), w.pay(t.Context())
	w.requestAt(1)
	w.sites[1].muted.Store(true)
	w.requestAt(2).respond(paid)
	expect(t, next(w, outcome), "PAID")
	expect(t, leader.silent.Load(), true)
}

func TestGoAwayCollectsPendingResponses(t *testing.T) {
	w := start(t, 1)
	old, first := w.conn(1), w.pay(t.Context())
	pending := w.requestAt(1)
	w.sites[1].tell(kindGoAway, writer{}.u32(1).u32(60_000))
	w.await(func() bool { return w.conn(1) != old })
	second := w.pay(t.Context())
	fresh := w.requestAt(1)
	expect(t, fresh.stream == pending.stream, false)
	fresh.respond(paid)
	pending.respond(expired)
	expect(t, next(w, first)+" "+next(w, second), "EXPIRED PAID")
	w.await(func() bool { return old.err() == errGoAway })
}

func TestThrottleRejectsOnlyNewCalls(t *testing.T) {
	w := start(t, 1, 1)
	w.lead(1, 1)
	outcome := w.pay(t.Context())
	pending := w.requestAt(1)
	w.sites[1].tell(kindThrottle, writer{}.u32(0).u32(3_600_000))
	w.lead(1, 2)
	expect(t, next(w, w.pay(t.Context())), "OVERLOADED")
	pending.respond(noLeader)
	w.requestAt(2).respond(noLeader)
	w.requestAt(1).respond(paid)
	expect(t, next(w, outcome), "PAID")

	w.sites[1].tell(kindThrottle, writer{}.u32(0).u32(0))
	w.lead(1, 3)
	w.pay(t.Context())
	w.requestAt(1)
}

func TestAbandonedRequestsKeepTheirSlots(t *testing.T) {
	w := start(t, 1)
	for range testInFlight {
		ctx, cancel := context.WithCancel(t.Context())
		outcome := w.pay(ctx)
		w.requestAt(1)
		cancel()
		expect(t, next(w, outcome), "unknown")
	}
	expect(t, next(w, w.pay(t.Context())), "TOO_MANY_IN_FLIGHT")
	expect(t, w.conn(1).expired(time.Now().Add(2*abandonedMax)), errOverdue)
}

func TestOnlyOneClusterIsUsed(t *testing.T) {
	w := start(t, 1, 2)
	expect(t, len(w.client.cluster.failures()), 1)
}

func TestSitesThatAreForcedOutAreLeftForGood(t *testing.T) {
	for name, report := range map[string]func(*fakeSite){
		"LEADER": func(s *fakeSite) { s.tell(kindLeader, writer{}.u16(0).part(35, 4).u32(0b01)) },
		"HELLO":  func(s *fakeSite) { s.removed.Store(0b01); s.conn.Load().CloseWithError(0, "") },
	} {
		t.Run(name, func(t *testing.T) {
			w := start(t, 1, 1)
			w.lead(1, 9)
			outcome := w.pay(t.Context())
			w.requestAt(1)
			report(w.sites[2])
			for range 5 {
				w.requestAt(2).respond(noLeader)
			}
			w.requestAt(2).respond(paid)
			expect(t, next(w, outcome), "PAID")
		})
	}
}

func TestOfTwoForcedQuorumsTheFirstStaysInUse(t *testing.T) {
	w := start(t, 1, 1, 1)
	w.sites[2].tell(kindLeader, writer{}.u16(0).part(35, 4).u32(0b001))
	w.lead(2, 1)
	w.sites[3].tell(kindLeader, writer{}.u16(0).part(35, 4).u32(0b010))
	w.await(func() bool { return w.conn(1) == nil && w.conn(3) == nil })
	outcome := w.pay(t.Context())
	w.requestAt(2).respond(paid)
	expect(t, next(w, outcome), "PAID")
}

func TestCloseEndsCalls(t *testing.T) {
	w := start(t, 1)
	outcome := w.pay(t.Context())
	w.requestAt(1)
	w.client.Close()
	expect(t, next(w, outcome), "unknown")
	expect(t, next(w, w.pay(t.Context())), "NO_SITE")
}

func TestRequestParts(t *testing.T) {
	w := start(t, 1)
	go w.client.Wait(WithCaller(t.Context(), netip.MustParseAddr("10.1.2.3")), "m", "o")
	body := w.requestAt(1).body
	expect(t, body[len(body)-22:], "[4 16 0 0 0 0 0 0 0 0 0 0 0 255 255 10 1 2 3 7 0 0]")
}

func TestSubscription(t *testing.T) {
	w := start(t, 1)
	ended := make(chan error, 1)
	go func() {
		ended <- w.client.Subscribe(t.Context(), func(_ context.Context, event *payswitch.Event) error {
			if event.ID == "76" {
				return errors.New("not stored")
			}
			return nil
		})
	}()
	w.requestAt(1).send(kindError, writer{}.u16(500).u32(0).text(""))
	subscription := w.requestAt(1)
	expect(t, subscription.frame, frame{0x20, subscriptionID, nil})
	subscription.respond(writer{0, 0})
	subscription.send(kindEvent, paidEvent(76))
	subscription.send(kindEvent, paidEvent(77))
	expect(t, w.requestAt(1).frame, frame{0x22, subscriptionID, writer{}.u64(77)})
	w.client.Close()
	expect(t, next(w, ended), payswitch.ErrClosed)
}
