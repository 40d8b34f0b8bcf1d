package main

import (
	"context"

	etcd "go.etcd.io/etcd/client/v3"
)

// openEtcd multiplexes all writers over one connection. A batch is a transaction.
func openEtcd(o options) (store, error) {
	client, err := etcd.New(etcd.Config{Endpoints: o.addresses})
	if err != nil {
		return nil, err
	}
	send := func(ctx context.Context, w write) error {
		puts := make([]etcd.Op, o.batch)
		for index := range puts {
			puts[index] = etcd.OpPut(w.key(index), w.record)
		}
		request := puts[0]
		if o.batch > 1 {
			request = etcd.OpTxn(nil, puts, nil)
		}
		_, err := client.Do(ctx, request)
		return err
	}
	return func(context.Context, int) (writer, error) { return send, nil }, nil
}
