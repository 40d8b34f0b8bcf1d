package payswitch

import (
	"bytes"
	"encoding/base64"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"payswitch/internal/call"
	"payswitch/internal/vectors"
)

func TestSignaturesMatchTheVectors(t *testing.T) {
	signed := 0
	for _, v := range vectors.Load(t, "../..") {
		r := v.Request()
		if form := string(r.Canonical()); v["canonical"] != "" && form != v["canonical"] {
			t.Errorf("%s: %s", v["vector"], form)
		}
		var keys []Key
		for i, name := range []string{"key", "second.key"} {
			newKey := HMACKey
			if strings.HasPrefix(v[name], "ed25519") {
				newKey = Ed25519Key
			}
			if key, err := newKey(r.Signatures[i].KeyID, v.Bytes(name)); err == nil {
				keys = append(keys, key)
			}
		}
		if v["key"] == "" {
			continue
		}
		want := r.Signatures
		err := signWith(r, keys, want[0].Timestamp, want[0].Nonce)
		for i, got := range r.Signatures {
			if err != nil || !bytes.Equal(got.Bytes, want[i].Bytes) {
				t.Errorf("%s: signature %d is %x (%v)", v["vector"], i, got.Bytes, err)
			}
		}
		signed++
	}
	if signed < 16 {
		t.Errorf("only %d signed vectors", signed)
	}
}

func TestFreeText(t *testing.T) {
	for limit, want := range map[int]string{24: "%E4%B9%9D%E6%8A%98 10%25", 23: "九折 10%25"} {
		if got := call.Escape("九折 10%", limit); got != want || call.Unescape(got) != "九折 10%" {
			t.Errorf("limit %d: %q", limit, got)
		}
	}
	for _, literal := range []string{"10%", "%4", "%zz", "%41%FF"} {
		if got := call.Unescape(literal); got != literal {
			t.Errorf("%q became %q", literal, got)
		}
	}
}

func TestWebhook(t *testing.T) {
	const body = `{"type":"payment.paid","timestamp":"2026-12-28T20:38:34.178Z","data":{"amount":5,"wallet":"alipay","new":1}}`
	encode := base64.StdEncoding.EncodeToString
	verify := func(secret, signer, received string, age int64) (*Event, error) {
		sent := fmt.Sprint(time.Now().Unix() - age)
		signatures := "v1,b2xk v1," + encode(hmacSHA256([]byte(signer), []byte("7."+sent+"."+body)))
		header := http.Header{"Webhook-Id": {"7"}, "Webhook-Timestamp": {sent}, "Webhook-Signature": {signatures}}
		return VerifyWebhook("whsec_"+encode([]byte(secret)), header, []byte(received))
	}
	if e, err := verify("a", "a", body, 0); err != nil || e.ID != "7" || e.Type != "payment.paid" || e.Amount != 5 || e.Wallet != "alipay" {
		t.Errorf("%+v, %v", e, err)
	}
	for _, c := range []struct {
		signer, body string
		age          int64
		want         error
	}{
		{"b", body, 0, ErrWebhookSignature},
		{"a", body + " ", 0, ErrWebhookSignature},
		{"a", body, 400, ErrWebhookTimestamp},
		{"a", body, -400, ErrWebhookTimestamp},
	} {
		if _, err := verify("a", c.signer, c.body, c.age); !errors.Is(err, c.want) {
			t.Errorf("%v: %v", c, err)
		}
	}
	if _, err := verify("", "", body, 0); err == nil {
		t.Error("an unset secret verifies")
	}
}
