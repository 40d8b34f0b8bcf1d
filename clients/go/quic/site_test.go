package quic

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync/atomic"
	"testing"
	"time"

	quicgo "github.com/quic-go/quic-go"

	"payswitch"
)

const (
	patience     = 30 * time.Second
	testInFlight = 2
)

// world is a client with scripted sites, which have one shard.
type world struct {
	*testing.T
	client   *Client
	sites    map[int]*fakeSite
	received chan received
}

type fakeSite struct {
	net.PacketConn
	muted   atomic.Bool
	removed atomic.Uint32 // what its HELLO reports as forced out
	conn    atomic.Pointer[quicgo.Conn]
	control atomic.Pointer[quicgo.SendStream]
}

func (s *fakeSite) WriteTo(packet []byte, to net.Addr) (int, error) {
	if s.muted.Load() {
		return len(packet), nil
	}
	return s.PacketConn.WriteTo(packet, to)
}

// ReadFrom puts every site behind a tunnel that drops IPv4 packets above 1,280 bytes.
func (s *fakeSite) ReadFrom(packet []byte) (int, net.Addr, error) {
	const headers = 28
	for {
		if n, from, err := s.PacketConn.ReadFrom(packet); err != nil || headers+n <= 1280 {
			return n, from, err
		}
	}
}

type received struct {
	frame
	site   int
	stream *quicgo.Stream
}

func (r received) send(kind byte, body writer) {
	r.stream.Write(frame{kind, r.correlation, body}.appendTo(nil))
}

func (r received) respond(body writer) { r.send(r.kind|kindReply, body) }

func (w writer) u16(n uint16) writer { return le.AppendUint16(w, n) }

func reply(code uint16, state int) writer { return hinting(code, state, 0) }

func hinting(code uint16, state, leader int) writer {
	w := writer{}.u16(code).u8(state).u8(0).u32(0).u64(1).i64(5).i64(0).i64(0).u64(0)
	return w.u16(0).u16(1).raw("CNY").u8(leader).text("").text("")
}

func paidEvent(id uint64) writer {
	return writer{}.u64(id).u32(1).u8(3).u8(0).u16(0).u64(1).i64(5).u64(1).raw("CNY").text("m").text("o").text("")
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// start runs a site for each cluster ID, and waits until the client has tried them all.
func start(t *testing.T, clusters ...uint64) *world {
	t.Parallel()
	w := &world{T: t, sites: map[int]*fakeSite{}, received: make(chan received, 16)}
	config := Config{Sites: map[int]string{}, TLS: &tls.Config{RootCAs: x509.NewCertPool()}}
	// No test may pass merely because an attempt has timed out.
	config.Timeout, config.AttemptTimeout, config.Logger = time.Hour, time.Hour, slog.New(slog.DiscardHandler)
	keys := []payswitch.Key{must(payswitch.HMACKey(1, make([]byte, 32)))}
	config.Keys = func(string) []payswitch.Key { return keys }
	for i, cluster := range clusters {
		config.Sites[i+1] = w.listen(i+1, cluster, config.TLS.RootCAs)
	}
	w.client = must(Dial(t.Context(), config))
	t.Cleanup(func() { w.client.Close() })
	for _, s := range w.client.cluster.sites {
		w.await(func() bool { return s.conn.Load() != nil || s.failure.Load() != nil })
	}
	return w
}

func (w *world) listen(id int, cluster uint64, roots *x509.CertPool) string {
	public, private, _ := ed25519.GenerateKey(nil)
	name := fmt.Sprintf("site-%d.site.payswitch", id)
	template := &x509.Certificate{DNSNames: []string{name}, NotAfter: time.Now().Add(time.Hour)}
	der := must(x509.CreateCertificate(rand.Reader, template, template, public, private))
	roots.AddCert(must(x509.ParseCertificate(der)))
	s := &fakeSite{PacketConn: must(net.ListenPacket("udp", "127.0.0.1:0"))}
	w.sites[id] = s
	listener := must(quicgo.Listen(s, &tls.Config{
		Certificates: []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: private}},
		NextProtos:   []string{"payswitch/1"},
	}, nil))
	w.Cleanup(func() { listener.Close(); s.Close() })
	go func() {
		for conn, err := listener.Accept(w.Context()); err == nil; conn, err = listener.Accept(w.Context()) {
			if control, err := conn.OpenUniStream(); err == nil {
				s.conn.Store(conn)
				s.control.Store(control)
				s.tell(kindHello, writer{}.u32(testInFlight).u16(1).u8(id).u8(3).u64(0).u64(cluster).part(35, 4).u32(s.removed.Load()))
				go w.serve(id, conn)
			}
		}
	}()
	return s.LocalAddr().String()
}

func (w *world) serve(site int, conn *quicgo.Conn) {
	for stream, err := conn.AcceptStream(w.Context()); err == nil; stream, err = conn.AcceptStream(w.Context()) {
		go func(stream *quicgo.Stream) {
			for f, err := readFrame(stream); err == nil; f, err = readFrame(stream) {
				w.received <- received{f, site, stream}
			}
		}(stream)
	}
}

func (s *fakeSite) tell(kind byte, body writer) {
	s.control.Load().Write(frame{kind: kind, body: body}.appendTo(nil))
}

func (w *world) await(ready func() bool) {
	w.Helper()
	ctx, cancel := context.WithTimeout(w.Context(), patience)
	defer cancel()
	if err := w.client.cluster.await(ctx, ready); err != nil {
		w.Fatal(err)
	}
}

func (w *world) conn(site int) *conn { return w.client.cluster.sites[site-1].conn.Load() }

// lead returns once the client has read this claim, and all of the site's earlier control frames.
func (w *world) lead(site int, term uint64) {
	w.sites[site].tell(kindLeader, writer{}.u16(1).u16(0).u8(site).u64(term))
	w.await(func() bool { l := w.conn(site).leaders[0].Load(); return l != nil && l.term == term })
}

func next[T any](w *world, from <-chan T) (value T) {
	w.Helper()
	select {
	case value = <-from:
	case <-time.After(patience):
		w.Fatal("nothing arrives")
	}
	return value
}

func (w *world) requestAt(site int) received {
	w.Helper()
	r := next(w, w.received)
	expect(w.T, r.site, site)
	return r
}

// pay starts a payment, and delivers its state, its rejection's code or "unknown".
func (w *world) pay(ctx context.Context) <-chan string {
	outcome := make(chan string, 1)
	go func() {
		payment, err := w.client.Pay(ctx, payswitch.PaymentRequest{
			MchID: "m", OutTradeNo: "o", Amount: 5, Currency: "CNY",
			Method: payswitch.MethodCard, Scene: payswitch.SceneWeb, TimeExpire: time.Now(),
		})
		if rejected, ok := errors.AsType[*payswitch.RejectedError](err); ok {
			outcome <- string(rejected.Code)
		} else if err != nil {
			outcome <- "unknown"
		} else {
			outcome <- string(payment.State)
		}
	}()
	return outcome
}
