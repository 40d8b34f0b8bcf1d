package payswitch

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"time"
	"uuid"

	"payswitch/internal/call"
)

// HTTPConfig configures [NewHTTP].
type HTTPConfig struct {
	// URLs are HTTP API servers of one cluster, such as "https://pay.example.com". The client
	// stays with one until it fails.
	URLs []string
	// Token is sent with every request that [Options.Keys] does not sign.
	Token string
	// Transport optionally sets CAs, a client certificate or a proxy, and is cloned. It is not a
	// RoundTripper because one that retries would hide unanswered attempts.
	Transport *http.Transport
	// Headers optionally adds headers, such as traceparent or X-Request-Id, to all attempts of a
	// request. It gets the values of the call's context, and is called concurrently.
	Headers func(ctx context.Context, header http.Header)
	Options
}

// NewHTTP returns a client for the HTTP API. It connects at the first call.
func NewHTTP(config HTTPConfig) (*Client, error) {
	if len(config.URLs) == 0 {
		return nil, errors.New("payswitch: URLs is empty")
	}
	t := &httpTransport{token: strings.TrimSpace(config.Token), headers: config.Headers}
	if strings.ContainsFunc(t.token, func(c rune) bool { return c < ' ' || c > '~' }) {
		return nil, errors.New("payswitch: Token is not printable ASCII")
	}
	for i, base := range config.URLs {
		u, err := url.Parse(base)
		if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Host == "" ||
			strings.ContainsAny(base, "?#@") {
			return nil, fmt.Errorf("payswitch: URLs[%d] is not of the form https://host[:port][/path]", i)
		}
		t.urls = append(t.urls, strings.TrimRight(base, "/"))
	}
	if config.Transport != nil {
		t.pool = config.Transport.Clone()
	} else {
		t.pool = &http.Transport{
			Proxy:                  http.ProxyFromEnvironment,
			DialContext:            (&net.Dialer{Timeout: 10 * time.Second}).DialContext,
			MaxIdleConnsPerHost:    256,
			IdleConnTimeout:        30 * time.Second,
			TLSHandshakeTimeout:    10 * time.Second,
			MaxResponseHeaderBytes: responseMax,
		}
	}
	client := New(t, config.Options)
	t.silenceMax = client.options.AttemptTimeout / 2
	return client, nil
}

type httpTransport struct {
	urls       []string
	token      string
	pool       *http.Transport
	current    atomic.Int64 // the index in urls at which new calls start
	headers    func(context.Context, http.Header)
	silence    silence       // of the current server
	silenceMax time.Duration // a working server may wait this long for a provider
}

func (t *httpTransport) Close() error {
	t.pool.CloseIdleConnections()
	return nil
}

func (t *httpTransport) Attempt(ctx context.Context, r *call.Request, result any) *call.Failure {
	if err := t.prepareHeaders(ctx, r); err != nil {
		return &call.Failure{Err: err}
	}
	server := int(t.current.Load())
	if r.Server != 0 {
		server = r.Server % len(t.urls)
	}
	r.Server = server + 1
	started := time.Now()
	status, failure := t.exchange(ctx, t.urls[server], r, result)
	if t.current.Load() != int64(server) {
		return failure
	}
	if status != 0 {
		t.silence.reset(time.Now())
	}
	if failure == nil || ctx.Err() == context.Canceled && !t.cancellationCounts(r, failure, started) {
		return failure
	}
	if _, rejected := failure.Err.(*RejectedError); !rejected || status >= 500 && !isLimit(codeOf(failure)) {
		t.silence.reset(time.Now())
		t.current.CompareAndSwap(int64(server), int64(r.Server%len(t.urls)))
	}
	return failure
}

// cancellationCounts records a cancelled attempt, and reports whether to leave its server.
func (t *httpTransport) cancellationCounts(r *call.Request, failure *call.Failure, started time.Time) bool {
	limit := t.silenceMax
	if !failure.Doubt {
		limit /= 5 // still connecting, which waits for no provider
	}
	return r.Watch == call.NoWatch && t.silence.add(started, time.Now()) >= limit
}

func (t *httpTransport) exchange(ctx context.Context, base string, r *call.Request, result any) (int, *call.Failure) {
	var connections atomic.Int32
	trace := &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { connections.Add(1) }}
	request, err := t.newRequest(httptrace.WithClientTrace(ctx, trace), base, r)
	if err != nil {
		return 0, &call.Failure{Err: err}
	}
	response, err := t.pool.RoundTrip(request)
	if err != nil {
		if connections.Load() == 0 {
			return 0, call.NotSent(err)
		}
		return 0, call.Unanswered(err)
	}
	defer response.Body.Close()
	failure := readResponse(response, r, result)
	if failure != nil && connections.Load() > 1 && !r.Op.IsQuery() {
		failure.Doubt = true // net/http has resent the request
	}
	return response.StatusCode, failure
}

