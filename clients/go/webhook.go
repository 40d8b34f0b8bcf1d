package payswitch

import (
	"crypto/hmac"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"
)

const webhookToleranceSeconds = 5 * 60

// The reasons for which [VerifyWebhook] distrusts a request.
var (
	ErrWebhookSignature = errors.New("payswitch: webhook has no valid signature")
	ErrWebhookTimestamp = errors.New("payswitch: webhook timestamp is not within five minutes")
)

// VerifyWebhook checks a webhook's signature and age, and returns its event. The secret starts with
// "whsec_". Pass the body exactly as it arrived.
func VerifyWebhook(secret string, header http.Header, body []byte) (*Event, error) {
	key, err := base64.StdEncoding.DecodeString(strings.TrimPrefix(secret, "whsec_"))
	if err != nil || len(key) == 0 {
		return nil, errors.New("payswitch: webhook secret is empty or not base64")
	}
	id, timestamp := header.Get("Webhook-Id"), header.Get("Webhook-Timestamp")
	mac := hmacSHA256(key, append([]byte(id+"."+timestamp+"."), body...))
	expected := []byte("v1," + base64.StdEncoding.EncodeToString(mac))
	matches := func(signature string) bool { return hmac.Equal([]byte(signature), expected) }
	if !slices.ContainsFunc(strings.Fields(header.Get("Webhook-Signature")), matches) {
		return nil, ErrWebhookSignature
	}
	now := time.Now().Unix()
	sent, err := strconv.ParseInt(timestamp, 10, 64)
	if err != nil || sent < now-webhookToleranceSeconds || sent > now+webhookToleranceSeconds {
		return nil, ErrWebhookTimestamp
	}
	var message struct {
		Type      string
		Timestamp time.Time
		Data      Event
	}
	if err := json.Unmarshal(body, &message); err != nil {
		return nil, fmt.Errorf("payswitch: webhook body: %w", err)
	}
	event := &message.Data
	event.ID, event.Type, event.Time = id, message.Type, message.Timestamp
	return event, nil
}
