package payswitch

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"net/url"
	"reflect"
	"strings"
	"testing"
	"time"

	"payswitch/internal/call"
)

const paidBody = `{"state":"PAID","final":true,"mch_id":"m","out_trade_no":"o","added":[1]}`

var (
	purchase = PaymentRequest{
		MchID: "m", OutTradeNo: "o", Amount: 1, Currency: "CNY", Method: MethodCard, Scene: SceneWeb,
		TimeExpire: time.UnixMilli(1), Tags: map[string]string{"a": "1", "b": "2"},
	}

	paid    = respond(200, "application/json", paidBody)
	expired = problem("EXPIRED", "no", "never")
	busy    = problem("OVERLOADED", "no", "same")
	stale   = problem("STALE_TIMESTAMP", "no", "signed anew")
	html502 = respond(502, "text/html", "<html>")
)

type script []http.HandlerFunc

func respond(status int, mediaType, body string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", mediaType)
		w.WriteHeader(status)
		io.WriteString(w, body)
	}
}

func problem(code, money, again string) http.HandlerFunc {
	return respond(400, "application/problem+json", fmt.Sprintf(`{"code":%q,"money":%q,"again":%q}`, code, money, again))
}

func withHeader(name, value string, next http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set(name, value)
		next(w, r)
	}
}

func reset(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }

func hang(_ http.ResponseWriter, r *http.Request) {
	io.Copy(io.Discard, r.Body)
	<-r.Context().Done()
}

// serve starts a server that demands exactly one request for each step.
func serve(t *testing.T, steps ...http.HandlerFunc) string {
	queue := make(chan http.HandlerFunc, len(steps))
	for _, step := range steps {
		queue <- step
	}
	close(queue)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		step, ok := <-queue
		if !ok {
			t.Error("one request too many")
			step = expired
		}
		step(w, r)
	}))
	t.Cleanup(func() {
		server.Close()
		if len(queue) > 0 {
			t.Errorf("%d requests are missing", len(queue))
		}
	})
	return server.URL
}

// unreachable returns a URL whose TLS handshake fails.
func unreachable(t *testing.T) string { return strings.Replace(serve(t), "http", "https", 1) }

func connect(t *testing.T, urls ...string) *Client {
	key, _ := HMACKey(1, make([]byte, 32))
	client, err := NewHTTP(HTTPConfig{URLs: urls, Keys: func(string) []Key { return []Key{key} }})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { client.Close() })
	return client
}

func outcome(p *Payment, err error) string {
	if rejected, ok := errors.AsType[*RejectedError](err); ok {
		return strings.TrimSpace(string(rejected.Code) + " " + rejected.Field)
	}
	if _, ok := errors.AsType[*OutcomeUnknownError](err); ok {
		return "unknown"
	}
	return string(p.State)
}

