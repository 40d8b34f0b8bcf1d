// Command driver connects the client to clients/scenario, whose README describes the protocol.
package main

import (
	"context"
	"encoding/hex"
	"encoding/json"
	"errors"
	"io"
	"log"
	"net/http"
	"net/netip"
	"net/url"
	"os"
	"sync"
	"time"

	"payswitch"
	"payswitch/quic"
)

type settings struct {
	Transport, Token, CA, Cert, Key string
	URLs, Sites                     []string
	AttemptTimeoutMs                int64 `json:"attempt_timeout_ms"`
	Keys                            map[string]struct {
		ID                uint32
		Algorithm, Secret string
	}
}

type request struct {
	TimeoutMs   int64      `json:"timeout_ms"`
	MchID       string     `json:"mch_id"`
	OutTradeNo  string     `json:"out_trade_no"`
	OutRefundNo string     `json:"out_refund_no"`
	OutShareNo  string     `json:"out_share_no"`
	TimeExpire  int64      `json:"time_expire"`
	PayerToken  string     `json:"payer_token"`
	ClientIP    netip.Addr `json:"client_ip"`
	DeviceID    string     `json:"device_id"`
	SignScene   string     `json:"sign_scene"`
	SigningID   string     `json:"signing_id"`

	ID, Amount              int64
	Method                  payswitch.Method
	Scene                   payswitch.Scene
	Notify, Finish, Resumed bool
	Tags, Headers, Filters  map[string]string
	Portal                  payswitch.PortalSessionRequest

	Op, Currency, Subject, Reason, Receiver, Description, Secret, Body, Account string
}

type object = map[string]any

type driver struct {
	*payswitch.Client
	quic   *quic.Client
	output sync.Mutex
}

