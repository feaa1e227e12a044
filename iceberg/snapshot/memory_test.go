package snapshot

import (
	"errors"
	"testing"

	ice "github.com/apache/iceberg-go"

	"tidewater/internal/limit/turns"
	"tidewater/internal/tablefile"
)

func TestEntriesOfAnOverwriteAreReservedAndLimited(t *testing.T) {
	b, err := ice.NewDataFileBuilder(*ice.UnpartitionedSpec, ice.EntryContentData, "s3://lake/a", ice.ParquetFile, nil, nil, nil, 1, 1)
	if err != nil {
		t.Fatal(err)
	}
	counts, pool := map[int]int64{}, turns.NewPool(128<<20)
	for id := range 2000 {
		counts[id] = 1
	}
	files, ctx := []ice.DataFile{b.ValueCounts(counts).Build()}, pool.WithJob(t.Context(), func() string { return "" })
	defer turns.JobOf(ctx).Step()()
	var r Overwrite
	for err == nil && len(r.Added) < 1000 {
		err = r.Add(ctx, files)
	}
	if !errors.Is(err, tablefile.ErrRefused) || pool.Used() < 250<<20 {
		t.Errorf("%d files have reserved %d bytes: %v", len(r.Added), pool.Used(), err)
	}
}
