package partition

import (
	"errors"
	"testing"
	"time"

	"tidewater/internal/limit/fair"
	"tidewater/internal/logio"
	"tidewater/internal/record"
)

func TestInventedProducersShareALimit(t *testing.T) {
	w, limit := newWorld(t), fair.NewStorageLimit(100*producerBytes)
	w.budget.LimitProducers(limit)
	w.open()
	send := func(user string, id int64, sequence int32) (err error) {
		w.p.Append(logio.AppendRequest{Batch: w.batch(1, 5, &record.Producer{ID: id, Sequence: sequence}), Acks: logio.AcksAll,
			Client: fair.Client{User: user}, Done: func(r logio.AppendResult) { err = r.Err }})
		w.step()
		return err
	}
	id := int64(0)
	for id < 100 && send("mallory", id, 0) == nil {
		id++
	}
	if err := send("mallory", id, 0); id < 50 || !errors.Is(err, logio.ErrTooManyProducers) {
		t.Fatalf("producer %d: %v", id, err)
	}
	if err := errors.Join(send("alice", 1000, 0), send("mallory", 0, 1)); err != nil {
		t.Errorf("another user, and a known producer: %v", err)
	}
	w.now = w.now.Add(pressedExpiration + time.Second)
	w.retain()
	if err := send("mallory", id, 0); err != nil || limit.Used() > 2*producerBytes {
		t.Errorf("after idle producers have expired: %v, and %d bytes are in use", err, limit.Used())
	}
	if err := w.p.Close(); err != nil || limit.Used() != 0 {
		t.Errorf("after Close: %v, and %d bytes are in use", err, limit.Used())
	}
}
