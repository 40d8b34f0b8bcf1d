// Package vectors reads protocol/vectors for the tests of both modules.
package vectors

import (
	"encoding/hex"
	"net/netip"
	"net/url"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"payswitch/internal/call"
)

// Vector maps field names to values.
type Vector map[string]string

// Load returns all vectors of the repository at root.
func Load(t testing.TB, root string) (all []Vector) {
	files, _ := filepath.Glob(root + "/protocol/vectors/*.txt")
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		for _, block := range strings.Split(string(text), "\n\n")[1:] {
			v := Vector{}
			for line := range strings.SplitSeq(strings.TrimSpace(block), "\n") {
				name, value, _ := strings.Cut(line, ":")
				v[name] = strings.TrimPrefix(value, " ")
			}
			all = append(all, v)
		}
	}
	if len(all) == 0 {
		t.Fatal("no vectors")
	}
	return all
}

// Number returns a numeric field, or 0.
func (v Vector) Number(name string) uint64 {
	n, _ := strconv.ParseUint(v[name], 0, 64)
	return n
}

// Bytes returns the last word of a field, decoded from hex.
func (v Vector) Bytes(name string) []byte {
	bytes, _ := hex.DecodeString(v[name][strings.LastIndex(v[name], " ")+1:])
	return bytes
}

// Request returns the request of a vector that has a canonical form.
func (v Vector) Request() *call.Request {
	form, _ := url.ParseQuery(v["canonical"])
	r := &call.Request{
		Op: call.Op(form.Get("op")), MchID: v["mch_id"], OutTradeNo: v["out_trade_no"],
		TransactionID: v.Number("transaction_id"), OutRefundNo: v["out_refund_no"], OutShareNo: v["out_share_no"],
		Amount: int64(v.Number("amount")), Currency: v["currency"], Method: v["method"], Scene: v["scene"],
		TimeExpire: int64(v.Number("time_expire")), PayerToken: v["payer_token"], DeviceID: v["device_id"],
		Notify: v["notify"], Reason: v["reason"], Description: v["description"], Receiver: v["receiver"],
		Refresh: v["refresh"] == "1", Finish: v["finish"] == "1", Tags: map[string]string{},
		Wait: time.Duration(v.Number("wait")) * time.Millisecond,
	}
	if address, ok := netip.AddrFromSlice(v.Bytes("client_ip")); ok {
		r.ClientIP = address.Unmap()
	}
	for name, value := range v {
		if tag, ok := strings.CutPrefix(name, "tag."); ok {
			r.Tags[tag] = value
		}
	}
	for i, prefix := range []string{"", "second."} {
		r.Signatures[i] = call.Signature{
			KeyID: uint32(v.Number(prefix + "key_id")), Timestamp: v.Number(prefix + "timestamp"),
			Nonce: v.Number(prefix + "nonce"), Bytes: v.Bytes(prefix + "signature"),
		}
	}
	return r
}
