// Command pay makes one payment over HTTP. Its argument is the order ID.
package main

import (
	"context"
	"fmt"
	"log"
	"os"

	"payswitch"
)

func main() {
	if len(os.Args) != 2 {
		log.Fatal("usage: PAYSWITCH_URL=... PAYSWITCH_TOKEN=... pay ORDER_ID")
	}
	client, err := payswitch.NewHTTP(payswitch.HTTPConfig{
		URLs: []string{os.Getenv("PAYSWITCH_URL")}, Token: os.Getenv("PAYSWITCH_TOKEN"),
		FailFast: true})
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()
	payment, err := client.Pay(context.Background(), payswitch.PaymentRequest{
		MchID: "M000001", OutTradeNo: os.Args[1], Amount: 1250, Currency: "CNY",
		Method: payswitch.MethodCard, Scene: payswitch.SceneWeb, PayerToken: "tok_5f3c",
	})
	if err != nil {
		log.Fatal(err) // a *RejectedError or an *OutcomeUnknownError
	}
	fmt.Println(payment.State, payment.TransactionID)
}
