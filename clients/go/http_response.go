package payswitch

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"mime"
	"net/http"
	"strconv"
	"time"

	"payswitch/internal/call"
)

const (
	responseMax = 256 << 10
	pageMax     = 16 << 20 // 1,000 records with the longest tags
)

// readResponse trusts only payswitch's own responses. A proxy's page, whatever its status, does
// not say whether the request was forwarded.
func readResponse(response *http.Response, r *call.Request, result any) *call.Failure {
	limit := int64(responseMax)
	if r.Op.IsList() {
		limit = pageMax
	}
	body, err := io.ReadAll(http.MaxBytesReader(nil, response.Body, limit))
	if _, tooLarge := errors.AsType[*http.MaxBytesError](err); tooLarge {
		// Its text blames the request, which would suggest that no money moved.
		err = fmt.Errorf("the response exceeds %d bytes", limit)
	}
	if err != nil {
		return call.Unanswered(err)
	}
	status, after := response.StatusCode, retryAfter(response.Header.Get("Retry-After"))
	if status/100 == 2 && json.Unmarshal(body, result) == nil && answers(result, r) {
		return nil
	}
	mediaType, _, _ := mime.ParseMediaType(response.Header.Get("Content-Type"))
	if status >= 400 && mediaType == "application/problem+json" {
		if failure := readProblem(body, r.Op, after); failure != nil {
			return failure
		}
	}
	failure := call.Unanswered(fmt.Errorf("unexpected response: HTTP %d, %.64q", status, mediaType))
	failure.After = after
	return failure
}

func readProblem(body []byte, op call.Op, after time.Duration) *call.Failure {
	var problem struct {
		Problem
		Money        string
		Again        call.Again
		RetryAfterMs uint32 `json:"retry_after_ms"`
	}
	if json.Unmarshal(body, &problem) != nil || problem.Code == "" || problem.Money == "" {
		return nil
	}
	// The header is this value, rounded up to seconds.
	if problem.RetryAfterMs > 0 {
		after = time.Duration(problem.RetryAfterMs) * time.Millisecond
	}
	problem.RetryAfter = after
	// In a conflict with a payment, "possibly" describes that payment, and not this attempt.
	// Any other conflict may be with a link, and stays in doubt.
	conflicts := problem.Code == CodeIdempotencyConflict &&
		(problem.Existing != nil || problem.Field != "" || op == call.Capture)
	return &call.Failure{
		Err:   &RejectedError{Problem: problem.Problem},
		Doubt: problem.Money != "no" && !conflicts,
		Again: problem.Again,
		After: after,
	}
}

func retryAfter(value string) time.Duration {
	const longest = 365 * 24 * time.Hour // keeps sums from overflowing
	if seconds, err := strconv.ParseUint(value, 10, 32); err == nil {
		return min(time.Duration(seconds)*time.Second, longest)
	}
	if date, err := http.ParseTime(value); err == nil {
		return min(max(time.Until(date), 0), longest)
	}
	return 0
}

// answers reports whether a decoded body describes what the request named.
func answers(result any, r *call.Request) bool {
	same := func(mchID, outTradeNo string) bool { return mchID == r.MchID && outTradeNo == r.OutTradeNo }
	switch v := result.(type) {
	case *Payment:
		return v.State != "" && same(v.MchID, v.OutTradeNo)
	case *Refund:
		return v.State != "" && same(v.MchID, v.OutTradeNo) && v.OutRefundNo == r.OutRefundNo
	case *Share:
		return v.State != "" && same(v.MchID, v.OutTradeNo) && v.OutShareNo == r.OutShareNo
	case *Agreement:
		return v.State != "" && same(v.MchID, v.OutTradeNo)
	case *Signing:
		return v.State != "" && same(v.MchID, v.SigningID)
	case *Page:
		return v.Lines != nil
	case *Link:
		return v.State != "" && v.ID == r.OutTradeNo
	case *LinkURL:
		return v.URL != "" && v.ID == r.OutTradeNo
	case *PortalSession:
		return v.URL != "" && v.Expires != 0
	}
	return false
}
