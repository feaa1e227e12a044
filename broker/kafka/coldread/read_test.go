package coldread

import (
	"context"
	"runtime"
	"testing"
	"weak"

	"tidewater/internal/limit/fair"
	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// oneBatch is a log with one batch at offset 0.
type oneBatch struct{ batch []byte }

func (l *oneBatch) Read(context.Context, logio.ReadRequest) (logio.ReadResult, error) {
	return logio.ReadResult{Batches: [][]byte{l.batch}, Release: func() {}}, nil
}

// A client can read an answer for half an hour, while its topic is deleted.
func TestAnswerKeepsNoLog(t *testing.T) {
	var memory fair.Share
	fair.New(fair.Config{Max: 1 << 30}).Join(&memory, fair.Client{})
	wake := make(chan struct{}, 1)
	r := New(&memory, wake)
	log := &oneBatch{make([]byte, ReadBytes)} // its header says that it has offset 0
	kept := weak.Make(log)
	q := Request{ReadRequest: logio.ReadRequest{MinOne: true}, Log: log, Offsets: logio.Offsets{HighWatermark: 1, LastStable: 1, LogEnd: 1}}
	_, _ = r.Read(t.Context(), q) // the result is Cold
	r.Start(t.Context(), ReadBytes)
	<-wake
	answer, err := r.Read(t.Context(), q)
	if err != nil || answer.Release == nil {
		t.Fatalf("the answer has %d batches, and nothing to release: %v", len(answer.Batches), err)
	}
	r.Served(record.PartitionID{}, 1, false)
	r.running.Wait()
	if runtime.GC(); kept.Value() != nil {
		t.Error("the answer or the idle reader keeps the log")
	}
	answer.Release()
	if cap(r.queued) > 0 {
		t.Error("the idle reader keeps the room for its queued reads")
	}
}
