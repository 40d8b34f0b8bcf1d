package quic

import (
	"math"
	"net/netip"
	"slices"

	"payswitch/internal/call"
)

var kinds = map[call.Op]byte{
	call.Pay: 0x10, call.Query: 0x11, call.Refund: 0x12, call.QueryRefund: 0x13, call.Close: 0x14,
	call.Reverse: 0x15, call.Authorise: 0x16, call.Capture: 0x17, call.Share: 0x18, call.QueryShare: 0x19,
}

// writer encodes a body. Validation has limited every text to what its length byte can hold.
type writer []byte

func (w writer) u8(n int) writer           { return append(w, byte(n)) }
func (w writer) u32(n uint32) writer       { return le.AppendUint32(w, n) }
func (w writer) u64(n uint64) writer       { return le.AppendUint64(w, n) }
func (w writer) i64(n int64) writer        { return w.u64(uint64(n)) }
func (w writer) raw(s string) writer       { return append(w, s...) }
func (w writer) text(s string) writer      { return w.u8(len(s)).raw(s) }
func (w writer) address(a [16]byte) writer { return append(w, a[:]...) }
func (w writer) part(kind byte, length uint16) writer {
	return le.AppendUint16(append(w, kind), length)
}

func (w writer) flag(set bool) writer {
	if set {
		return w.u8(1)
	}
	return w.u8(0)
}

func (w writer) order(r *call.Request) writer {
	return w.u64(r.TransactionID).text(r.OutTradeNo).text(r.MchID)
}

func (w writer) signature(s call.Signature) writer {
	return append(w.u32(s.KeyID).u64(s.Timestamp).u64(s.Nonce).u8(len(s.Bytes)), s.Bytes...)
}

func (w writer) fields(r *call.Request) writer {
	wait := uint32(min(r.Wait.Milliseconds(), math.MaxUint32))
	switch r.Op {
	case call.Pay, call.Authorise:
		w = w.i64(r.Amount).i64(r.TimeExpire).u32(wait).raw(r.Currency)
		w = w.u8(slices.Index(call.Methods, r.Method)).u8(slices.Index(call.Scenes, r.Scene))
		w = w.address(r.ClientIP.As16()).text(r.MchID).text(r.OutTradeNo)
		tags := r.WireTags()
		w = w.text(r.PayerToken).text(r.DeviceID).text(r.Notify).u8(len(tags))
		for _, tag := range tags {
			w = w.text(tag.Name).text(tag.Value)
		}
	case call.Query, call.Close, call.Reverse:
		w = w.u32(wait).flag(r.Refresh).order(r)
	case call.Capture:
		w = w.i64(r.Amount).u32(wait).raw(r.Currency).order(r)
	case call.Refund:
		w = w.i64(r.Amount).u32(wait).raw(r.Currency).order(r)
		w = w.text(r.OutRefundNo).text(call.Escape(r.Reason, call.ReasonMax))
	case call.QueryRefund:
		w = w.order(r).text(r.OutRefundNo)
	case call.Share:
		w = w.u32(wait).order(r).text(r.OutShareNo)
		w = w.text(call.Escape(r.Description, call.ReasonMax)).flag(r.Finish)
		if !r.Finish {
			w = w.i64(r.Amount).raw(r.Currency).text(r.Receiver)
		}
	case call.QueryShare:
		w = w.order(r).text(r.OutShareNo)
	}
	return w
}

func encodeRequest(r *call.Request, caller netip.Addr) frame {
	w := make(writer, 0, 256).fields(r).signature(r.Signatures[0])
	if r.Op.IsPayment() {
		w = w.signature(r.Signatures[1])
	}
	if caller.IsValid() {
		w = w.part(partCaller, 16).address(caller.As16())
	}
	// A site would hold the query of a payment that already has its offer, so WatchOffer polls.
	if r.Watch == call.WatchOutcome {
		w = w.part(partWatch, 0)
	}
	return frame{kind: kinds[r.Op], body: w}
}

// fnv1a selects a merchant's shard and an order's stream.
func fnv1a(text string) uint64 {
	hash := uint64(0xcbf29ce484222325)
	for i := range len(text) {
		hash = (hash ^ uint64(text[i])) * 0x100000001b3
	}
	return hash
}
