package snapshot

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/arrow-go/v18/arrow/memory"
	ice "github.com/apache/iceberg-go"
	iceio "github.com/apache/iceberg-go/io"
	icetable "github.com/apache/iceberg-go/table"

	"tidewater/catalog/tablefs"
	"tidewater/internal/objstore"
)

// These values compress to nearly nothing, so the size of a file would end no piece.
func TestRewriteWritesEachFullPiece(t *testing.T) {
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	sc := ice.NewSchema(0, ice.NestedField{ID: 1, Name: "s", Type: ice.PrimitiveTypes.String})
	meta, err := icetable.NewMetadata(sc, ice.UnpartitionedSpec, icetable.UnsortedSortOrder, "s3://lake/t", nil)
	check(err)
	layout, err := icetable.SchemaToArrowSchema(sc, nil, true, false)
	check(err)
	fs := tablefs.FS{Store: objstore.NewMem(time.Now), Root: "s3://lake"}
	open := func(ctx context.Context) (iceio.IO, error) { return fs.WriterIO(ctx, ""), nil }
	w := &pieceWriter{target: icetable.New([]string{"t"}, meta, "", open, nil), layout: layout, fields: 1, bytesMax: 100 << 10}
	for range 5 {
		b, _, err := array.RecordFromJSON(memory.DefaultAllocator, layout, strings.NewReader(`[{"s": "`+strings.Repeat("a", 60<<10)+`"}]`))
		check(err)
		check(w.add(t.Context(), b))
	}
	check(w.flush(t.Context()))
	if rows := TotalsOf(w.files).Rows; len(w.files) != 3 || rows != 5 || w.files[0].FilePath() == w.files[1].FilePath() {
		t.Errorf("%d files have %d rows, want 3 different ones with 5", len(w.files), rows)
	}
}
