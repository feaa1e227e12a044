package console

import (
	"math/rand/v2"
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
	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/internal/topicconfig"
)

// An engine rewrites a data file without its deleted rows, and leaves the delete file in the table.
// That file no longer deletes a row.
func TestRowsAreCountedAfterAnEnginesRewrite(t *testing.T) {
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
		return tx.ReplaceDataFilesWithDataFiles(ctx, []ice.DataFile{files[0].DataFile}, []ice.DataFile{rewritten.Build()}, nil)
	}))
	table, err = scan.Open(ctx, engine.Catalog, engine.FS, engine.Table)
	must(err)
	if deletes := preview.Total(table, "total-position-deletes"); deletes != 1 {
		t.Fatalf("the summary has %d deleted rows, so the test shows nothing", deletes)
	}
	if got := rowsTile(ctx, table, topicconfig.Iceberg{Upsert: topicconfig.UpsertKey}); got.Value != "2" {
		t.Errorf("the tile is %+v, want 2 rows", got)
	}
}
