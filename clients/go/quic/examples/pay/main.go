// Command pay makes one signed payment over QUIC, at a site from "payswitch init".
package main

import (
	"context"
	"encoding/hex"
	"fmt"
	"log"
	"os"
	"time"

	"payswitch"
	"payswitch/quic"
)

func main() {
	if len(os.Args) != 4 {
		log.Fatal("usage: PAYSWITCH_SECRET=... pay HOST:PORT CERTS_DIRECTORY ORDER_ID")
	}
	ctx, address, certs, order := context.Background(), os.Args[1], os.Args[2], os.Args[3]
	key := must(payswitch.HMACKey(1, must(hex.DecodeString(os.Getenv("PAYSWITCH_SECRET")))))
	client := must(quic.Dial(ctx, quic.Config{
		Sites:    map[int]string{1: address},
		TLS:      must(quic.LoadTLS(certs+"/ca.pem", certs+"/gw-1.pem", certs+"/gw-1.key")),
		Keys:     func(string) []payswitch.Key { return []payswitch.Key{key} },
		FailFast: true,
	}))
	defer client.Close()
	payment := must(client.Pay(ctx, payswitch.PaymentRequest{
		MchID: "M000001", OutTradeNo: order, Amount: 1250, Currency: "CNY",
		Method: payswitch.MethodCard, Scene: payswitch.SceneWeb, PayerToken: "tok_5f3c",
		TimeExpire: time.Now().Add(30 * time.Minute), // a signed payment needs it
	}))
	if !payment.Final {
		payment = must(client.Wait(ctx, "M000001", order))
	}
	fmt.Println(payment.State, payment.TransactionID)
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}
