package call

import (
	"encoding/hex"
	"strconv"
)

// Canonical returns the text that the merchant's keys sign.
func (r *Request) Canonical() []byte {
	form := make([]byte, 0, 320)
	add := func(name, value string) {
		form = append(append(append(append(form, '&'), name...), '='), value...)
	}
	text := func(name, value string) {
		if value != "" {
			add(name, value)
		}
	}
	number := func(name string, value uint64, present bool) {
		if present {
			add(name, "")
			form = strconv.AppendUint(form, value, 10)
		}
	}
	// The names must stay in ascending byte order.
	number("amount", uint64(r.Amount), r.Amount != 0)
	if address := r.ClientIP.As16(); address != [16]byte{} {
		add("client_ip", hex.EncodeToString(address[:]))
	}
	text("currency", r.Currency)
	text("description", Escape(r.Description, ReasonMax))
	text("device_id", r.DeviceID)
	number("finish", 1, r.Finish)
	number("key_id", uint64(r.Signatures[0].KeyID), true)
	text("mch_id", r.MchID)
	text("method", r.Method)
	number("nonce", r.Signatures[0].Nonce, true)
	text("notify", r.Notify)
	text("op", string(r.Op))
	text("out_refund_no", r.OutRefundNo)
	text("out_share_no", r.OutShareNo)
	text("out_trade_no", r.OutTradeNo)
	text("payer_token", r.PayerToken)
	text("reason", Escape(r.Reason, ReasonMax))
	text("receiver", r.Receiver)
	number("refresh", 1, r.Refresh)
	text("scene", r.Scene)
	for _, tag := range r.WireTags() {
		add("tag."+tag.Name, tag.Value)
	}
	number("time_expire", uint64(r.TimeExpire), r.TimeExpire != 0)
	number("timestamp", r.Signatures[0].Timestamp, true)
	number("transaction_id", r.TransactionID, r.TransactionID != 0)
	return form[1:]
}
