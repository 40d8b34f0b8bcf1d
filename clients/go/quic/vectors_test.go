package quic

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"net/netip"
	"os"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"payswitch"
	"payswitch/internal/call"
	"payswitch/internal/vectors"
)

const root = "../../.."

func expect(t *testing.T, got, want any) {
	t.Helper()
	if fmt.Sprint(got) != fmt.Sprint(want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestVectors(t *testing.T) {
	for _, v := range vectors.Load(t, root) {
		t.Run(v["vector"], func(t *testing.T) {
			f, err := readFrame(bytes.NewReader(v.Bytes("frame")))
			expect(t, err, nil)
			expect(t, f.correlation, v["correlation"])
			expect(t, f.appendTo(nil), v.Bytes("frame"))
			switch kind := f.kind &^ kindReply; {
			case kind&0xf0 == 0x40, kind == 0x03, kind == 0x1a: // channels, PING and LINK are not used
			case kind == kindSubscribe, kind == kindAck: // TestSubscription has their bodies
			case v["canonical"] != "":
				encoded := encodeRequest(v.Request(), netip.Addr{})
				encoded.correlation = f.correlation
				expect(t, encoded, f)
				if shard, ok := v["shard_of_12"]; ok {
					expect(t, fnv1a(v["mch_id"])%12, shard)
				}
			case kind == kindEvent:
				event, _ := decodeEvent(f.body)
				expect(t, event.ID, v["event_id"])
				expect(t, event.Time.UnixMilli(), v["at"])
				checkFields(t, v, event)
			case f.kind&kindReply != 0:
				checkResponse(t, v, f)
			default:
				checkControl(t, v, f)
			}
		})
	}
}

func decode(f frame) (any, *call.Failure) {
	r := &call.Request{OutTradeNo: "2025|order*000-1"}
	for op, kind := range kinds {
		if kind|kindReply == f.kind {
			r.Op = op
		}
	}
	var result any = new(payswitch.Payment)
	if r.Op.IsRefund() {
		result = new(payswitch.Refund)
	} else if r.Op.IsShare() {
		result = new(payswitch.Share)
	}
	return result, decodeResponse(f, r, result)
}

func checkResponse(t *testing.T, v vectors.Vector, f frame) {
	result, failure := decode(f)
	if v["code"] == "OK" {
		expect(t, failure, nil)
		checkFields(t, v, result)
		return
	}
	rejected := failure.Err.(*payswitch.RejectedError)
	expect(t, rejected.Code, v["code"])
	expect(t, rejected.Field, v["field_at_fault"])
	expect(t, failure.After.Milliseconds(), v["retry_after"])
	expect(t, failure.Doubt, strings.HasSuffix(v["code"], "_LEADER") || v["part.12"] != "")
	if existing := rejected.Existing; existing != nil || v["part.34"] != "" {
		expect(t, []any{existing.State, existing.Amount, *existing.PayerAmount}, "[PAID 1999 1500]")
	}
}

// checkFields compares the fields that have the same name in JSON and in the vector.
func checkFields(t *testing.T, v vectors.Vector, result any) {
	v["amount"] = cmp.Or(v["moved"], v["amount"])
	v["replayed"] = fmt.Sprint(v["replayed"] == "1")
	v["final"] = fmt.Sprint(v["finished_at"] != "0")
	v["out_trade_no"] = cmp.Or(v["out_trade_no"], "2025|order*000-1")
	v["refund_state"] = strings.TrimPrefix(v["refund_state"], "NONE")
	if v["authorised"] != "" {
		v["state"] = "AUTHORISED"
	}
	var fields map[string]json.RawMessage
	text, _ := json.Marshal(result)
	expect(t, json.Unmarshal(text, &fields), nil)
	for name, got := range fields {
		if want, ok := v[name]; ok {
			expect(t, name+" "+strings.Trim(string(got), `"`), name+" "+want)
		}
	}
}

func checkControl(t *testing.T, v vectors.Vector, f frame) {
	c := &conn{leaders: make([]atomic.Pointer[leader], 12)}
	before := time.Now()
	err := c.applyControl(f)
	isAhead := func(end time.Time, field string) bool {
		start := end.Add(-time.Duration(v.Number(field)) * time.Millisecond)
		return !start.Before(before) && !start.After(time.Now())
	}
	switch f.kind {
	case kindHello:
		h, _ := decodeHello(f)
		expect(t, []any{h.inFlightMax, h.shards, h.site, h.cluster},
			[]string{v["in_flight_max"], v["shards"], v["site"], v["cluster"]})
	case kindGoAway:
		expect(t, err == errGoAway && isAhead(c.closeAt, "deadline"), true)
	case kindThrottle:
		expect(t, c.throttle.inFlightMax, v["in_flight_max"])
		expect(t, isAhead(c.throttle.until, "duration"), true)
	case kindLeader:
		for shard := range c.leaders {
			got := ""
			if l := c.leaders[shard].Load(); l != nil {
				got = fmt.Sprintf("site %d term %d", l.site, l.term)
			}
			expect(t, got, v[fmt.Sprint("leader.", shard)])
		}
	default:
		t.Error("no check for this kind")
	}
}

func TestRetryAdviceIsThatOfTheHTTPAPI(t *testing.T) {
	page, err := os.ReadFile(root + "/docs/integrate/errors.md")
	expect(t, err, nil)
	for number, code := range codes {
		advice := cmp.Or(string(rejection(number, payswitch.Problem{}).Again), "(never|ask first)")
		if !regexp.MustCompile(advice + ": [^;|]*`" + string(code) + "`").Match(page) {
			t.Errorf("%s is not listed under %s", code, advice)
		}
	}
}

func TestWalletAndDeadline(t *testing.T) {
	result, _ := decode(frame{kind: 0x90, body: reply(0, 3).part(40, 7).text("alipay").part(46, 8).u64(7)})
	payment := result.(*payswitch.Payment)
	event, _ := decodeEvent(paidEvent(1).part(40, 7).text("alipay"))
	expect(t, []any{payment.Wallet, payment.ExecutesBy, event.Wallet}, "[alipay 7 alipay]")
}

func TestRejectionsNameTheirCause(t *testing.T) {
	_, failure := decode(frame{kind: 0x90, body: reply(312, 0).part(41, 6).raw("no 茶")})
	expect(t, failure.Err, "payswitch: rejected: NO_ROUTE: no 茶")
}

func TestResultsHaveTheirAdvice(t *testing.T) {
	payment, _ := decode(frame{kind: 0x90, body: reply(0, 1).part(41, 4).raw("wait")})
	expect(t, payment.(*payswitch.Payment).Advice, "wait")
	refund, _ := decode(frame{kind: 0x92, body: reply(0, 1)[:50].raw("CNY").u8(0).text("").part(41, 6).raw("top up")})
	expect(t, refund.(*payswitch.Refund).Advice, "top up")
}

func TestOpenReversalIsNotFinal(t *testing.T) {
	isFinal := func(op call.Op, refunded, refunding int64) bool {
		res := response{state: 3, fields: payswitch.Payment{TransactionID: "1", Amount: 5, Refunded: refunded, Refunding: refunding}}
		var payment payswitch.Payment
		res.store(&call.Request{Op: op}, &payment)
		return payment.Final
	}
	expect(t, isFinal(call.Reverse, 0, 5), false)
	expect(t, isFinal(call.Reverse, 0, 0), false)
	expect(t, isFinal(call.Reverse, 5, 0), true)
	expect(t, isFinal(call.Query, 0, 5), true)
}

func TestParts(t *testing.T) {
	body := reply(0, 2).part(200, 1).u8(0).part(partOffer, 11).u8(9).u64(7).raw("qr")
	body = body.part(partOfferWallet, 3).text("a").u8(0).part(partOfferWallet, 2).text("b")
	result, _ := decode(frame{kind: 0x90, body: body.part(partMoved, 9).u64(1)})
	expect(t, *result.(*payswitch.Payment).Offer, "{9 qr 7 a}")
	expect(t, result.(*payswitch.Payment).Amount, 5)

	event, _ := decodeEvent(paidEvent(1).part(partTags, 12).u8(1).text("store").text("a%26").part(partRefunded, 8).u64(0))
	expect(t, []any{event.Type, event.Store, event.TagsMissing, *event.Refunded}, "[payment.paid a& false 0]")
}

func FuzzDecodersDoNotPanic(f *testing.F) {
	for _, v := range vectors.Load(f, root) {
		f.Add(byte(v.Number("kind")), v.Bytes("frame")[headerSize:])
	}
	f.Fuzz(func(_ *testing.T, kind byte, body []byte) {
		for length := range len(body) + 1 {
			cut := frame{kind: kind, body: body[:length]}
			decode(cut)
			decodeEvent(cut.body)
			decodeHello(cut)
			(&conn{leaders: make([]atomic.Pointer[leader], 2)}).applyControl(cut)
		}
	})
}