func expect(t *testing.T, got, want string) {
	t.Helper()
	if got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestPaymentsHaveTheirWalletDeadlineAndAdvice(t *testing.T) {
	body := strings.Replace(paidBody, `"added":[1]`, `"wallet":"alipay","executes_by":7,"advice":"wait"`, 1)
	got, err := connect(t, serve(t, respond(200, "application/json", body))).Query(t.Context(), "m", "o")
	if err != nil || got.Wallet != "alipay" || got.ExecutesBy != 7 || got.Advice != "wait" {
		t.Error(got, err)
	}
}

func TestThreeResults(t *testing.T) {
	ok := func(old, changed string) http.HandlerFunc {
		return respond(200, "application/json", strings.Replace(paidBody, old, changed, 1))
	}
	tomorrow := time.Now().Add(24 * time.Hour).UTC().Format(http.TimeFormat)
	for name, c := range map[string]struct {
		steps      script
		pay, query string
	}{
		"recovers":          {script{reset, html502, busy, paid}, "PAID", "PAID"},
		"only rejections":   {script{busy, expired}, "EXPIRED", "EXPIRED"},
		"reset":             {script{reset, busy, expired}, "unknown", "EXPIRED"},
		"reset after reuse": {script{busy, reset, expired}, "unknown", "EXPIRED"},
		"HTML 502":          {script{html502, expired}, "unknown", "EXPIRED"},
		"HTML 200":          {script{respond(200, "text/html", "<html>"), expired}, "unknown", "EXPIRED"},
		"redirect":          {script{withHeader("Location", "/", respond(307, "", "")), expired}, "unknown", "EXPIRED"},
		"foreign problem":   {script{problem("DENIED", "", ""), expired}, "unknown", "EXPIRED"},
		"another order":     {script{ok(`"o"`, `"p"`), expired}, "unknown", "EXPIRED"},
		"huge body":         {script{ok("1", strings.Repeat(" ", responseMax)), expired}, "unknown", "EXPIRED"},
		"long tail":         {script{ok("}", "}"+strings.Repeat(" ", responseMax)), expired}, "unknown", "EXPIRED"},
		"no leader":         {script{problem("NO_LEADER", "possibly", "same"), expired}, "unknown", "EXPIRED"},
		"new state":         {script{ok("PAID", "NEW")}, "NEW", "NEW"},
		"new code":          {script{problem("NEW", "no", "new")}, "NEW", "NEW"},
		"new money":         {script{problem("NEW", "new", "never")}, "unknown", "unknown"},
		"internal error":    {script{problem("INTERNAL", "no", "ask first")}, "INTERNAL", "unknown"},
		"signs anew once":   {script{stale, stale}, "STALE_TIMESTAMP", "STALE_TIMESTAMP"},
		"long Retry-After":  {script{withHeader("Retry-After", "3600", busy)}, "OVERLOADED", "unknown"},
		"Retry-After date":  {script{withHeader("Retry-After", tomorrow, html502)}, "unknown", "unknown"},
	} {
		t.Run(name, func(t *testing.T) {
			expect(t, outcome(connect(t, serve(t, c.steps...)).Pay(t.Context(), purchase)), c.pay)
			expect(t, outcome(connect(t, serve(t, c.steps...)).Query(t.Context(), "m", "o")), c.query)
		})
	}
}

func TestLargeResponseIsNotBlamedOnTheRequest(t *testing.T) {
	huge := respond(200, "application/json", paidBody+strings.Repeat(" ", responseMax))
	_, err := connect(t, serve(t, huge, expired)).Pay(t.Context(), purchase)
	expect(t, fmt.Sprint(err), "payswitch: outcome unknown, last response EXPIRED: the response exceeds 262144 bytes")
}

func TestRetriesKeepTheContent(t *testing.T) {
	sent := make(chan string, 3)
	record := func(next http.HandlerFunc) http.HandlerFunc {
		return func(w http.ResponseWriter, r *http.Request) {
			body, _ := io.ReadAll(r.Body)
			sent <- r.URL.Path + string(body)
			next(w, r)
		}
	}
	connect(t, serve(t, record(reset), record(stale), record(paid))).Pay(t.Context(), purchase)
	first := <-sent
	expect(t, <-sent, first)
	expect(t, <-sent, first)
}

func TestPaymentsAreRetriedUntilTheirDeadline(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
	defer cancel()
	defer time.AfterFunc(200*time.Millisecond, cancel).Stop() // ends the pause before the retry
	client := New(pausing{}, Options{})
	if _, err := client.Pay(ctx, purchase); !errors.Is(err, context.Canceled) {
		t.Error(err)
	}
}

// pausing asks for a retry after ten minutes.
type pausing struct{ Transport }

func (pausing) Attempt(context.Context, *call.Request, any) *call.Failure {
	return &call.Failure{Err: io.EOF, Again: call.Same, After: 10 * time.Minute}
}

func TestLongCallsRenewTheirTimestamp(t *testing.T) {
	sent := make(chan string, 4)
	record := func(next http.HandlerFunc) http.HandlerFunc {
		return func(w http.ResponseWriter, r *http.Request) {
			sent <- strings.Fields(r.Header.Get("Payswitch-Signature"))[1]
			time.Sleep(2 * time.Millisecond) // for a later timestamp
			next(w, r)
		}
	}
	client := connect(t, serve(t, record(stale), record(busy), stale, paid))
	expect(t, outcome(client.Pay(t.Context(), purchase)), "PAID")
	if <-sent == <-sent {
		t.Error("the stale timestamp was sent again")
	}
}

func TestOnlyUnsignedPaymentsNeedNoExpiry(t *testing.T) {
	client := connect(t, serve(t, func(w http.ResponseWriter, r *http.Request) {
		if body, _ := io.ReadAll(r.Body); strings.Contains(string(body), "time_expire") {
			t.Errorf("sent %s", body)
		}
		paid(w, r)
	}))
	r := purchase
	r.TimeExpire = time.Time{}
	expect(t, outcome(client.Pay(t.Context(), r)), "INVALID_FIELD time_expire")
	client.options.Keys = nil
	expect(t, outcome(client.Authorise(t.Context(), r)), "INVALID_FIELD time_expire")
	_, err := client.CreateLink(t.Context(), LinkRequest{MchID: "m", ID: "l", Amount: 1, Currency: "CNY"})
	expect(t, outcome(nil, err), "INVALID_FIELD time_expire")
	expect(t, outcome(client.Pay(t.Context(), r)), "PAID")
}

func TestConflictWithAPaidPaymentIsARejection(t *testing.T) {
	conflict := func(more string) http.HandlerFunc {
		body := `{"code":"IDEMPOTENCY_CONFLICT","money":"possibly","again":"never"` + more + "}"
		return respond(409, "application/problem+json", body)
	}
	withPayment, bare := conflict(`,"existing":`+paidBody), conflict("")
	client := connect(t, serve(t, withPayment, conflict(`,"field":"amount"`), bare,
		reset, withPayment, bare))
	expect(t, outcome(client.Pay(t.Context(), purchase)), "IDEMPOTENCY_CONFLICT")
	expect(t, outcome(client.Pay(t.Context(), purchase)), "IDEMPOTENCY_CONFLICT amount")
	expect(t, outcome(client.Capture(t.Context(), CaptureRequest{MchID: "m", OutTradeNo: "o", Amount: 1, Currency: "CNY"})), "IDEMPOTENCY_CONFLICT")
	expect(t, outcome(client.Pay(t.Context(), purchase)), "unknown")
	expect(t, outcome(client.ClosePayment(t.Context(), "m", "o")), "unknown")
}

func TestFailover(t *testing.T) {
	expect(t, outcome(connect(t, unreachable(t), serve(t, expired)).Pay(t.Context(), purchase)), "EXPIRED")
	client := connect(t, serve(t, html502), serve(t, paid, paid))
	for range 2 {
		expect(t, outcome(client.Pay(t.Context(), purchase)), "PAID")
	}
}

func TestOneCallersLimitMovesNoOtherCall(t *testing.T) {
	limited := respond(503, "application/problem+json", `{"code":"CHANNEL_UNAVAILABLE","money":"no","again":"same"}`)
	client := connect(t, serve(t, limited, paid), serve(t))
	client.options.FailFast = true
	expect(t, outcome(client.Pay(t.Context(), purchase)), "CHANNEL_UNAVAILABLE")
	expect(t, outcome(client.Pay(t.Context(), purchase)), "PAID")
}

func TestNothingSent(t *testing.T) {
	client := connect(t, unreachable(t))
	client.options.Timeout = 50 * time.Millisecond
	expect(t, outcome(client.Pay(t.Context(), purchase)), "NO_SITE")
	client.Close()
	if _, err := client.Pay(t.Context(), purchase); !errors.Is(err, ErrClosed) {
		t.Error(err)
	}
}

// An errgroup cancels its calls with the first one's error as the cause.
func TestCancellationByAnotherCallsRejection(t *testing.T) {
	ctx, cancel := context.WithCancelCause(t.Context())
	client := connect(t, serve(t, func(w http.ResponseWriter, r *http.Request) {
		cancel(fmt.Errorf("another order: %w", invalid("amount", "")))
		hang(w, r)
	}))
	payment, err := client.Pay(ctx, purchase)
	expect(t, outcome(payment, err), "unknown")
	if !errors.Is(err, context.Canceled) {
		t.Error(err)
	}
}

func TestWait(t *testing.T) {
	open := respond(202, "application/json", `{"state":"WAIT_PAYER","mch_id":"m","out_trade_no":"o"}`)
	prefers := func(want string) http.HandlerFunc {
		return func(w http.ResponseWriter, r *http.Request) {
			expect(t, r.Header.Get("Prefer"), want)
			open(w, r)
		}
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancels := func(w http.ResponseWriter, r *http.Request) { cancel(); open(w, r) }
	client := connect(t, serve(t, prefers("wait-for-offer=10"), prefers("wait=10"), paid, cancels))
	expect(t, outcome(client.WaitForOffer(ctx, "m", "o")), "WAIT_PAYER")
	expect(t, outcome(client.Wait(ctx, "m", "o")), "PAID")
	expect(t, outcome(client.Wait(ctx, "m", "o")), "unknown")
}

func TestFailedWaitNamesTheLastState(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), pollWait)
	defer cancel()
	open := func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Prefer") == "wait=10" {
			t.Error("the response would miss the deadline")
		}
		io.WriteString(w, `{"state":"WAIT_PAYER","mch_id":"m","out_trade_no":"o"}`)
	}
	cancels := func(w http.ResponseWriter, r *http.Request) { cancel(); hang(w, r) }
	_, err := connect(t, serve(t, open, cancels)).Wait(ctx, "m", "o")
	expect(t, fmt.Sprint(err), "payswitch: outcome unknown, last state WAIT_PAYER: context canceled")
}

