package main

import (
	"context"
	"fmt"
	"slices"

	"github.com/redis/rueidis"
)

// openRedis pipelines all writers over one connection. A batch is one MSET. With a replica, each
// writer takes a connection of its own, because WAITAOF blocks it.
func openRedis(o options) (store, error) {
	config := rueidis.ClientOption{
		InitAddress:       o.addresses,
		ForceSingleClient: true,
		DisableCache:      true,
		PipelineMultiplex: -1,
		RingScaleEachConn: 12,
		BlockingPoolSize:  o.clients,
	}
	if o.replicated {
		// The default buffers take 1 MiB for each connection.
		config.RingScaleEachConn = 1
		config.ReadBufferEachConn, config.WriteBufferEachConn = 1024, 2*recordBytes*o.batch
	}
	client, err := rueidis.NewClient(config)
	if err != nil {
		return nil, err
	}
	send := func(ctx context.Context, w write) error {
		set := client.B().Mset().KeyValue()
		for index := range o.batch {
			set = set.KeyValue(w.key(index), w.record)
		}
		if o.replicated {
			return replicate(ctx, client, set.Build())
		}
		return client.Do(ctx, set.Build()).Error()
	}
	return func(context.Context, int) (writer, error) { return send, nil }, nil
}

// replicate waits until the command is on the disks of the primary and the replica.
func replicate(ctx context.Context, client rueidis.Client, command rueidis.Completed) error {
	// The replica reports its offsets before it flushes, and unasked only once a second.
	// After WAIT, it is asked a second time.
	received := client.B().Wait().Numreplicas(1).Timeout(0).Build()
	flushed := client.B().Waitaof().Numlocal(1).Numreplicas(1).Timeout(0).Build()
	responses := client.DoMulti(ctx, command, received, flushed)
	if err := responses[0].Error(); err != nil {
		return err
	}
	synced, err := responses[2].AsIntSlice()
	if err == nil && !slices.Equal(synced, []int64{1, 1}) {
		return fmt.Errorf("WAITAOF returned %v", synced)
	}
	return err
}
