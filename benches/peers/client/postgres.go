package main

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"

	"github.com/jackc/pgx/v5/pgconn"
)

// openPostgres gives each writer a connection. It uses a prepared INSERT, or COPY for a batch.
// The outcome is a second row, which spares an UPDATE's lookup and its vacuum.
func openPostgres(o options) (store, error) {
	return func(ctx context.Context, _ int) (writer, error) {
		conn, err := pgconn.Connect(ctx, "postgres://bench@"+o.addresses[0]+"/postgres?sslmode=disable")
		if err != nil {
			return nil, err
		}
		if o.batch > 1 {
			return copyRows(conn, o.batch), nil
		}
		_, err = conn.Prepare(ctx, "insert", "INSERT INTO records VALUES ($1, $2)", nil)
		return func(ctx context.Context, w write) error {
			values := [][]byte{appendRowID(nil, w, 0), []byte(w.record)}
			_, err := conn.ExecPrepared(ctx, "insert", values, []int16{binaryFormat}, nil).Close()
			return err
		}, err
	}, nil
}

const (
	binaryFormat = 1
	// The signature, no flags and no extension.
	copyHeader = "PGCOPY\n\xff\r\n\x00" + "\x00\x00\x00\x00" + "\x00\x00\x00\x00"
)

func appendRowID(to []byte, w write, index int) []byte {
	id := 2 * (w.firstID + int64(index))
	if w.outcome {
		id++
	}
	return binary.BigEndian.AppendUint64(to, uint64(id))
}

func copyRows(conn *pgconn.PgConn, batch int) writer {
	var rows []byte
	return func(ctx context.Context, w write) error {
		rows = append(rows[:0], copyHeader...)
		for index := range batch {
			// Two fields, each after its length.
			rows = binary.BigEndian.AppendUint16(rows, 2)
			rows = appendRowID(binary.BigEndian.AppendUint32(rows, 8), w, index)
			rows = append(binary.BigEndian.AppendUint32(rows, recordBytes), w.record...)
		}
		tag, err := conn.CopyFrom(ctx, bytes.NewReader(rows), "COPY records FROM STDIN (FORMAT binary)")
		if err == nil && tag.RowsAffected() != int64(batch) {
			return fmt.Errorf("copied %d of %d rows", tag.RowsAffected(), batch)
		}
		return err
	}
}
