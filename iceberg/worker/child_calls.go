package worker

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"slices"
	"sync"

	"tidewater/iceberg/columns"
	"tidewater/internal/logio"
	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/schema/serde"
)

// This file has the log, the bucket and the registry as a worker reaches them. host.go answers.

// ask makes a call whose reply has no further bytes.
func (t *childTask) ask(c call) (reply, error) {
	defer t.turn.take()
	return t.begin(c)
}

// begin passes the processor on, and makes a call. The caller takes a new turn after the last bytes
// of the reply, so that the broker does not wait for that turn.
func (t *childTask) begin(c call) (reply, error) {
	t.turn.pass()
	t.conn.send(&c)
	return t.await()
}

func (t *childTask) await() (r reply, _ error) {
	if t.conn.receive(&r); t.conn.err == nil {
		t.child.setRoom(r.RoomBytes)
	}
	switch {
	case r.NoSchema:
		return r, &relayedError{r.Err, []error{serde.ErrNoSchema}}
	case r.NotAvailable:
		return r, &relayedError{r.Err, []error{errOfCall, logio.ErrNotAvailable}}
	case r.Err != "":
		return r, &relayedError{r.Err, []error{errOfCall}}
	}
	return r, t.conn.err
}

// schema is a mode.Schemas. It always asks the broker. The cache only saves compiling the same text
// for each round.
func (t *childTask) schema(_ context.Context, ref serde.Ref) (*serde.Schema, error) {
	r, err := t.ask(call{Kind: callSchema, Schema: ref})
	if err != nil {
		return nil, err
	}
	if r.TooLarge != "" {
		return &serde.Schema{Language: r.Schema.Language, TooLarge: errors.New(r.TooLarge)}, nil
	}
	return t.child.schemas.Update(ref, r.Schema), nil
}

// wanted is the function of translate.Sample.
func (t *childTask) wanted(types []*columns.Type) (enough bool) {
	r, err := t.ask(call{Kind: callWanted, Wanted: types})
	return r.Enough || err != nil // without a socket, no result arrives
}

// buffers has the memory of reads that have ended, as *[]byte.
var buffers = sync.Pool{New: func() any { return new([]byte) }}

// resize gives a buffer n bytes with undefined content.
func resize(buffer *[]byte, n int64) []byte {
	*buffer = slices.Grow((*buffer)[:0], int(n))[:n]
	return *buffer
}

// brokerSource is the partition of one of a task's ranges.
type brokerSource struct {
	t     *childTask
	index int
}

// ID implements translate.Source.
func (s brokerSource) ID() record.PartitionID { return s.t.Ranges[s.index].ID }

// Offsets implements translate.Source.
func (s brokerSource) Offsets() (logio.Offsets, error) {
	r, err := s.t.ask(call{Kind: callOffsets, Range: s.index})
	return r.Offsets, err
}

// Read implements translate.Source.
func (s brokerSource) Read(_ context.Context, request logio.ReadRequest) (logio.ReadResult, error) {
	got, err := s.receive(request)
	// An abandoned task gets no turn, so it must not decode the records.
	if s.t.turn.take(); err == nil {
		err = s.t.turn.ctx.Err()
	}
	return got, err
}

func (s brokerSource) receive(request logio.ReadRequest) (logio.ReadResult, error) {
	r, err := s.t.begin(call{Kind: callRead, Range: s.index, Read: request})
	got := logio.ReadResult{Offsets: r.Offsets, Aborted: r.Aborted}
	if err != nil || r.Bytes == 0 {
		return got, err
	}
	buffer := buffers.Get().(*[]byte)
	s.t.conn.fill(resize(buffer, r.Bytes))
	got.Batches, got.Release = [][]byte{*buffer}, func() { buffers.Put(buffer) }
	return got, s.t.conn.err
}

// brokerStore has the three methods of a store that package translate uses.
type brokerStore struct {
	objstore.Store // nil
	t              *childTask
}

// Head implements objstore.Store.
func (s *brokerStore) Head(_ context.Context, key string) (objstore.Info, error) {
	r, err := s.t.ask(call{Kind: callHead, Key: key})
	return objstore.Info{Key: key, Size: r.Bytes}, err
}

// Get implements objstore.Store.
func (s *brokerStore) Get(_ context.Context, key string, offset, length int64) ([]byte, error) {
	defer s.t.turn.take()
	r, err := s.t.begin(call{Kind: callGet, Key: key, Offset: offset, Bytes: length})
	if err != nil {
		return nil, err
	}
	body := make([]byte, r.Bytes)
	s.t.conn.fill(body)
	return body, s.t.conn.err
}

// PutStreamIfAbsent implements objstore.Store. The file stays here while the broker uploads it.
func (s *brokerStore) PutStreamIfAbsent(ctx context.Context, key string, body objstore.Stream) error {
	defer s.t.turn.take()
	r, err := s.t.begin(call{Kind: callPut, Key: key, Bytes: body.Size, CRC: body.CRC})
	for ; err == nil && r.SendFile; r, err = s.t.await() {
		s.t.conn.do(func() error {
			file := body.Open(ctx)
			defer file.Close()
			_, err := io.Copy(s.t.conn.socket, file)
			return err
		})
	}
	return err
}

// brokerLog writes to the broker's log.
type brokerLog struct {
	slog.Handler
	t *childTask
}

// Enabled implements slog.Handler.
func (brokerLog) Enabled(context.Context, slog.Level) bool { return true }

// Handle implements slog.Handler.
func (l brokerLog) Handle(_ context.Context, r slog.Record) error {
	line := []string{r.Message}
	for a := range r.Attrs {
		line = append(line, a.Key, a.Value.String())
	}
	_, err := l.t.ask(call{Kind: callLog, Level: r.Level, Log: line})
	return err
}
