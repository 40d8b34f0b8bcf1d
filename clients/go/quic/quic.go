// Package quic connects a gateway to payswitch over QUIC. It is a separate module, so that users of
// the HTTP API do not depend on quic-go.
package quic

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"os"

	"payswitch"
)

// Config configures [Dial].
type Config struct {
	// Sites maps each site's ID, from 1, to the "host:port" of its gateway listener.
	Sites map[int]string
	// TLS has the cluster's CA and the gateway's certificate, as from [LoadTLS]. To renew the
	// certificate without a restart, set its GetClientCertificate.
	TLS *tls.Config
	// Logger reports lost connections and undelivered events. The default is slog.Default().
	Logger *slog.Logger
	payswitch.Options
}

// LoadTLS reads the cluster's CA, and the gateway's certificate and key, from PEM files.
func LoadTLS(caFile, certFile, keyFile string) (*tls.Config, error) {
	certificate, err := tls.LoadX509KeyPair(certFile, keyFile)
	if err != nil {
		return nil, fmt.Errorf("payswitch: gateway certificate: %w", err)
	}
	ca, err := os.ReadFile(caFile)
	if err != nil {
		return nil, fmt.Errorf("payswitch: CA: %w", err)
	}
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM(ca) {
		return nil, fmt.Errorf("payswitch: %s contains no certificate", caFile)
	}
	return &tls.Config{RootCAs: roots, Certificates: []tls.Certificate{certificate}}, nil
}

// Client is a [payswitch.Client] that can also subscribe to events. It rejects calls about links.
type Client struct {
	*payswitch.Client
	cluster *cluster
}

// Dial returns once one site has accepted the gateway, or all have failed. The client then keeps a
// connection to every site until it is closed.
func Dial(ctx context.Context, config Config) (*Client, error) {
	if len(config.Sites) == 0 || config.TLS == nil {
		return nil, errors.New("payswitch: Sites and TLS are required")
	}
	for id := range config.Sites {
		if id < 1 || id > 255 {
			return nil, fmt.Errorf("payswitch: site ID %d is not from 1 to 255", id)
		}
	}
	config.Logger = cmp.Or(config.Logger, slog.Default())
	c := newCluster(config)
	if err := c.awaitFirst(ctx); err != nil {
		c.Close()
		return nil, fmt.Errorf("payswitch: %w", err)
	}
	return &Client{payswitch.New(c, config.Options), c}, nil
}

type callerKey struct{}

// WithCaller makes calls with the returned context carry the address of the gateway's own caller.
// Sites check it against the merchant's allowlist if the gateway has trust_caller_address.
func WithCaller(ctx context.Context, address netip.Addr) context.Context {
	return context.WithValue(ctx, callerKey{}, address)
}
