package quic

import (
	"strconv"

	"payswitch"
	"payswitch/internal/call"
)

var codes = map[uint16]payswitch.Code{
	100: payswitch.CodeMalformedFrame,
	101: payswitch.CodeFrameTooLarge,
	102: payswitch.CodeUnknownKind,
	103: payswitch.CodeMalformedBody,
	104: payswitch.CodeInvalidField,
	105: payswitch.CodeInvalidAmount,
	200: payswitch.CodeUnknownMerchant,
	201: payswitch.CodeUnknownKey,
	202: payswitch.CodeBadSignature,
	203: payswitch.CodeStaleTimestamp,
	204: payswitch.CodeGatewayNotAllowed,
	205: payswitch.CodeAddressNotAllowed,
	206: payswitch.CodeMerchantNotActive,
	300: payswitch.CodeExpired,
	301: payswitch.CodeIdempotencyConflict,
	302: payswitch.CodeOrderNotFound,
	303: payswitch.CodeOrderNotFinal,
	304: payswitch.CodeNotPaid,
	305: payswitch.CodeOrderPaid,
	306: payswitch.CodeOrderCancelling,
	307: payswitch.CodeHasRefund,
	308: payswitch.CodeRefundExceedsPaid,
	309: payswitch.CodeRefundTooMany,
	310: payswitch.CodeWindowClosed,
	311: payswitch.CodeRefundNotFound,
	312: payswitch.CodeNoRoute,
	313: payswitch.CodeSecondSignatureRequired,
	314: payswitch.CodeCurrencyMismatch,
	315: payswitch.CodeRiskRejected,
	400: payswitch.CodeRateLimited,
	401: payswitch.CodeDailyCapExceeded,
	402: payswitch.CodeSingleLimitExceeded,
	500: payswitch.CodeOverloaded,
	501: payswitch.CodeTooManyInFlight,
	502: payswitch.CodeChannelUnavailable,
	503: payswitch.CodeStorageFull,
	504: payswitch.CodeCapacityReached,
	505: payswitch.CodeDraining,
	506: payswitch.CodeDeadlineUnreachable,
	600: payswitch.CodeNotLeader,
	601: payswitch.CodeNoLeader,
	700: payswitch.CodeInternal,
}

// These tables are indexed by wire numbers.
var (
	states       = []payswitch.State{"", "PROCESSING", "WAIT_PAYER", "PAID", "FAILED", "CLOSED", "MANUAL"}
	refundStates = []payswitch.RefundState{"", "PROCESSING", "SUCCESS", "FAILED", "MANUAL"}
	retryAdvice  = []string{"", "AUTHENTICATE", "DO_NOT_RETRY"}
	origins      = []string{"", "PROVIDER", "CHARGEBACK", "LOST"}
	reasons      = []string{
		"NONE", "INSUFFICIENT_FUNDS", "CHANNEL_RISK", "PAYER_INVALID", "CHANNEL_DECLINED",
		"NOT_SENT", "CANCELLED", "EXPIRED", "OPERATOR", "INTEGRITY", "BUDGET_SPENT", "CANCEL_REFUSED",
	}
)

func named[T ~string, N uint8 | uint16](names []T, number N) T {
	if int(number) < len(names) {
		return names[number]
	}
	return T("UNKNOWN_" + strconv.Itoa(int(number)))
}

// rejection classifies a code as the HTTP API does.
func rejection(number uint16, problem payswitch.Problem) *call.Failure {
	code, known := codes[number]
	failure := &call.Failure{After: problem.RetryAfter}
	switch {
	case !known:
		code, failure.Doubt = named[payswitch.Code](nil, number), true
	case code == payswitch.CodeNotLeader, code == payswitch.CodeNoLeader:
		failure.Again, failure.Doubt = call.Same, true
	case number/100 == 5, code == payswitch.CodeOrderNotFinal,
		code == payswitch.CodeRateLimited, code == payswitch.CodeDailyCapExceeded:
		failure.Again = call.Same
	case code == payswitch.CodeUnknownKey, code == payswitch.CodeBadSignature,
		code == payswitch.CodeStaleTimestamp:
		failure.Again = call.SignedAnew
	}
	problem.Code = code
	failure.Err = &payswitch.RejectedError{Problem: problem}
	return failure
}
