package readreplica

import (
	"bytes"
	"context"
	"fmt"
	"testing"
	"time"

	"tidewater/internal/logio"
	"tidewater/internal/record"
	"tidewater/tiering/manifest"
)

// Shows that a read_committed fetch lists the aborted transactions among its records, even if their
// markers are beyond those records. It returns no record of a transaction whose marker has not
// reached the replica, even if the source has ended it.
func TestReadersAreToldWhatWasAborted(t *testing.T) {
	p := newPartition(nil, [16]byte{}, time.Time{})
	var batches [][]byte
	next := record.Offset(0)
	add := func(producer int64, key []byte) {
		b := record.Builder{Transactional: true, Control: key != nil, Producer: &record.Producer{ID: producer, Sequence: -1}}
		b.Add(0, key, make([]byte, 6))
		batch, err := b.Build(next)
		if err != nil {
			t.Fatal(err)
		}
		batch.SetEpoch(1)
		batches, next = append(batches, batch), next+1
	}
	commit, abort := []byte{0, 0, 0, 1}, []byte{0, 0, 0, 0}
	add(7, nil)
	add(8, nil)
	add(7, abort)
	add(7, nil)
	add(8, commit)
	add(7, commit)
	add(9, nil) // its marker is at the source
	p.apply(&manifest.Extent{Next: next, Length: 1, Epoch: 1, LastStable: next + 1}, batches, time.Time{})
	for range 2 { // the second time it is known
		for _, c := range []struct {
			at    record.Offset
			bytes int
			want  string
		}{
			{0, 1, "1 batches, aborted [{7 0 2}]"},
			{0, 1 << 20, "6 batches, aborted [{7 0 2}]"},
			{1, 1, "1 batches, aborted []"},
			{3, 1, "1 batches, aborted []"},
			{6, 1, "0 batches, aborted []"},
		} {
			res, err := p.Read(t.Context(), logio.ReadRequest{Offset: c.at, BytesMax: c.bytes, MinOne: true, Isolation: logio.ReadCommitted, CurrentEpoch: -1})
			if got := fmt.Sprintf("%d batches, aborted %v", len(res.Batches), res.Aborted); err != nil || got != c.want {
				t.Errorf("read at %d: %s, %v, want %s", c.at, got, err, c.want)
			}
		}
	}
}

// The memory pools count only the batches of a result. So it must not keep the chunk of a hidden
// one.
func TestUndecidedBatchLeavesMemory(t *testing.T) {
	var batches [][]byte
	for i, b := range []record.Builder{{}, {Transactional: true, Producer: &record.Producer{ID: 7, Sequence: -1}}} {
		b.Add(0, nil, make([]byte, 6))
		batch, err := b.Build(record.Offset(i))
		if err != nil {
			t.Fatal(err)
		}
		batches = append(batches, batch)
	}
	released := false
	res := logio.ReadResult{Offsets: logio.Offsets{HighWatermark: 2, LastStable: 2}, Batches: batches, Release: func() { released = true }}
	err := newPartition(nil, [16]byte{}, time.Time{}).decide(t.Context(), logio.ReadRequest{}, &res)
	if err != nil || len(res.Batches) != 1 || !released || &res.Batches[0][0] == &batches[0][0] {
		t.Errorf("%d batches, released %v: %v", len(res.Batches), released, err)
	}
}

// A response with a large batch is not kept during the search for its marker, but read again.
func TestSearchForAMarkerKeepsNoLargeBatch(t *testing.T) {
	for size, kept := range map[int]bool{10: true, 2 * logio.LargeChunkBytes: false} {
		p := newPartition(nil, [16]byte{}, time.Time{})
		var batches [][]byte
		for i, key := range [][]byte{nil, {0, 0, 0, 0}} {
			b := record.Builder{Transactional: true, Control: key != nil, Producer: &record.Producer{ID: 7, Sequence: -1}}
			b.Add(0, key, make([]byte, []int{size, 6}[i]))
			batch, err := b.Build(record.Offset(i))
			if err != nil {
				t.Fatal(err)
			}
			batch.SetEpoch(1)
			batches = append(batches, batch)
		}
		p.apply(&manifest.Extent{Next: 2, Length: 1, Epoch: 1, LastStable: 2}, batches, time.Time{})
		r := logio.ReadRequest{BytesMax: 1, MinOne: true, Isolation: logio.ReadCommitted, CurrentEpoch: -1}
		r.Reserve = func(context.Context, int) bool { return true } // as in a Fetch
		res, err := p.give(t.Context(), r)
		if err != nil {
			t.Fatal(err)
		}
		// The chunk is reused after its release, so a result that still refers to it has zeros.
		chunk, released := bytes.Clone(res.Batches[0]), 0
		res.Batches, res.Release = [][]byte{chunk}, func() { released++; clear(chunk) }
		err = p.decide(t.Context(), r, &res)
		if err != nil || released != 1 || res.Release != nil || len(res.Batches) != 1 || !bytes.Equal(res.Batches[0], batches[0]) || len(res.Aborted) != 1 {
			t.Fatalf("%d bytes: %d releases, %d batches, aborted %v: %v", size, released, len(res.Batches), res.Aborted, err)
		}
		if readAgain := &res.Batches[0][0] == &p.run[0].batch[0]; readAgain == kept {
			t.Errorf("%d bytes: read again: %v", size, readAgain)
		}
	}
}

// The second read of a response reaches further than the first, as it can with a warmer cache. The
// search has not covered these records, so a consumer would take aborted ones for committed.
func TestSecondReadReturnsOnlyDecidedRecords(t *testing.T) {
	build := func(at record.Offset, producer int64, key []byte, size int) []byte {
		b := record.Builder{Transactional: true, Control: key != nil, Producer: &record.Producer{ID: producer, Sequence: -1}}
		b.Add(0, key, make([]byte, size))
		batch, err := b.Build(at)
		if err != nil {
			t.Fatal(err)
		}
		batch.SetEpoch(1)
		return batch
	}
	p, commit, abort := newPartition(nil, [16]byte{}, time.Time{}), []byte{0, 0, 0, 1}, []byte{0, 0, 0, 0}
	p.apply(&manifest.Extent{Next: 4, Length: 1, Epoch: 1, LastStable: 4},
		[][]byte{build(0, 7, nil, 6), build(1, 8, nil, 6), build(2, 7, commit, 6), build(3, 8, abort, 6)}, time.Time{})
	res := logio.ReadResult{Offsets: p.offsets(), Batches: [][]byte{build(0, 7, nil, 2*logio.LargeChunkBytes)}}
	err := p.decide(t.Context(), logio.ReadRequest{BytesMax: 1 << 20, MinOne: true, Isolation: logio.ReadCommitted, CurrentEpoch: -1}, &res)
	if err != nil || len(res.Batches) != 1 {
		t.Errorf("%d batches, aborted %v: %v", len(res.Batches), res.Aborted, err)
	}
}
