package scan

import (
	"errors"
	"slices"
	"strings"
	"testing"

	ice "github.com/apache/iceberg-go"
	icetable "github.com/apache/iceberg-go/table"
	"github.com/apache/iceberg-go/table/dv"

	"tidewater/internal/limit/turns"
	"tidewater/internal/tablefile"
)

func listedFile(t *testing.T, content ice.ManifestEntryContent, path string, format ice.FileFormat) *ice.DataFileBuilder {
	t.Helper()
	b, err := ice.NewDataFileBuilder(*ice.UnpartitionedSpec, content, path, format, nil, nil, nil, 1, 1)
	if err != nil {
		t.Fatal(err)
	}
	return b
}

type withoutColumns struct{ icetable.Metadata }

func (withoutColumns) CurrentSchema() *ice.Schema { return ice.NewSchema(0) }

func TestMatchesOfDeleteFilesAreReserved(t *testing.T) {
	data := []*entry{newEntry(listedFile(t, ice.EntryContentData, "a", ice.ParquetFile).Build(), 1)}
	deletes := slices.Repeat([]*entry{newEntry(listedFile(t, ice.EntryContentPosDeletes, "d", ice.ParquetFile).Build(), 1)}, 1000)
	table, pool := &Table{Metadata: withoutColumns{}}, turns.NewPool(64<<20)
	ctx := pool.WithJob(t.Context(), func() string { return "" })
	defer turns.JobOf(ctx).Step()()
	if _, err := table.match(ctx, slices.Repeat(data, 100), deletes); err != nil || pool.Used() != 100_000*matchBytes {
		t.Errorf("100,000 matches reserve %d bytes: %v", pool.Used(), err)
	}
	if _, err := table.match(ctx, slices.Repeat(data, 3000), deletes); !errors.Is(err, tablefile.ErrRefused) {
		t.Errorf("3 million matches: %v", err)
	}

	vector := newEntry(listedFile(t, ice.EntryContentPosDeletes, "v", ice.PuffinFile).Build(), 1)
	vector.paths = [2]string{"a", "a"}
	parts, err := table.match(ctx, data, append(deletes, vector))
	if err != nil {
		t.Fatal(err)
	}
	if kept := parts[0].deletes; len(kept) != 1 || cap(kept) > 8 {
		t.Errorf("a part with a vector has %d delete files, and room for %d", len(kept), cap(kept))
	}

	pool.Overloaded = func() bool { return true }
	if _, err := table.match(ctx, data, deletes); !errors.Is(err, turns.ErrOverloaded) {
		t.Errorf("while memory nearly runs out: %v", err)
	}
}

func TestOnlySmallVectorsAreJoined(t *testing.T) {
	vector := func(from, to uint64) *dv.RoaringPositionBitmap {
		v := dv.NewRoaringPositionBitmap()
		for ; from < to; from++ {
			v.Set(from)
		}
		return v
	}
	small, large := vector(0, 2), vector(0, joinedPositionsMax+1)
	if err := errors.Join(addVector(small, vector(1, 3)), addVector(vector(0, 0), large)); err != nil || small.Cardinality() != 3 {
		t.Errorf("two small vectors have %d positions: %v", small.Cardinality(), err)
	}
	if err := addVector(small, large); !errors.Is(err, tablefile.ErrRefused) {
		t.Errorf("a large second vector: %v", err)
	}
}

func TestBarePartKeepsOnlyWhatItCounts(t *testing.T) {
	large, path := make([]byte, 1<<20), strings.Repeat("a", 10_000)
	data := listedFile(t, ice.EntryContentData, path, ice.ParquetFile).LowerBoundValues(map[int][]byte{1: large})
	vector := listedFile(t, ice.EntryContentPosDeletes, "v", ice.PuffinFile).KeyMetadata(large).ReferencedDataFile(path).ContentOffset(4).ContentSizeInBytes(9)
	p, copies := &Part{entry: newEntry(data.Build(), 1), deletes: []*entry{newEntry(vector.Build(), 1)}}, map[*entry]*entry{}
	for _, paths := range []int64{2, 1} { // the second part shares the delete file
		bare, bytes, err := barePart(p, copies)
		if err != nil || bytes/int64(len(path)) != paths {
			t.Fatalf("%d long paths count as %d bytes: %v", paths, bytes, err)
		}
		d := bare.deletes[0]
		if len(bare.LowerBoundValues())+len(d.KeyMetadata()) > 0 {
			t.Error("the copy has values that no read needs")
		}
		if bare.Key() != p.Key() || !d.vector() || IDOf(d) != IDOf(p.deletes[0]) || *d.ContentSizeInBytes() != 9 || *d.ReferencedDataFile() != path {
			t.Error("the copy has another deletion vector")
		}
	}
}
