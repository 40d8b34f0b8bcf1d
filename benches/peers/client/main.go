// Command client is the closed-loop load that peers.py applies to each peer.
//
// A payment is two durable writes: the intent, and the outcome once the intent is acknowledged.
// With -batch, that many clients advance together and share each request. This is the best case
// of group commit in an application: batches are always full, and collecting them costs nothing.
package main

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"flag"
	"log"
	"os"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
)

const recordBytes = 256

type options struct {
	addresses  []string
	clients    int
	batch      int
	replicated bool
	duration   time.Duration
	run        int64
}

// A write stores one record for each of options.batch payments with consecutive IDs.
type write struct {
	firstID int64
	outcome bool
	record  string
}

func (w write) key(index int) string {
	return strconv.FormatInt(w.firstID+int64(index), 36)
}

// A writer returns once the whole write is durable. Only one goroutine uses it.
type writer func(context.Context, write) error

// A store opens writers. Their connections stay open until the process exits.
type store func(ctx context.Context, number int) (writer, error)

var stores = map[string]func(options) (store, error){
	"etcd":     openEtcd,
	"nats":     openNATS,
	"postgres": openPostgres,
	"redis":    openRedis,
}

type result struct {
	Rate float64 `json:"rate"`
	P50  float64 `json:"p50"` // milliseconds
	P99  float64 `json:"p99"`
}

// pay makes payments until end, and returns the latencies of the batches completed after start.
func pay(ctx context.Context, send writer, id int64, batch int, start, end time.Time) ([]time.Duration, error) {
	var latencies []time.Duration
	random := make([]byte, recordBytes)
	rand.Read(random)
	record := string(random)
	for ; ; id += int64(batch) {
		began := time.Now()
		for _, outcome := range []bool{false, true} {
			if err := send(ctx, write{id, outcome, record}); err != nil {
				return nil, err
			}
		}
		now := time.Now()
		if now.After(end) {
			return latencies, nil
		}
		if now.After(start) {
			latencies = append(latencies, now.Sub(began))
		}
	}
}

func measure(ctx context.Context, open store, o options) (result, error) {
	writers := make([]writer, o.clients/o.batch)
	for number := range writers {
		var err error
		if writers[number], err = open(ctx, number); err != nil {
			return result{}, err
		}
	}
	// The first fifth is warm-up.
	start, end := time.Now().Add(o.duration/5), time.Now().Add(o.duration)
	latencies, failures := make([][]time.Duration, len(writers)), make([]error, len(writers))
	var group sync.WaitGroup
	for number, send := range writers {
		id := o.run<<48 | int64(number)<<32
		group.Go(func() { latencies[number], failures[number] = pay(ctx, send, id, o.batch, start, end) })
	}
	group.Wait()
	if err := errors.Join(failures...); err != nil {
		return result{}, err
	}
	all := slices.Concat(latencies...)
	if len(all) == 0 {
		return result{}, errors.New("no payment completed")
	}
	slices.Sort(all)
	return result{
		Rate: float64(len(all)*o.batch) / end.Sub(start).Seconds(),
		P50:  all[len(all)/2].Seconds() * 1e3,
		P99:  all[len(all)*99/100].Seconds() * 1e3,
	}, nil
}

func run() error {
	var o options
	flag.IntVar(&o.clients, "clients", 1, "payments in flight")
	flag.IntVar(&o.batch, "batch", 1, "clients that share a request")
	flag.BoolVar(&o.replicated, "replicated", false, "the server has replicas")
	flag.DurationVar(&o.duration, "duration", 3*time.Second, "including the warm-up")
	flag.Int64Var(&o.run, "run", 0, "separates the IDs of runs against one server")
	flag.Parse()
	connect := stores[flag.Arg(0)]
	if connect == nil || flag.NArg() != 2 {
		return errors.New("usage: client [OPTIONS] etcd|nats|postgres|redis HOST:PORT[,HOST:PORT]")
	}
	if o.batch < 1 || o.clients < 1 || o.clients%o.batch != 0 {
		return errors.New("-clients must be a positive multiple of -batch")
	}
	o.addresses = strings.Split(flag.Arg(1), ",")
	// A deadline on the context would cost a timer in each request.
	time.AfterFunc(o.duration+20*time.Second, func() { log.Fatal("the server does not respond") })
	open, err := connect(o)
	if err != nil {
		return err
	}
	measured, err := measure(context.Background(), open, o)
	if err != nil {
		return err
	}
	return json.NewEncoder(os.Stdout).Encode(measured)
}

func main() {
	log.SetFlags(0)
	// The client shares the cores with the server.
	debug.SetGCPercent(400)
	if err := run(); err != nil {
		log.Fatal(err)
	}
}