func TestRejectionsNameTheFieldOnceAndTheRule(t *testing.T) {
	body := `{"code":"INVALID_FIELD","money":"no","field":"scene","detail":"scene: unknown"}`
	client := connect(t, serve(t, respond(400, "application/problem+json", body)))
	_, err := client.Query(t.Context(), "m", strings.Repeat("x", 36))
	expect(t, fmt.Sprint(err), "payswitch: rejected: INVALID_FIELD (out_trade_no): must be 1 to 32 letters, digits or _-|*")
	_, err = client.Pay(t.Context(), purchase)
	expect(t, fmt.Sprint(err), "payswitch: rejected: INVALID_FIELD (scene): unknown")
}

func TestRejectedWaitIsUnknown(t *testing.T) {
	for _, code := range []string{"UNAUTHORISED", "ORDER_NOT_FOUND"} {
		rejects := problem(code, "no", "never")
		client := connect(t, serve(t, rejects, rejects))
		expect(t, outcome(client.Wait(t.Context(), "m", "o")), "unknown")
		expect(t, outcome(client.WaitForOffer(t.Context(), "m", "o")), "unknown")
	}
}

func TestInvalidRequestsAreNotSent(t *testing.T) {
	client := connect(t, serve(t))
	for field, spoil := range map[string]func(*PaymentRequest){
		"mch_id":       func(r *PaymentRequest) { r.MchID = ".." },
		"out_trade_no": func(r *PaymentRequest) { r.OutTradeNo = "o/refunds/r" },
		"currency":     func(r *PaymentRequest) { r.Currency = "YUAN" },
		"method":       func(r *PaymentRequest) { r.Method = "" },
		"time_expire":  func(r *PaymentRequest) { r.TimeExpire = time.UnixMilli(-1) },
		"payer_token":  func(r *PaymentRequest) { r.PayerToken = strings.Repeat("x", 256) },
		"device_id":    func(r *PaymentRequest) { r.DeviceID = "a&b" },
		"subject":      func(r *PaymentRequest) { r.Subject = "\xff" },
		"tags":         func(r *PaymentRequest) { r.Tags = map[string]string{"a": strings.Repeat("%", 43)} },
	} {
		r := purchase
		spoil(&r)
		expect(t, outcome(client.Pay(t.Context(), r)), "INVALID_FIELD "+field)
	}
}

