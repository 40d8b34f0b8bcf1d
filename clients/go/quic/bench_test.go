package quic

import (
	"encoding/hex"
	"os"
	"runtime"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"payswitch"
)

// BenchmarkPay makes signed payments from 1,024 goroutines, at a site from "payswitch init".
func BenchmarkPay(b *testing.B) {
	address, certs := os.Getenv("PAYSWITCH_SITE"), os.Getenv("PAYSWITCH_CERTS")
	if address == "" {
		b.Skip("needs PAYSWITCH_SITE, PAYSWITCH_CERTS and PAYSWITCH_SECRET")
	}
	keys := []payswitch.Key{must(payswitch.HMACKey(1, must(hex.DecodeString(os.Getenv("PAYSWITCH_SECRET")))))}
	client := must(Dial(b.Context(), Config{
		Sites: map[int]string{1: address},
		TLS:   must(LoadTLS(certs+"/ca.pem", certs+"/gw-1.pem", certs+"/gw-1.key")),
		Keys:  func(string) []payswitch.Key { return keys },
	}))
	defer client.Close()
	var order, paid atomic.Int64
	order.Store(time.Now().UnixNano())
	b.SetParallelism(1024 / runtime.GOMAXPROCS(0))
	b.ReportAllocs()
	b.ResetTimer()
	b.RunParallel(func(pb *testing.PB) {
		for pb.Next() {
			payment, err := client.Pay(b.Context(), payswitch.PaymentRequest{
				MchID: "M000001", OutTradeNo: strconv.FormatInt(order.Add(1), 10), Amount: 1250, Currency: "CNY",
				Method: payswitch.MethodCard, Scene: payswitch.SceneWeb, PayerToken: "tok_5f3c",
				TimeExpire: time.Now().Add(time.Hour),
			})
			if err == nil && payment.State == payswitch.StatePaid {
				paid.Add(1)
			}
		}
	})
	b.ReportMetric(float64(paid.Load())/b.Elapsed().Seconds(), "paid/s")
	b.ReportMetric(float64(int64(b.N)-paid.Load()), "unpaid")
}
