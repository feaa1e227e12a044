package console

import (
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	ice "github.com/apache/iceberg-go"
	icetable "github.com/apache/iceberg-go/table"

	"tidewater/catalog"
	"tidewater/catalog/tablefs"
	"tidewater/console/preview"
	"tidewater/iceberg/commit"
	"tidewater/iceberg/icebergtest"
	"tidewater/iceberg/mode"
	"tidewater/iceberg/scan"
	"tidewater/iceberg/snapshot"
	"tidewater/iceberg/translate"
	"tidewater/internal/limit/memory"
	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/internal/topicconfig"
)

// rewrittenTable returns a table with upserts and two rows. An engine has rewritten the data file
// without its deleted row, and has left the delete file. The file's entry in the manifest has
// paddingBytes.
func rewrittenTable(t *testing.T, paddingBytes int) *scan.Table {
	ctx, log := t.Context(), icebergtest.NewPartition(record.TopicID{1}, 0)
	engine := icebergtest.Engine{Catalog: icebergtest.NewCatalog("s3://lake/tables"), FS: tablefs.FS{Store: objstore.NewMem(time.Now), Root: "s3://lake"},
		Table: catalog.Ident{Namespace: catalog.Namespace{"topics"}, Name: "t"}}
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	c, err := commit.New(commit.Config{
		Config: snapshot.Config{
			Catalog: engine.Catalog, FS: engine.FS, Ident: engine.Table, Owner: snapshot.Owner{Topic: log.ID().Topic, Incarnation: 1},
			Sources: func() []translate.Source { return []translate.Source{log} },
			Now:     time.Now, Random: rand.Uint64,
		},
		Topic:     commit.Topic{Mode: mode.KeyValue{}, Upsert: mode.ByKey{}},
		BucketEnd: func(record.PartitionID) record.Offset { return log.End() },
	})
	must(err)
	for _, key := range "aab" {
		log.Append(icebergtest.Rec{Key: []byte{byte(key)}, Value: []byte("value")})
	}
	_, err = c.RunOnce(ctx)
	must(err)
	table, err := scan.Open(ctx, engine.Catalog, engine.FS, engine.Table)
	must(err)
	files, _, err := table.Files(ctx)
	must(err)
	// The count needs only the manifests and the delete files.
	rewritten, err := ice.NewDataFileBuilder(files[0].Spec, ice.EntryContentData, table.Metadata.Location()+"/data/rewritten.parquet",
		ice.ParquetFile, nil, nil, nil, 2, 1000)
	must(err)
	must(engine.Change(ctx, func(tx *icetable.Transaction) error {
		padded := rewritten.KeyMetadata(make([]byte, paddingBytes)).Build()
		return tx.ReplaceDataFilesWithDataFiles(ctx, []ice.DataFile{files[0].DataFile}, []ice.DataFile{padded}, nil)
	}))
	table, err = scan.Open(ctx, engine.Catalog, engine.FS, engine.Table)
	must(err)
	return table
}

// The delete file of the rewritten table no longer deletes a row.
func TestRowsAreCountedAfterAnEnginesRewrite(t *testing.T) {
	table, v := rewrittenTable(t, 1), &pageRequest{ctx: t.Context(), console: New(Config{Memory: memory.New(0, nil)})}
	if deletes := preview.Total(table, "total-position-deletes"); deletes != 1 {
		t.Fatalf("the summary has %d deleted rows, so the test shows nothing", deletes)
	}
	if got := v.rowsTile(table, topicconfig.Iceberg{Upsert: topicconfig.UpsertKey}); got.Value != "2" {
		t.Errorf("the tile is %+v, want 2 rows", got)
	}
}

// A table's writer chooses the size of its manifests. Small ones need no free memory.
func TestLargeManifestsNeedFreeMemory(t *testing.T) {
	for _, c := range []struct {
		paddingBytes int
		resident     int64
		refused      bool
	}{{1, memory.CoveredMin, false}, {8 << 20, 0, false}, {8 << 20, memory.CoveredMin, true}} {
		budget := memory.New(memory.CoveredMin, nil)
		budget.Measure(func() int64 { return c.resident }, func() {})
		table, v := rewrittenTable(t, c.paddingBytes), &pageRequest{ctx: t.Context(), console: New(Config{Memory: budget})}
		why, tile := v.previewOf(table).Why, v.rowsTile(table, topicconfig.Iceberg{Upsert: topicconfig.UpsertKey})
		if strings.Contains(why, "too little free memory") != c.refused || (tile.Value != "2") != c.refused {
			t.Errorf("%+v: the preview says %q, and the tile is %+v", c, why, tile)
		}
		if used := v.console.tableMemory.Used(); used != 0 {
			t.Errorf("%+v: %d bytes stay reserved", c, used)
		}
	}
}