func TestFailFast(t *testing.T) {
	for _, code := range []string{"RATE_LIMITED", "CHANNEL_UNAVAILABLE", "DAILY_CAP_EXCEEDED", "CAPACITY_REACHED", "OVERLOADED"} {
		limited := problem(code, "no", "same")
		client := connect(t, serve(t, problem("DRAINING", "no", "same"), limited, limited))
		client.options.FailFast = true
		expect(t, outcome(client.Pay(t.Context(), purchase)), code)
		expect(t, outcome(client.Query(t.Context(), "m", "o")), "unknown")
	}
	client := connect(t, serve(t, html502, busy, paid, busy, paid, busy, paid))
	client.options.FailFast = true
	expect(t, outcome(client.Pay(t.Context(), purchase)), "PAID")
	expect(t, outcome(client.Resumed().Pay(t.Context(), purchase)), "PAID")
	expect(t, outcome(client.Wait(t.Context(), "m", "o")), "PAID")
}

// A slow machine only lengthens the pause.
func TestLimitsAreRetriedSlowly(t *testing.T) {
	for _, code := range []string{"RATE_LIMITED", "CHANNEL_UNAVAILABLE"} {
		client, start := connect(t, serve(t, problem(code, "no", "same"), paid)), time.Now()
		expect(t, outcome(client.Pay(t.Context(), purchase)), "PAID")
		if time.Since(start) < 250*time.Millisecond {
			t.Error(code, "was retried early")
		}
	}
}

