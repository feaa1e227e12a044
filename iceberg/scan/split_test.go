package scan_test

import (
	"testing"
	"time"

	ice "github.com/apache/iceberg-go"
	icetable "github.com/apache/iceberg-go/table"

	"tidewater/catalog"
	"tidewater/catalog/tablefs"
	"tidewater/iceberg/commit"
	"tidewater/iceberg/icebergtest"
	"tidewater/iceberg/mode"
	"tidewater/iceberg/scan"
	"tidewater/iceberg/snapshot"
	"tidewater/iceberg/translate"
	"tidewater/internal/objstore"
	"tidewater/internal/record"
)

// A scan splits a file that is larger than read.split.target-size into several tasks. Count must
// still count each row once.
func TestCountCountsASplitFileOnce(t *testing.T) {
	const rows = 10
	ctx, topic := t.Context(), record.TopicID{1}
	part := icebergtest.NewPartition(topic, 0)
	for range rows {
		part.AppendValues("value")
	}
	now, n := func() time.Time { return time.Unix(1_700_000_000, 0) }, uint64(0)
	fs := tablefs.FS{Store: objstore.NewMem(now), Root: "s3://lake"}
	cat := icebergtest.NewCatalog("s3://lake/tables")
	ident := catalog.Ident{Namespace: catalog.Namespace{"topics"}, Name: "events"}
	c, err := commit.New(commit.Config{
		Config: snapshot.Config{
			Catalog: cat, FS: fs, Ident: ident, Owner: snapshot.Owner{Topic: topic, Incarnation: 1},
			Sources:   func() []translate.Source { return []translate.Source{part} },
			Translate: translate.Config{RowGroupBytes: 1},
			// files split only between row groups
			Now:    now,
			Random: func() uint64 { n += 0x9e3779b97f4a7c15; return n },
		},
		Topic:     commit.Topic{Mode: mode.KeyValue{}},
		BucketEnd: func(record.PartitionID) record.Offset { return part.End() },
	})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := c.RunOnce(ctx); err != nil {
		t.Fatal(err)
	}
	loaded, err := cat.LoadTable(ctx, ident)
	if err != nil {
		t.Fatal(err)
	}
	b, err := icetable.MetadataBuilderFromBase(loaded.Metadata, "")
	if err != nil {
		t.Fatal(err)
	}
	if err := b.SetProperties(ice.Properties{icetable.ReadSplitTargetSizeKey: "1"}); err != nil {
		t.Fatal(err)
	}
	meta, err := b.Build()
	if err != nil {
		t.Fatal(err)
	}
	table := scan.At(fs, ident, meta)
	if got, err := table.Count(ctx, nil); got != rows || err != nil {
		t.Errorf("count is %d, %v; want %d", got, err, rows)
	}
	if groups, err := table.CountBy(ctx, "kafka_partition", nil); err != nil || len(groups) != 1 || groups[0].Count != rows {
		t.Errorf("groups are %v, %v; want one with %d rows", groups, err, rows)
	}
}