var (
	headerName     = regexp.MustCompile(`^[\w.-]+$`)
	reservedHeader = regexp.MustCompile(`(?i)^(authorization|connection|expect|host|prefer|upgrade|(content|payswitch)-.*|.*-encoding)$`)
	unprintable    = regexp.MustCompile(`[^ -~]`)
	requestID      = regexp.MustCompile(`^[!-~]{1,128}$`)
)

// prepareHeaders chooses the headers that a request's attempts share.
func (t *httpTransport) prepareHeaders(ctx context.Context, r *call.Request) error {
	if r.RequestID != "" {
		return nil
	}
	header := http.Header{}
	if t.headers != nil {
		t.headers(ctx, header)
	}
	for name, values := range header {
		if !headerName.MatchString(name) || reservedHeader.MatchString(name) ||
			slices.ContainsFunc(values, unprintable.MatchString) {
			return invalid("header", fmt.Sprintf("%.64q is reserved or invalid, or its value is not printable ASCII", name))
		}
	}
	// An ID that the server chose would be lost with its response.
	r.Header, r.RequestID = header, header.Get("X-Request-Id")
	if !requestID.MatchString(r.RequestID) {
		r.RequestID = uuid.New().String()
	}
	return nil
}

func (t *httpTransport) newRequest(ctx context.Context, base string, r *call.Request) (*http.Request, error) {
	var body io.Reader
	if r.Body != nil || !r.Op.IsQuery() {
		fields := r.Body
		if fields == nil {
			fields = r
		}
		content, err := json.Marshal(fields)
		if err != nil {
			return nil, err
		}
		body = bytes.NewReader(content)
	}
	method, path := route(r)
	request, err := http.NewRequestWithContext(ctx, method, base+path, body)
	if err != nil {
		return nil, err
	}
	request.Header.Set("User-Agent", "payswitch-go")
	maps.Copy(request.Header, r.Header)
	request.Header.Set("X-Request-Id", r.RequestID)
	if body != nil {
		request.Header.Set("Content-Type", "application/json")
	}
	if seconds := int(r.Wait.Seconds()); r.Watch == call.WatchOffer {
		request.Header.Set("Prefer", fmt.Sprintf("wait-for-offer=%d", seconds))
	} else if r.Wait > 0 {
		request.Header.Set("Prefer", fmt.Sprintf("wait=%d", seconds))
	}
	t.authenticate(request.Header, r.Signatures[0], r.Signatures[1])
	return request, nil
}

func (t *httpTransport) authenticate(header http.Header, first, second call.Signature) {
	if first.KeyID != 0 {
		header.Set("Payswitch-Signature", fmt.Sprintf("key_id=%d, timestamp=%d, nonce=%d, signature=%x",
			first.KeyID, first.Timestamp, first.Nonce, first.Bytes))
	} else if t.token != "" {
		header.Set("Authorization", "Bearer "+t.token)
	}
	if second.KeyID != 0 {
		header.Set("Payswitch-Signature-2", fmt.Sprintf("key_id=%d, signature=%x", second.KeyID, second.Bytes))
	}
}

func route(r *call.Request) (method, path string) {
	path = "/v1/payments/"
	if r.Op.IsLink() {
		path = "/v1/links/"
	} else if r.Op.IsSigning() {
		path = "/v1/agreements/"
	}
	if r.Op == call.List {
		return http.MethodGet, path + r.MchID + "?" + r.Filters
	}
	if r.Op == call.CreatePortalSession {
		return http.MethodPost, "/v1/portal-sessions/" + r.MchID
	}
	path += r.MchID + "/" + url.PathEscape(r.OutTradeNo)
	switch r.Op {
	case call.Capture, call.Close, call.Reverse:
		return http.MethodPost, path + "/" + string(r.Op)
	case call.CloseLink:
		return http.MethodPost, path + "/close"
	case call.Refund, call.QueryRefund:
		path += "/refunds/" + url.PathEscape(r.OutRefundNo)
	case call.QueryAgreement:
		path += "/agreement?" + r.Filters
	case call.CancelAgreement:
		return http.MethodPost, path + "/agreement/cancel?" + r.Filters
	case call.AgreementNotice:
		return http.MethodPost, path + "/agreement/notice?" + r.Filters
	case call.OfferSigning:
		return http.MethodPut, path
	case call.QuerySigning:
		path += "?" + r.Filters
	case call.CancelSigning:
		return http.MethodPost, path + "/cancel?" + r.Filters
	case call.SigningNotice:
		return http.MethodPost, path + "/notice?" + r.Filters
	case call.ListRefunds:
		path += "/refunds"
	case call.Share, call.QueryShare:
		path += "/shares/" + url.PathEscape(r.OutShareNo)
	}
	if r.Refresh {
		path += "?refresh=true"
	}
	if r.Op.IsQuery() {
		return http.MethodGet, path
	}
	return http.MethodPut, path
}