func TestCancellationLeavesOnlyASilentServer(t *testing.T) {
	for name, c := range map[string]struct {
		connects, polls, silent, leaves bool
	}{
		"sent":                {connects: true},
		"connecting":          {},
		"silent":              {connects: true, silent: true, leaves: true},
		"drops packets":       {silent: true, leaves: true},
		"long poll":           {connects: true, polls: true, silent: true},
		"long poll, not sent": {polls: true, silent: true},
	} {
		t.Run(name, func(t *testing.T) {
			ctx, cancel := context.WithCancel(t.Context())
			var first, second script
			if c.connects {
				first = script{func(w http.ResponseWriter, r *http.Request) { cancel(); hang(w, r) }}
			}
			if c.leaves {
				second = script{paid}
			} else {
				first = append(first, paid)
			}
			client := connect(t, serve(t, first...), serve(t, second...))
			transport := client.transport.(*httpTransport)
			transport.silenceMax = time.Hour
			if c.silent {
				transport.silenceMax = 0
			}
			transport.pool.DialContext = func(_ context.Context, network, address string) (net.Conn, error) {
				if !c.connects && ctx.Err() == nil {
					cancel()
					return nil, net.ErrClosed
				}
				return net.Dial(network, address)
			}
			if c.polls {
				client.Wait(ctx, "m", "o")
			} else {
				client.Pay(ctx, purchase)
			}
			expect(t, outcome(client.Pay(t.Context(), purchase)), "PAID")
			expect(t, transport.silence.total.String(), "0s")
		})
	}
}

func TestSilenceIsTheTimeSpentWaitingSinceTheLastResponse(t *testing.T) {
	var s silence
	at := func(second int64) time.Time { return time.Unix(second, 0) }
	expect(t, s.add(at(0), at(1)).String(), "1s")
	expect(t, s.add(at(0), at(1)).String(), "1s")   // concurrent calls
	expect(t, s.add(at(60), at(61)).String(), "2s") // after an idle minute
	s.reset(at(70))
	expect(t, s.add(at(65), at(71)).String(), "1s")
}

func TestResumedCallsStartInDoubt(t *testing.T) {
	client := connect(t, serve(t, expired, expired, expired))
	expect(t, outcome(client.Resumed().Pay(t.Context(), purchase)), "unknown")
	expect(t, outcome(client.Resumed().Pay(t.Context(), PaymentRequest{})), "unknown")
	expect(t, outcome(client.Resumed().Query(t.Context(), "m", "o")), "EXPIRED")
	expect(t, outcome(client.Pay(t.Context(), purchase)), "EXPIRED")
	client.Resumed().Close()
	expect(t, outcome(client.Resumed().Pay(t.Context(), purchase)), "unknown")
}

func TestStoredRequestsAreUnchanged(t *testing.T) {
	full := purchase
	full.TimeExpire, full.ClientIP, full.Subject = time.Now(), netip.IPv6Loopback(), "茶 <&>"
	for _, stored := range []PaymentRequest{purchase, full} {
		var loaded PaymentRequest
		text, _ := json.Marshal(stored)
		if err := json.Unmarshal(text, &loaded); err != nil || !reflect.DeepEqual(loaded.request("pay"), stored.request("pay")) {
			t.Error(loaded, err)
		}
	}
}

func resume[R, T any](t *testing.T, call func(context.Context, R) (T, error), stored string) {
	var request R
	if err := json.Unmarshal([]byte(stored), &request); err != nil {
		t.Fatal(err)
	}
	_, err := call(t.Context(), request)
	expect(t, outcome(nil, err), "unknown")
}

