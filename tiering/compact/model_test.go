package compact_test

import (
	"fmt"
	"testing"
	"time"

	"tidewater/internal/logio"
	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/readreplica"
	"tidewater/tiering/archive"
	"tidewater/tiering/compact"
	"tidewater/tiering/remote"
	"tidewater/tiering/restore"
)

// history is a world with consumers of two brokers and of a read replica.
type history struct {
	*world
	leader, follower *remote.Partition
	replica          *readreplica.Cluster
	consumers        []*slowConsumer
	epoch            record.LeaderEpoch
}

// slowConsumer reads the log from its start, and takes nearly delete.retention.ms for it.
type slowConsumer struct {
	*consumer
	source string
	began  time.Time
}

func newHistory(t *testing.T, seed uint64, fault compact.Fault) *history {
	h := &history{world: newWorld(t, seed), epoch: 5}
	h.fault = fault
	h.boot()
	h.Step()
	h.leader, h.follower = h.reader(h.Mem, h.Dir(0)), h.reader(h.Mem, h.Dir(0))
	cache, err := remote.OpenCache(remote.CacheConfig{})
	h.must(err)
	h.replica = readreplica.Open(readreplica.Config{
		Store: h.Mem, Layout: h.Layout.At(0), Cache: cache, Now: h.Now, SweepEvery: time.Second,
		Topics: func([]byte) ([]readreplica.Topic, error) {
			return []readreplica.Topic{{Name: h.Topic, ID: h.ID, Partitions: 1}}, nil
		},
	})
	return h
}

// run plays a history, and returns the first wrong result of a read.
func (h *history) run(steps int) error {
	ctx := h.t.Context()
	for step := range steps {
		var err error
		switch n := h.rng.IntN(100); {
		case n < 25:
			h.write()
		case n < 32:
			h.log.Roll()
		case n < 38:
			h.log.TrimLocal()
		case n < 39 && h.rng.IntN(3) == 0:
			h.followerStart = h.log.Marks().Archived
		case n < 41:
			h.epoch++
			h.log.Lead(h.epoch, true)
			if h.rng.IntN(2) == 0 {
				h.boot()
			}
		case n < 44:
			_, err = h.archive().PrepareMerge(ctx, archive.MergeLimits{Bytes: 4 << 10, Span: time.Hour, Segments: 2})
		case n < 70:
			h.must(h.Set.RunOnce(ctx))
			for range h.rng.IntN(12) {
				_, err := h.compactor.Step(ctx)
				h.must(err)
			}
		case n < 88:
			err = h.consume()
		case n < 99:
			h.Clock = h.Clock.Add(time.Second)
			err = h.checkStored(h.Mem, h.Dir(0))
		default:
			err = h.checkRestore()
		}
		if err != nil {
			return fmt.Errorf("step %d: %w", step, err)
		}
	}
	return nil
}

// consume lets every consumer fetch a little. One whose time is nearly over reads to the end.
func (h *history) consume() error {
	h.Step()
	h.must(h.replica.RunOnce(h.t.Context()))
	if len(h.consumers) < 6 {
		source := []string{"leader", "follower", "replica"}[h.rng.IntN(3)]
		h.consumers = append(h.consumers, &slowConsumer{newConsumer(0), source, h.Clock})
	}
	var left []*slowConsumer
	for _, c := range h.consumers {
		switch age := h.Clock.Sub(c.began); {
		case age > retention: // it has waited too long, and may miss tombstones
		case age < retention-5*time.Second:
			left = append(left, c)
			if _, err := h.fetch(c, h.rng.IntN(600)); err != nil {
				return err
			}
		default:
			for more := true; more; {
				var err error
				if more, err = h.fetch(c, 4<<10); err != nil {
					return err
				}
			}
			if stable := h.decided(h.end()); c.at < stable {
				return fmt.Errorf("a consumer of the %s stops at offset %d of %d", c.source, c.at, stable)
			}
			if err := h.compare(c.consumer, 0, h.aborted(h.end())); err != nil {
				return fmt.Errorf("a consumer of the %s: %w", c.source, err)
			}
		}
	}
	h.consumers = left
	return nil
}

