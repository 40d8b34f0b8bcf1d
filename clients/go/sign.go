package payswitch

import (
	"bytes"
	"crypto/ed25519"
	"crypto/hmac"
	"crypto/sha256"
	"errors"
	"math/rand/v2"
	"time"

	"payswitch/internal/call"
)

// Key is a merchant's signing key. Printing it does not reveal the secret.
type Key struct {
	id   uint32
	sign func(form []byte) []byte
}

// HMACKey returns an HMAC-SHA256 key. payswitch shows secrets in hex, so decode yours first.
func HMACKey(id uint32, secret []byte) (Key, error) {
	if id == 0 || len(secret) < 16 || len(secret) > 64 {
		return Key{}, errors.New("payswitch: an HMAC key needs an ID from 1, and 16 to 64 bytes")
	}
	secret = bytes.Clone(secret)
	return Key{id, func(form []byte) []byte { return hmacSHA256(secret, form) }}, nil
}

// Ed25519Key returns the Ed25519 key with this seed.
func Ed25519Key(id uint32, seed []byte) (Key, error) {
	if id == 0 || len(seed) != ed25519.SeedSize {
		return Key{}, errors.New("payswitch: an Ed25519 key needs an ID from 1, and a 32-byte seed")
	}
	private := ed25519.NewKeyFromSeed(seed)
	return Key{id, func(form []byte) []byte { return ed25519.Sign(private, form) }}, nil
}

func hmacSHA256(secret, message []byte) []byte {
	mac := hmac.New(sha256.New, secret)
	mac.Write(message)
	return mac.Sum(nil)
}

func (c *Client) sign(r *call.Request) error {
	if c.options.Keys == nil || r.Op.NeedsHTTP() {
		return nil
	}
	keys := c.options.Keys(r.MchID)
	if len(keys) == 0 {
		return nil
	}
	if r.Op.IsPayment() && r.TimeExpire == 0 {
		return invalid("time_expire", "is required in a signed payment")
	}
	return signWith(r, keys, uint64(time.Now().UnixMilli()), rand.Uint64())
}

func signWith(r *call.Request, keys []Key, timestamp, nonce uint64) error {
	if len(keys) > 2 || keys[0].id == 0 || keys[len(keys)-1].id == 0 {
		return invalid("key_id", "Keys must return at most two keys, and no zero Key")
	}
	if !r.Op.IsPayment() {
		keys = keys[:1]
	}
	r.Signatures = [2]call.Signature{}
	for i, key := range keys {
		r.Signatures[i] = call.Signature{KeyID: key.id, Timestamp: timestamp, Nonce: nonce}
		r.Signatures[i].Bytes = key.sign(r.Canonical())
	}
	return nil
}