// Release 0.9.0 stored these texts, so they must resume in every release.
func TestRequestsStoredByAReleaseResume(t *testing.T) {
	const (
		order   = `{"MchID":"m","OutTradeNo":"o",`
		money   = `"Amount":5,"Currency":"CNY",`
		expiry  = `"TimeExpire":"1970-01-01T08:00:09.123456789+08:00",`
		payment = order + money + `"Method":"CARD","Scene":"WEB",` + expiry
		sent    = ` {"amount":5,"currency":"CNY",`
		sentPay = "payments/m/o" + sent + `"method":"CARD","scene":"WEB","time_expire":9123`
	)
	sends := func(want string) *Client {
		return connect(t, serve(t, func(w http.ResponseWriter, r *http.Request) {
			body, _ := io.ReadAll(r.Body)
			expect(t, r.RequestURI+" "+string(body), "/v1/"+want)
			expired(w, r)
		})).Resumed()
	}
	resume(t, sends(sentPay+"}").Pay,
		payment+`"PayerToken":"","ClientIP":"","DeviceID":"","Subject":"","Notify":false,"Tags":null}`)
	resume(t, sends(sentPay+`,"payer_token":"t","client_ip":"10.1.2.3","device_id":"d","notify":"yes","subject":"茶 \u0026","tags":{"a":"b"}}`).Pay,
		payment+`"PayerToken":"t","ClientIP":"10.1.2.3","DeviceID":"d","Subject":"茶 \u0026","Notify":true,"Tags":{"a":"b"}}`)
	resume(t, sends(`payments/m/o/capture {"amount":5,"currency":"CNY"}`).Capture,
		order+`"Amount":5,"Currency":"CNY"}`)
	resume(t, sends("payments/m/o/refunds/r"+sent+`"reason":"x"}`).Refund,
		order+`"OutRefundNo":"r",`+money+`"Reason":"x"}`)
	resume(t, sends("payments/m/o/shares/s"+sent+`"description":"x","receiver":"r"}`).Share,
		order+`"OutShareNo":"s",`+money+`"Receiver":"r","Description":"x","Finish":false}`)
	resume(t, sends(`payments/m/o/shares/s {"finish":true}`).Share,
		order+`"OutShareNo":"s","Amount":0,"Currency":"","Receiver":"","Description":"","Finish":true}`)
	resume(t, sends("links/m/l"+sent+`"time_expire":9123,"subject":"x","tags":{"a":"b"},"return_url":"u"}`).CreateLink,
		`{"MchID":"m","ID":"l",`+money+`"Subject":"x",`+expiry+`"ReturnURL":"u","Tags":{"a":"b"}}`)
}

func TestHeadersAndRequestIDs(t *testing.T) {
	type key struct{}
	sent := make(chan http.Header, 3)
	record := func(next http.HandlerFunc) http.HandlerFunc {
		return func(w http.ResponseWriter, r *http.Request) { sent <- r.Header; next(w, r) }
	}
	client, _ := NewHTTP(HTTPConfig{
		URLs: []string{serve(t, record(reset), record(expired), record(expired))},
		Headers: func(ctx context.Context, header http.Header) {
			pair := ctx.Value(key{}).([2]string)
			header.Set(pair[0], pair[1])
		},
	})
	defer client.Close()
	pay := func(name, value string) error {
		_, err := client.Pay(context.WithValue(t.Context(), key{}, [2]string{name, value}), purchase)
		return err
	}
	id := pay("traceparent", "t").(*OutcomeUnknownError).RequestID
	expect(t, fmt.Sprint(len(id)), "36")
	for range 2 {
		header := <-sent
		expect(t, header.Get("traceparent")+header.Get("X-Request-Id"), "t"+id)
	}
	expect(t, pay("x-request-id", "mine").(*RejectedError).RequestID, "mine")
	expect(t, fmt.Sprint((<-sent)["X-Request-Id"]), "[mine]")
	for name, value := range map[string]string{"authorization": "x", "Payswitch-Signature": "x", "a b": "x", "a": "x\r\ny: z"} {
		expect(t, outcome(nil, pay(name, value)), "INVALID_FIELD header")
	}
}

func TestAgreementsAreUnsignedAndNameTheirScene(t *testing.T) {
	step := func(line string) http.HandlerFunc {
		return func(w http.ResponseWriter, r *http.Request) {
			expect(t, r.Method+" "+r.RequestURI+r.Header.Get("Payswitch-Signature"), line+"?sign_scene=A%7CB")
			io.WriteString(w, `{"state":"ACTIVE","mch_id":"m","out_trade_no":"o","agreement_no":"7","wallet":"alipay"}`)
		}
	}
	client := connect(t, serve(t, step("GET /v1/payments/m/o/agreement"), reset, step("POST /v1/payments/m/o/agreement/cancel")))
	if it, err := client.QueryAgreement(t.Context(), "m", "o", "A|B"); err != nil || it.Number != "7" || it.Wallet != "alipay" {
		t.Error(it, err)
	}
	if _, err := client.CancelAgreement(t.Context(), "m", "o", "A|B"); err != nil {
		t.Error(err)
	}
}

