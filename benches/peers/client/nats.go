package main

import (
	"context"
	"encoding/json"
	"fmt"
	"strconv"

	"github.com/nats-io/nats.go"
)

// openNATS takes the address of each stream's leader, and multiplexes the stream's writers over
// one connection. Every record is a message of its own.
func openNATS(o options) (store, error) {
	conns := make([]*nats.Conn, len(o.addresses))
	for stream, address := range o.addresses {
		var err error
		if conns[stream], err = nats.Connect(address, nats.NoReconnect()); err != nil {
			return nil, err
		}
	}
	return func(_ context.Context, number int) (writer, error) {
		stream := number % len(conns)
		p := &publisher{
			options:   o,
			conn:      conns[stream],
			subject:   "pay." + strconv.Itoa(stream),
			inbox:     fmt.Sprintf("r%d-%d.", o.run, number),
			responses: make(chan *nats.Msg, o.batch+2),
		}
		_, err := p.conn.ChanSubscribe(p.inbox+">", p.responses)
		return p.write, err
	}, nil
}

type publisher struct {
	options
	conn      *nats.Conn
	subject   string
	inbox     string
	responses chan *nats.Msg
}

func (p *publisher) write(_ context.Context, w write) error {
	data, id := []byte(w.record), w.key(0)+strconv.FormatBool(w.outcome)
	for sequence := 1; sequence <= p.batch; sequence++ {
		message := nats.Msg{Subject: p.subject, Data: data}
		switch {
		case p.batch == 1:
			message.Reply = p.inbox + "ack"
		case p.replicated:
			p.addToFastBatch(&message, id, sequence)
		default:
			// Without replicas, only an atomic batch shares an fsync.
			p.addToAtomicBatch(&message, id, sequence)
		}
		if err := p.conn.PublishMsg(&message); err != nil {
			return err
		}
	}
	return p.awaitAcknowledgement()
}

func (p *publisher) addToFastBatch(message *nats.Msg, id string, sequence int) {
	const start, add, commit = "0", "1", "2"
	operation := add
	switch sequence {
	case 1:
		operation = start
	case p.batch:
		operation = commit
	}
	// As few flow control messages as possible, and a gap fails the batch.
	message.Reply = p.inbox + id + ".65535.fail." + strconv.Itoa(sequence) + "." + operation + ".$FI"
}

func (p *publisher) addToAtomicBatch(message *nats.Msg, id string, sequence int) {
	message.Header = nats.Header{"Nats-Batch-Id": {id}, "Nats-Batch-Sequence": {strconv.Itoa(sequence)}}
	if sequence == p.batch {
		message.Header.Set("Nats-Batch-Commit", "1")
		message.Reply = p.inbox + "ack"
	}
}

func (p *publisher) awaitAcknowledgement() error {
	for {
		response := <-p.responses
		var ack struct {
			Type  string
			Seq   uint64
			Count int
			Error json.RawMessage
		}
		err := json.Unmarshal(response.Data, &ack)
		if ack.Type == "ack" {
			continue // Flow control of a fast batch.
		}
		if err != nil || ack.Error != nil || ack.Seq == 0 || max(ack.Count, 1) != p.batch {
			return fmt.Errorf("not stored: %v %s", response.Header, response.Data)
		}
		return nil
	}
}
