package call

import (
	"slices"
	"strings"
	"unicode/utf8"
)

const (
	idRule       = "must be 1 to 32 letters, digits or _-|*"
	signableRule = " printable ASCII characters, without & and ="
	freeRule     = " bytes of UTF-8, where %, & and = count as three"
)

// InvalidField names the first field that a path, frame or signature cannot carry, if any.
func (r *Request) InvalidField() (field, rule string) {
	expires := r.Op.IsPayment() || r.Op == CreateLink
	money := expires || r.Op == Capture || r.Op == Refund || r.Op == Share && !r.Finish
	_, subjectTag := r.Tags["subject"]
	switch {
	case !isID(r.MchID, "_-"):
		return "mch_id", "must be 1 to 32 letters, digits or _-"
	case r.Op.IsSigning() && !isID(r.OutTradeNo, "_-|*"):
		return "signing_id", idRule
	case r.Op != List && r.Op != CreatePortalSession && !isID(r.OutTradeNo, "_-|*"):
		return "out_trade_no", idRule
	case r.Op.IsRefund() && !isID(r.OutRefundNo, "_-|*"):
		return "out_refund_no", idRule
	case r.Op.IsShare() && !isID(r.OutShareNo, "_-|*"):
		return "out_share_no", idRule
	case money && (r.Amount < 1 || r.Amount > 1e15):
		return "amount", "must be 1 to 10^15 minor units"
	case money && (len(r.Currency) != 3 || !isID(r.Currency, "")):
		return "currency", "must be a three-letter code"
	case expires && (r.TimeExpire < 0 || r.TimeExpire == 0 && r.Op != Pay):
		return "time_expire", "must be a time after 1970"
	case r.Op.IsPayment() && slices.Index(Methods, r.Method) < 1:
		return "method", "must be one of " + strings.Join(Methods[1:], ", ")
	case r.Op.IsPayment() && slices.Index(Scenes, r.Scene) < 1:
		return "scene", "must be one of " + strings.Join(Scenes[1:], ", ")
	case !isSignable(r.PayerToken, 128):
		return "payer_token", "must be at most 128" + signableRule
	case !isSignable(r.DeviceID, 64):
		return "device_id", "must be at most 64" + signableRule
	case !isSignable(r.Receiver, 84):
		return "receiver", "must be at most 84" + signableRule
	case !isFree(r.Reason, ReasonMax):
		return "reason", "must be at most 80" + freeRule
	case !isFree(r.Description, ReasonMax):
		return "description", "must be at most 80" + freeRule
	case !isFree(r.Subject, tagValueMax) || r.Subject != "" && subjectTag:
		return "subject", "must not also be a tag, and be at most 128" + freeRule
	case !r.hasValidTags():
		return "tags", "must be at most 12 with the subject, with names of 1 to 32 and values of at most 128" + freeRule
	case r.Finish && (r.Amount != 0 || r.Currency != "" || r.Receiver != ""):
		return "finish", "excludes amount, currency and receiver"
	}
	return "", ""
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
