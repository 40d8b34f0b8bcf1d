package call

import (
	"slices"
	"strings"
	"unicode/utf8"
)

// InvalidField names the first field that a path, frame or signature cannot carry, if any.
func (r *Request) InvalidField() string {
	expires := r.Op.IsPayment() || r.Op == CreateLink
	money := expires || r.Op == Capture || r.Op == Refund || r.Op == Share && !r.Finish
	_, subjectTag := r.Tags["subject"]
	switch {
	case !isID(r.MchID, "_-"):
		return "mch_id"
	case !isID(r.OutTradeNo, "_-|*"):
		return "out_trade_no"
	case r.Op.IsRefund() && !isID(r.OutRefundNo, "_-|*"):
		return "out_refund_no"
	case r.Op.IsShare() && !isID(r.OutShareNo, "_-|*"):
		return "out_share_no"
	case money && (r.Amount < 1 || r.Amount > 1e15):
		return "amount"
	case money && (len(r.Currency) != 3 || !isID(r.Currency, "")):
		return "currency"
	case expires && r.TimeExpire <= 0:
		return "time_expire"
	case r.Op.IsPayment() && slices.Index(Methods, r.Method) < 1:
		return "method"
	case r.Op.IsPayment() && slices.Index(Scenes, r.Scene) < 1:
		return "scene"
	case !isSignable(r.PayerToken, 128):
		return "payer_token"
	case !isSignable(r.DeviceID, 64):
		return "device_id"
	case !isSignable(r.Receiver, 84):
		return "receiver"
	case !isFree(r.Reason, ReasonMax):
		return "reason"
	case !isFree(r.Description, ReasonMax):
		return "description"
	case !isFree(r.Subject, tagValueMax) || r.Subject != "" && subjectTag:
		return "subject"
	case !r.hasValidTags():
		return "tags"
	case r.Finish && (r.Amount != 0 || r.Currency != "" || r.Receiver != ""):
		return "finish"
	}
	return ""
}

func (r *Request) hasValidTags() bool {
	for name, value := range r.Tags {
		if name == "" || !isFree(name, tagNameMax) || !isFree(value, tagValueMax) {
			return false
		}
	}
	return len(r.Tags) < 12 || len(r.Tags) == 12 && r.Subject == ""
}

func isID(id, punctuation string) bool {
	for _, c := range id {
		alphanumeric := '0' <= c && c <= '9' || 'A' <= c && c <= 'Z' || 'a' <= c && c <= 'z'
		if !alphanumeric && !strings.ContainsRune(punctuation, c) {
			return false
		}
	}
	return id != "" && len(id) <= 32
}

func isSignable(text string, limit int) bool {
	return len(text) <= limit && !strings.ContainsFunc(text, func(c rune) bool {
		return c < ' ' || c > '~' || c == '&' || c == '='
	})
}

func isFree(text string, limit int) bool {
	return len(text) <= limit && utf8.ValidString(text) && len(escape(text, false)) <= limit
}
