package translate

import (
	"context"
	"slices"
	"testing"

	ice "github.com/apache/iceberg-go"
	"golang.org/x/sync/semaphore"

	"tidewater/iceberg/icebergtest"
	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// Two table partitions whose values, one after the other, are the same text have a
// file each: an engine that asks for one of them does not look into the other's.
func TestTablePartitionsAreToldApart(t *testing.T) {
	log := part(0, `{"a": "x\u0000=y", "b": "z"}`, `{"a": "x", "b": "y\u0000=z"}`)
	r := jsonRequest(t, `{"type": "object", "properties": {"a": {"type": "string"}, "b": {"type": "string"}}}`, Range{Source: log, To: log.End()})
	field := func(name string) int { f, _ := r.Table.Schema.FindFieldByName(name); return f.ID }
	r.Table.Spec = ice.NewPartitionSpec(
		ice.PartitionField{SourceIDs: []int{field("a")}, FieldID: 1000, Name: "a", Transform: ice.IdentityTransform{}},
		ice.PartitionField{SourceIDs: []int{field("b")}, FieldID: 1001, Name: "b", Transform: ice.IdentityTransform{}})
	tr, _ := translator(Config{})
	got, err := tr.Translate(context.Background(), r)
	if err != nil {
		t.Fatal(err)
	}
	if len(got.Files) != 2 || got.Rows() != 2 {
		t.Fatalf("%d files of %d rows, want a row for each table partition", len(got.Files), got.Rows())
	}
}

// watched tells at each read whether the turn for large batches is free.
type watched struct {
	Source
	turn *semaphore.Weighted
	free []bool
}

func (w *watched) Read(ctx context.Context, r logio.ReadRequest) (logio.ReadResult, error) {
	free := w.turn.TryAcquire(1)
	if free {
		w.turn.Release(1)
	}
	w.free = append(w.free, free)
	return w.Source.Read(ctx, r)
}

// A small batch that unpacks to very much has the turn for such batches, until the round's
// files are written. Others need none.
func TestLargeBatchesTakeTurns(t *testing.T) {
	log := icebergtest.NewPartition(record.TopicID{1}, 0)
	log.Codec = record.Zstd
	log.AppendValues("small")
	log.Append(icebergtest.Rec{Value: make([]byte, largeBytes)})
	log.AppendValues("small")
	w := &watched{Source: log, turn: semaphore.NewWeighted(1)}
	tr, _ := translator(Config{ReadBytes: 1, Large: w.turn})
	if _, err := tr.Translate(t.Context(), keyValue(Range{Source: w, To: log.End()})); err != nil {
		t.Fatal(err)
	}
	if want := []bool{true, true, false}; !slices.Equal(w.free, want) || !w.turn.TryAcquire(1) {
		t.Errorf("the turn was free: %v, want %v, and at the end", w.free, want)
	}
}

// The rows of one batch are written piece by piece: it may have twenty million records.
func TestBatchIsWrittenInPieces(t *testing.T) {
	log := icebergtest.NewPartition(record.TopicID{1}, 0)
	log.Append(make([]icebergtest.Rec, 3*lookEvery)...)
	tr, _ := translator(Config{RowGroupBytes: 1})
	got, err := tr.Translate(t.Context(), keyValue(Range{Source: log, To: log.End()}))
	if err != nil {
		t.Fatal(err)
	}
	if groups := len(got.Files[0].SplitOffsets()); groups != 3 || got.Rows() != 3*lookEvery {
		t.Errorf("%d rows in %d row groups, want one for each %d", got.Rows(), groups, lookEvery)
	}
}

// Other tables wait for the turn. So a round ends after a bounded size, even if it makes no rows.
func TestRoundGivesUpTheTurnForLargeBatches(t *testing.T) {
	log := icebergtest.NewPartition(record.TopicID{1}, 0)
	log.Codec = record.Zstd
	value := make([]byte, 32<<20)
	for range 9 {
		log.Append(icebergtest.Rec{Value: value})
	}
	tr, _ := translator(Config{})
	request := keyValue(Range{Source: log, To: log.End()})
	request.Invalid = Drop
	if got, err := tr.Translate(t.Context(), request); err != nil || got.Done[0].To != 8 || got.Done[0].Dropped != 8 {
		t.Errorf("%+v: %v", got.Done, err)
	}
}

// A look for columns ends after a bounded size, also if it skips every batch.
func TestSkippedBatchesEndALook(t *testing.T) {
	log := icebergtest.NewPartition(record.TopicID{1}, 0)
	log.Codec = record.Zstd
	value := make([]byte, largeBytes)
	for range 17 {
		log.Append(icebergtest.Rec{Value: value})
	}
	log.AppendValues("too far")
	seen := 0
	if err := SomeRecords(t.Context(), log, 0, log.End(), func(*record.Record) error { seen++; return nil }); err != nil || seen > 0 {
		t.Errorf("%d records: %v", seen, err)
	}
}