func TestSigningsAndNoticesNameTheirSceneAndAccount(t *testing.T) {
	step := func(want string) http.HandlerFunc {
		return func(w http.ResponseWriter, r *http.Request) {
			body, _ := io.ReadAll(r.Body)
			expect(t, r.Method+" "+r.RequestURI+r.Header.Get("Payswitch-Signature")+" "+string(body), want)
			io.WriteString(w, `{"state":"ABSENT","mch_id":"m","out_trade_no":"o","signing_id":"s",
				"sign_scene":"1","account":"2/3","offer":{"kind":2,"data":"https://a"}}`)
		}
	}
	const names = "?account=2%2F3&sign_scene=1 "
	client := connect(t, serve(t, paid, step(`PUT /v1/agreements/m/s {"offer":"page","tags":{"a":"b"},"outerid":"茶"}`),
		step("GET /v1/agreements/m/s"+names), step("POST /v1/agreements/m/s/notice"+names+`{"amount":5}`),
		step("POST /v1/agreements/m/s/cancel"+names+"{}"), step(`POST /v1/payments/m/o/agreement/notice?sign_scene=1 {"amount":5}`)))
	request := SigningRequest{MchID: "m", SigningID: "s", Form: SigningPage, Tags: map[string]string{"a": "b"}, OuterID: "茶"}
	signing, err := client.OfferSigning(t.Context(), request)
	if err != nil || signing.Offer.Kind != OfferLink {
		t.Fatal(signing, err)
	}
	_, queried := client.QuerySigning(t.Context(), signing.SigningRef)
	_, notified := client.SendSigningNotice(t.Context(), signing.SigningRef, 5)
	_, cancelled := client.CancelSigning(t.Context(), signing.SigningRef)
	_, ofPayment := client.SendAgreementNotice(t.Context(), "m", "o", "1", 5)
	expect(t, fmt.Sprint(errors.Join(queried, notified, cancelled, ofPayment)), "<nil>")
	_, err = client.QuerySigning(t.Context(), SigningRef{MchID: "m", SigningID: "a/b"})
	expect(t, outcome(nil, err), "INVALID_FIELD signing_id")
}

func TestPortalSessionsAreUnsignedAndCarryOnlyTheGivenRights(t *testing.T) {
	step := func(want string) http.HandlerFunc {
		return func(w http.ResponseWriter, r *http.Request) {
			body, _ := io.ReadAll(r.Body)
			expect(t, r.Method+" "+r.RequestURI+r.Header.Get("Payswitch-Signature"), "POST /v1/portal-sessions/m")
			expect(t, string(body), want)
			io.WriteString(w, `{"url":"https://qr.example/m/#t","expires_ms":7}`)
		}
	}
	store := ""
	requests := []PortalSessionRequest{
		{MchID: "m", User: "u"},
		{MchID: "m", User: "u", Store: &store},
		{MchID: "m", User: "u", RefundLimits: map[string]int64{"CNY": 5}, Codes: true, ReturnURL: "https://a"},
	}
	client := connect(t, serve(t, reset, paid, step(`{"user":"u"}`), step(`{"user":"u","store":""}`),
		step(`{"user":"u","refund_limits":{"CNY":5},"codes":true,"return_url":"https://a"}`),
		reset, problem("INVALID_FIELD", "no", "never")))
	for _, request := range requests {
		it, err := client.CreatePortalSession(t.Context(), request)
		if err != nil || it.URL != "https://qr.example/m/#t" || it.Expires != 7 {
			t.Error(it, err)
		}
	}
	// The lost attempt has changed nothing, so the rejection is conclusive.
	_, err := client.CreatePortalSession(t.Context(), requests[0])
	expect(t, outcome(&Payment{}, err), "INVALID_FIELD")
}

func TestListAcceptsLargePagesButNoForeignBody(t *testing.T) {
	client := connect(t, serve(t, respond(200, "application/json", "{}"), func(w http.ResponseWriter, r *http.Request) {
		expect(t, r.RequestURI+r.Header.Get("Payswitch-Signature"), "/v1/payments/m?tag.a=%2B%26")
		io.WriteString(w, strings.Repeat(" ", responseMax)+`{"lines":[],"next":"n","deleted_before":7}`)
	}))
	if page, err := client.List(t.Context(), "m", url.Values{"tag.a": {"+&"}}); err != nil || page.Next != "n" || page.DeletedBefore != 7 {
		t.Error(page, err)
	}
}