func main() {
	in := json.NewDecoder(os.Stdin)
	var s settings
	check(in.Decode(&s))
	d := connect(s)
	defer d.Close()
	for {
		var r request
		err := in.Decode(&r)
		if err == io.EOF {
			return
		}
		check(err)
		go func() {
			ctx, cancel := context.WithTimeout(context.Background(), time.Duration(r.TimeoutMs)*time.Millisecond)
			defer cancel()
			reply := describe(d.run(ctx, r))
			reply["id"] = r.ID
			check(d.print(reply))
		}()
	}
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func connect(s settings) *driver {
	keys := map[string][]payswitch.Key{}
	for mchID, key := range s.Keys {
		newKey := payswitch.HMACKey
		if key.Algorithm == "ed25519" {
			newKey = payswitch.Ed25519Key
		}
		keys[mchID] = []payswitch.Key{must(newKey(key.ID, must(hex.DecodeString(key.Secret))))}
	}
	options := payswitch.Options{
		AttemptTimeout: time.Duration(s.AttemptTimeoutMs) * time.Millisecond,
		Keys:           func(mchID string) []payswitch.Key { return keys[mchID] },
	}
	if s.Transport == "http" {
		config := payswitch.HTTPConfig{URLs: s.URLs, Token: s.Token, Options: options}
		return &driver{Client: must(payswitch.NewHTTP(config))}
	}
	config := quic.Config{Sites: map[int]string{}, TLS: must(quic.LoadTLS(s.CA, s.Cert, s.Key)), Options: options}
	for i, address := range s.Sites {
		config.Sites[i+1] = address
	}
	client, err := quic.Dial(context.Background(), config)
	if err != nil { // handshakes can time out on a busy machine
		client = must(quic.Dial(context.Background(), config))
	}
	return &driver{Client: client.Client, quic: client}
}

func (d *driver) print(line object) error {
	d.output.Lock()
	defer d.output.Unlock()
	return json.NewEncoder(os.Stdout).Encode(line)
}

func describe(value any, err error) object {
	if rejected, ok := errors.AsType[*payswitch.RejectedError](err); ok {
		reply := object{"result": "rejected", "code": rejected.Code, "detail": err.Error()}
		if rejected.Existing != nil {
			reply["existing"] = rejected.Existing.State
		}
		return reply
	}
	if unknown, ok := errors.AsType[*payswitch.OutcomeUnknownError](err); ok {
		reply := object{"result": "unknown", "detail": err.Error()}
		if unknown.Last != nil && unknown.Last.Existing != nil {
			reply["existing"] = unknown.Last.Existing.State
		}
		return reply
	}
	if errors.Is(err, payswitch.ErrWebhookSignature) {
		return object{"result": "rejected"}
	}
	check(err)
	reply := object{"result": "ok"}
	check(json.Unmarshal(must(json.Marshal(value)), &reply))
	if payment, ok := value.(*payswitch.Payment); ok && payment.Offer != nil {
		reply["offer"] = payment.Offer.Data
	}
	if signing, ok := value.(*payswitch.Signing); ok && signing.Offer != nil {
		reply["offer"] = signing.Offer.Data
	}
	return reply
}

func (r request) payment() payswitch.PaymentRequest {
	return payswitch.PaymentRequest{
		MchID: r.MchID, OutTradeNo: r.OutTradeNo, Amount: r.Amount, Currency: r.Currency,
		Method: r.Method, Scene: r.Scene, TimeExpire: time.UnixMilli(r.TimeExpire), PayerToken: r.PayerToken,
		ClientIP: r.ClientIP, DeviceID: r.DeviceID, Subject: r.Subject, Notify: r.Notify, Tags: r.Tags,
	}
}

func (r request) signing() payswitch.SigningRef {
	return payswitch.SigningRef{MchID: r.MchID, SigningID: r.SigningID, Scene: r.SignScene, Account: r.Account}
}

func (d *driver) run(ctx context.Context, r request) (any, error) {
	switch r.Op {
	case "list":
		filters := url.Values{}
		for name, value := range r.Filters {
			filters.Set(name, value)
		}
		return d.List(ctx, r.MchID, filters)
	case "list_refunds":
		return d.ListRefunds(ctx, r.MchID, r.OutTradeNo)
	case "pay":
		if r.Resumed {
			var loaded payswitch.PaymentRequest
			check(json.Unmarshal(must(json.Marshal(r.payment())), &loaded))
			return d.Resumed().Pay(ctx, loaded)
		}
		return d.Pay(ctx, r.payment())
	case "authorise":
		return d.Authorise(ctx, r.payment())
	case "capture":
		return d.Capture(ctx, payswitch.CaptureRequest{
			MchID: r.MchID, OutTradeNo: r.OutTradeNo, Amount: r.Amount, Currency: r.Currency,
		})
	case "query":
		return d.Query(ctx, r.MchID, r.OutTradeNo)
	case "wait":
		return d.Wait(ctx, r.MchID, r.OutTradeNo)
	case "close":
		return d.ClosePayment(ctx, r.MchID, r.OutTradeNo)
	case "reverse":
		return d.Reverse(ctx, r.MchID, r.OutTradeNo)
	case "refund":
		return d.Refund(ctx, payswitch.RefundRequest{
			MchID: r.MchID, OutTradeNo: r.OutTradeNo, OutRefundNo: r.OutRefundNo,
			Amount: r.Amount, Currency: r.Currency, Reason: r.Reason,
		})
	case "query_refund":
		return d.QueryRefund(ctx, r.MchID, r.OutTradeNo, r.OutRefundNo)
	case "wait_refund":
		return d.WaitRefund(ctx, r.MchID, r.OutTradeNo, r.OutRefundNo)
	case "share":
		return d.Share(ctx, payswitch.ShareRequest{
			MchID: r.MchID, OutTradeNo: r.OutTradeNo, OutShareNo: r.OutShareNo, Amount: r.Amount,
			Currency: r.Currency, Receiver: r.Receiver, Description: r.Description, Finish: r.Finish,
		})
	case "query_share":
		return d.QueryShare(ctx, r.MchID, r.OutTradeNo, r.OutShareNo)
	case "wait_share":
		return d.WaitShare(ctx, r.MchID, r.OutTradeNo, r.OutShareNo)
	case "create_link":
		return d.CreateLink(ctx, payswitch.LinkRequest{
			MchID: r.MchID, ID: r.OutTradeNo, Amount: r.Amount, Currency: r.Currency,
			Subject: r.Subject, TimeExpire: time.UnixMilli(r.TimeExpire),
		})
	case "query_link":
		return d.QueryLink(ctx, r.MchID, r.OutTradeNo)
	case "close_link":
		return d.CloseLink(ctx, r.MchID, r.OutTradeNo)
	case "query_agreement":
		return d.QueryAgreement(ctx, r.MchID, r.OutTradeNo, r.SignScene)
	case "cancel_agreement":
		return d.CancelAgreement(ctx, r.MchID, r.OutTradeNo, r.SignScene)
	case "offer_signing":
		return d.OfferSigning(ctx, payswitch.SigningRequest{
			MchID: r.MchID, SigningID: r.SigningID, Form: payswitch.SigningMiniProgram, Tags: r.Tags,
		})
	case "query_signing":
		return d.QuerySigning(ctx, r.signing())
	case "signing_notice":
		return d.SendSigningNotice(ctx, r.signing(), r.Amount)
	case "cancel_signing":
		return d.CancelSigning(ctx, r.signing())
	case "portal_session":
		r.Portal.MchID = r.MchID
		return d.CreatePortalSession(ctx, r.Portal)
	case "subscribe":
		go d.quic.Subscribe(context.Background(), func(_ context.Context, event *payswitch.Event) error {
			return d.print(object{"event": event})
		})
		return object{}, nil
	case "verify_webhook":
		header := http.Header{}
		for name, value := range r.Headers {
			header.Set(name, value)
		}
		return payswitch.VerifyWebhook(r.Secret, header, []byte(r.Body))
	}
	return nil, errors.New("unknown operation " + r.Op)
}
