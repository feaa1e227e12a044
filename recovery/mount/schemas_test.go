package mount

import (
	"context"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"tidewater/broker/cluster"
	"tidewater/internal/logio"
	"tidewater/internal/record"
	"tidewater/schema"
	"tidewater/schema/serde"
)

// Data that only looks like ids displaces no real id, and each header counts.
func TestSearchFindsExactlyTheIDsOfTheRegistry(t *testing.T) {
	s := newSchemaSearch("t", schema.Inventory{IDs: []int{1, 2, 3, 4, 5, 6}})
	for i := range int32(20_000) {
		s.addRecord(&record.Record{Value: serde.AppendID(nil, 100+i)})
	}
	r := record.Record{Key: []byte("k"), Value: serde.AppendID(nil, 1)}
	for i, name := range []string{serde.ValueHeader, serde.ValueHeader, serde.KeyHeader, serde.KeyHeader, "other"} {
		r.Headers = append(r.Headers, record.Header{Key: name, Value: serde.AppendID(nil, int32(2+i))})
	}
	if s.addRecord(&r); !slices.Equal(s.found.IDs, []int{1, 2, 3, 4, 5}) || s.found.Sampled {
		t.Errorf("found %+v", s.found)
	}
}

// Each read covers far less than its share of the offsets, as with large records.
func TestSearchSkipsOnlyBeyondItsBudget(t *testing.T) {
	const end, samples = 100, 4
	for budget, wantReads := range map[int]int{searchBytesMax: end, 0: samples} {
		s, reads := newSchemaSearch("t", schema.Inventory{IDs: []int{3, 75}}), 0
		s.bytesLeft = budget
		err := s.readLog(t.Context(), func(_ context.Context, r logio.ReadRequest) (res logio.ReadResult, _ error) {
			reads++
			var b record.Builder
			b.Add(0, nil, serde.AppendID(nil, int32(r.Offset)))
			batch, err := b.Build(r.Offset)
			res.Batches = append(res.Batches, batch)
			return res, err
		}, 0, end, samples)
		whole := wantReads == end
		if err != nil || reads != wantReads || s.found.Sampled == whole || slices.Contains(s.found.IDs, 3) != whole || !slices.Contains(s.found.IDs, 75) {
			t.Errorf("budget %d: %d reads found %+v: %v", budget, reads, s.found, err)
		}
	}
}

func TestMountWarnsOfUnreadRecords(t *testing.T) {
	j := &job{Service: &Service{}}
	if err := j.carrySchemas(t.Context(), &sourceTopic{sampled: true}, cluster.TopicSpec{}, false); err != nil || !slices.Contains(j.notes, sampledWarning) {
		t.Errorf("got %q, %v", j.notes, err)
	}
}

func TestSearchHoldsOneLargeBatchAtATime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, proceed := newSchemaSearch("t", schema.Inventory{}), make(chan struct{})
		var loaded atomic.Int32
		for range PartitionsAtOnce {
			go s.readLog(t.Context(), func(ctx context.Context, r logio.ReadRequest) (res logio.ReadResult, _ error) {
				if r.Reserve == nil || r.Reserve(ctx, 31<<20) {
					loaded.Add(1)
					<-proceed
				}
				return res, nil
			}, 0, 1, 1)
		}
		synctest.Wait()
		atOnce := loaded.Load()
		close(proceed)
		if synctest.Wait(); atOnce != 1 || loaded.Load() != PartitionsAtOnce {
			t.Errorf("%d batches at once, and %d in all", atOnce, loaded.Load())
		}
	})
}
