// Calls a site with the generated clients. tests/python/generated_clients.py checks the output.
//
// Arguments: PAYMENTS_URL ADMIN_URL UNIQUE_NAME TAG.METHOD...
package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"net/http"
	"os"
	"reflect"
	"strings"
	"time"

	"generated/admin"
	"generated/payments"
)

const merchant = "M000001"

func main() {
	config := payments.NewConfiguration()
	config.Servers[0].URL = os.Args[1]
	token := strings.TrimSpace(string(must(os.ReadFile("http.token"))))
	ctx := context.WithValue(context.Background(), payments.ContextAccessToken, token)
	client, operator, name := payments.NewAPIClient(config), adminClient(os.Args[2]), os.Args[3]
	pay(ctx, client, name)
	report(ctx, client.ReportsAPI, name)
	onboard(context.Background(), operator.MerchantsAPI, name)
	for _, it := range os.Args[4:] {
		query(operator, it)
	}
}

func pay(ctx context.Context, client *payments.APIClient, order string) {
	request := payments.NewPayRequest(1250, "CNY", "WALLET", "APP")
	request.SetPayerToken("tok_1")
	request.SetTags(map[string]string{"store": order})
	request.SetNotify(payments.BoolAsPayRequestNotify(payments.PtrBool(true)))
	body(client.PaymentsAPI.Pay(ctx, merchant, order).PayRequest(*request).Execute())
	paid, response, err := client.PaymentsAPI.Query(ctx, merchant, order).Prefer("wait=30").XRequestId("request-1").Execute()
	must(paid, err)
	fmt.Println("pay", paid.State, paid.Amount, paid.GetFinishedAt() > 1<<40, response.Header.Get("X-Request-Id"))

	request.Amount++
	_, _, err = client.PaymentsAPI.Pay(ctx, merchant, order).PayRequest(*request).Execute()
	problem := err.(*payments.GenericOpenAPIError).Model().(payments.Problem)
	var existing payments.Payment = problem.GetExisting()
	fmt.Println("conflict", problem.Status, problem.Code, existing.State)
	_, _, err = client.PaymentsAPI.Close(ctx, merchant, order).Execute()
	fmt.Println("close", err.(*payments.GenericOpenAPIError).Model().(payments.Problem).Code)

	body(client.RefundsAPI.Refund(ctx, merchant, order, order).RefundRequest(*payments.NewRefundRequest(250, "CNY")).Execute())
	refund := body(client.RefundsAPI.QueryRefund(ctx, merchant, order, order).Prefer("wait=30").Execute())
	fmt.Println("refund", refund.State, refund.Amount)
}

func report(ctx context.Context, api *payments.ReportsAPIService, order string) {
	list := api.List(ctx, merchant).Kind("payment").Tags(map[string]string{"tag.store": order})
	for len(body(list.Execute()).Lines) == 0 {
		time.Sleep(200 * time.Millisecond)
	}
	for _, line := range body(list.Execute()).Lines {
		fmt.Println("list", line.Kind, line.Amount)
	}
	file := must(io.ReadAll(body(api.Export(ctx, merchant).Execute())))
	fmt.Println("export", strings.Contains(string(file), order))
	receipt, response, err := api.Receipt(ctx, merchant, order).Execute()
	for must(response, err).StatusCode == http.StatusAccepted {
		time.Sleep(200 * time.Millisecond)
		receipt, response, err = api.Receipt(ctx, merchant, order).Execute()
	}
	fmt.Println("receipt", len(strings.Split(receipt, ".")), body(api.ReceiptKeys(ctx).Execute()).Keys[0].Crv)
}

func adminClient(url string) *admin.APIClient {
	settings := &tls.Config{RootCAs: x509.NewCertPool()}
	settings.RootCAs.AppendCertsFromPEM(must(os.ReadFile("certs/ca.pem")))
	settings.Certificates = []tls.Certificate{must(tls.LoadX509KeyPair("certs/admin.pem", "certs/admin.key"))}
	config := admin.NewConfiguration()
	config.Servers[0].URL = url
	config.HTTPClient = &http.Client{Transport: &http.Transport{TLSClientConfig: settings}}
	return admin.NewAPIClient(config)
}

func onboard(ctx context.Context, api *admin.MerchantsAPIService, id string) {
	body(api.PostMerchant(ctx).MerchantSpec(*admin.NewMerchantSpec(id)).Execute())
	fmt.Println("merchant", body(api.GetMerchant(ctx).Mch(id).Execute()).GetStatus())
	_, response, err := api.GetMerchant(ctx).Mch("nobody").Execute()
	fmt.Println("error", response.StatusCode, err.(*admin.GenericOpenAPIError).Model().(admin.ErrorBody).Error.Code)
}

func query(client *admin.APIClient, name string) {
	tag, method, _ := strings.Cut(name, ".")
	api, index := reflect.ValueOf(client).Elem().FieldByName(tag+"API"), 0
	for !strings.EqualFold(api.Type().Method(index).Name, method) {
		index++
	}
	request := api.Method(index).Call([]reflect.Value{reflect.ValueOf(context.Background())})[0]
	if err := request.MethodByName("Execute").Call(nil)[2]; !err.IsNil() {
		panic(fmt.Sprint(name, ": ", err))
	}
}

func body[T any](value T, _ *http.Response, err error) T {
	return must(value, err)
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}