// fetch reads once. A broker answers from its disk if that has the offset, and else from the
// bucket.
func (h *history) fetch(c *slowConsumer, bytesMax int) (more bool, err error) {
	req := logio.ReadRequest{Offset: c.at, Isolation: logio.ReadCommitted, BytesMax: bytesMax, MinOne: true, CurrentEpoch: -1}
	cold, diskStart, stable := h.leader, h.log.Marks().LocalLogStart, h.decided(h.end())
	if c.source == "follower" {
		cold, diskStart = h.follower, h.followerStart
	}
	var res logio.ReadResult
	switch {
	case c.source == "replica":
		res, err = h.replica.Partition(h.Dir(0).ID).Read(h.t.Context(), req)
	case c.at < diskStart:
		res, err = cold.Read(h.t.Context(), req)
	default:
		for _, b := range h.batches {
			if b.NextOffset() > c.at && res.Size() <= bytesMax {
				res.Batches = append(res.Batches, b)
				res.Bytes[logio.FromDisk] += int64(len(b))
			}
		}
	}
	if c.source != "replica" {
		res.Aborted = h.aborted(h.end())
		for n := len(res.Batches); n > 0 && record.Batch(res.Batches[n-1]).NextOffset() > stable; n-- {
			res.Batches = res.Batches[:n-1]
		}
	}
	if err == nil {
		err = c.take(res.Batches, res.Aborted)
	}
	if err != nil {
		return false, fmt.Errorf("fetch from the %s: %w", c.source, err)
	}
	return len(res.Batches) > 0, nil
}

// checkRestore restores from a copy of the bucket, which leaves the cluster unfenced.
func (h *history) checkRestore() error {
	ctx, copied := h.t.Context(), objstore.NewMem(h.Now)
	for after, more := "", true; more; {
		page, err := h.Mem.List(ctx, "", after, 0)
		h.must(err)
		for _, o := range page.Objects {
			body, err := h.Mem.Get(ctx, o.Key, 0, -1)
			h.must(err)
			h.must(copied.Put(ctx, o.Key, body))
			after = o.Key
		}
		more = page.More
	}
	plan, err := restore.Run(ctx, restore.Config{Store: copied, Writer: "test", Now: h.Now, Topics: func([]byte) ([]restore.Topic, error) {
		return []restore.Topic{{Name: h.Topic, ID: h.ID, Partitions: 1}}, nil
	}})
	h.must(err)
	if err := h.checkStored(copied, plan.Partitions[0].Dir); err != nil {
		return fmt.Errorf("after a restore: %w", err)
	}
	return nil
}

const historySteps = 1000

// Random writes, transactions, uploads, merges and changes of leader run between the steps of
// compaction. The newest value of each key is always what a restore has, and what the consumers of
// a leader, a follower and a read replica get, although they read during compaction.
func TestNewestValuesAreAlwaysReadable(t *testing.T) {
	seeds := uint64(12)
	if testing.Short() {
		seeds = 4
	}
	var segments, expired int64
	for seed := range seeds {
		h := newHistory(t, seed, compact.Fault{})
		if err := h.run(historySteps); err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
		segments, expired = segments+h.counters.Segments.Load(), expired+int64(h.manifest().Compaction.Tombstones.Done)
	}
	t.Logf("%d segments were replaced; tombstones expired in %d offsets", segments, expired)
	if segments == 0 || expired == 0 {
		t.Error("the histories compact too little")
	}
}

// The model detects the lack of each safeguard.
func TestModelCatchesPlantedFaults(t *testing.T) {
next:
	for _, fault := range []compact.Fault{{SkipOld: true}, {IgnoreMarkers: true}, {IgnoreDisks: true}} {
		for seed := range uint64(100) {
			if err := newHistory(t, seed, fault).run(historySteps); err != nil {
				t.Logf("%+v: seed %d: %v", fault, seed, err)
				continue next
			}
		}
		t.Errorf("%+v is not caught", fault)
	}
}
