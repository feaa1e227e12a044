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
	w, limit := newWorld(t), fair.NewStorageLimit(512*producerBytes)
	w.budget.LimitProducers(limit)
	w.open()
	send := func(user string, id int64, sequence int32) (err error) {
		w.p.Append(logio.AppendRequest{Batch: w.batch(1, 5, &record.Producer{ID: id, Sequence: sequence}), Acks: logio.AcksAll,
			Client: fair.Client{User: user}, Done: func(r logio.AppendResult) { err = r.Err }})
		w.step()
		return err
	}
	id := int64(0)
	for id < 512 && send("mallory", id, 0) == nil {
		id++
	}
	if err := send("mallory", id, 0); id < 256 || !errors.Is(err, logio.ErrTooManyProducers) {
		t.Fatalf("producer %d: %v", id, err)
	}
	if err := errors.Join(send("alice", 1000, 0), send("mallory", 0, 1)); err != nil {
		t.Errorf("another user, and a known producer: %v", err)
	}
	limit.Add(fair.Client{}, limit.Max()/2)
	if err := send("alice", 1001, 0); err != nil {
		t.Errorf("a user with few ids, while the limit is full: %v", err)
	}
	limit.Add(fair.Client{}, -limit.Max()/2)

	w.now = w.now.Add(ProducerExpirationDefault - time.Second)
	w.retain()
	if original, _ := w.p.live.producers.check(w.batch(1, 5, &record.Producer{ID: 1000})); original == nil {
		t.Fatal("a late retry is no duplicate, because another user has filled the limit")
	}
	w.now = w.now.Add(2 * time.Second)
	w.p.cfg.ProducerExpirationMin = func() time.Duration { return 2 * ProducerExpirationDefault }
	if w.retain(); w.p.live.producers.byID[1000] == nil {
		t.Fatal("a producer expires before the lower bound of the cluster")
	}
	w.p.cfg.ProducerExpirationMin = nil
	w.retain()
	if err := send("mallory", id, 1); !errors.Is(err, logio.ErrOutOfOrderSequence) {
		t.Fatalf("the second batch passes the refused first one: %v", err)
	}
	if err := send("mallory", id, 0); err != nil || limit.Used() > 2*producerBytes {
		t.Errorf("after idle producers have expired: %v, and %d bytes are in use", err, limit.Used())
	}
	if err := w.p.Close(); err != nil || limit.Used() != 0 {
		t.Errorf("after Close: %v, and %d bytes are in use", err, limit.Used())
	}
}

func TestShortMemoryKeepsTheChecksOfActiveProducers(t *testing.T) {
	w, limit := newWorld(t), fair.NewStorageLimit(producerBytes)
	limit.Add(fair.Client{}, producerBytes)
	w.budget.LimitProducers(limit)
	w.open()
	p := w.p
	p.mu.Lock()
	defer p.mu.Unlock()
	p.guards = guards{}
	for id := range int64(2 * producersFew) {
		p.firstSequences.expect(&p.live.producers, id, 0, 0)
		p.guards[id] = guard{term: p.lead.Term}
	}
	p.guards[7] = guard{term: p.lead.Term, began: 1}
	p.expireProducers()
	if p.expireProducers(); len(p.firstSequences) != 2*producersFew {
		t.Errorf("only %d first batches are known, although later ones may be on their way", len(p.firstSequences))
	}
	w.now = w.now.Add(idleExpectedMs * time.Millisecond)
	p.firstSequences.expect(&p.live.producers, 7, 0, 1)
	p.expireProducers()
	if f, ok := p.firstSequences[7]; !ok || f.sequence != 0 || len(p.firstSequences) != 1 {
		t.Errorf("%d first batches are known, and that of the active producer is %+v", len(p.firstSequences), f)
	}
	if p.guards[7].began != 1 || len(p.guards) != 1 {
		t.Errorf("%d guards are left, and that of the verified transaction is %+v", len(p.guards), p.guards[7])
	}
	for id := range int64(2 * producersFew) {
		p.guards[id] = guard{term: p.lead.Term, began: 1}
	}
	p.guards[1000] = guard{id: 5, term: p.lead.Term}
	if p.expireProducers(); p.guards[1000].id != 5 {
		t.Error("many open transactions have displaced the guard of a new one")
	}
}

func TestRemovedPartitionKeepsNoProducers(t *testing.T) {
	w := newWorld(t)
	w.open()
	w.append(w.batch(1, 5, &record.Producer{ID: 7}))
	w.write(true)
	if err := w.p.Remove(); err != nil || len(w.p.live.producers.byID)+len(w.p.stable.producers.byID) > 0 {
		t.Errorf("producers stay: %v", err)
	}
	if _, _, err := w.p.Guard(8, 0, 0); !errors.Is(err, logio.ErrClosed) {
		t.Errorf("a late request gets %v", err)
	}
}
