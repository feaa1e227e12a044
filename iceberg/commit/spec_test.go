package commit

import (
	"context"
	"fmt"
	"strings"
	"testing"

	ice "github.com/apache/iceberg-go"
	icetable "github.com/apache/iceberg-go/table"

	"tidewater/iceberg/mode"
	"tidewater/iceberg/scan"
	"tidewater/iceberg/snapshot"
	"tidewater/schema/serde"
)

// An engine partitions a topic's table by a uuid, a decimal and a fixed column, with each transform
// that Iceberg has for them. The table goes on, and its manifests are merged.
func TestEngineAddsPartitionFields(t *testing.T) {
	w := newWorld(t, 1, true)
	text := `{"type": "record", "name": "r", "fields": [{"name": "u", "type": {"type": "fixed", "name": "u", "size": 16, "logicalType": "uuid"}},
		{"name": "d", "type": {"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2}}, {"name": "big", "type": {"type": "bytes", "logicalType": "decimal", "precision": 38}},
		{"name": "f", "type": {"type": "fixed", "name": "f", "size": 2}}]}`
	w.topic = Topic{Mode: mode.SchemaID{Schemas: func(context.Context, serde.Ref) (*serde.Schema, error) {
		return &serde.Schema{Language: "AVRO", Text: text}, nil
	}}}
	c := w.committer()
	n := 0
	add := func() {
		w.parts[0].Append(of(1, strings.Repeat(string(rune('a'+n%3)), 16)+"\x04\xfb"+string([]byte{byte(n)})+"\x02"+string([]byte{byte(n % 2)})+"xy"))
		w.drain(c)
		n++
	}
	add()
	type field struct {
		column string
		by     ice.Transform
	}
	same, bucket, truncate := ice.IdentityTransform{}, ice.BucketTransform{NumBuckets: 4}, ice.TruncateTransform{Width: 100}
	for i, fields := range [][]field{{{"u", same}, {"u", bucket}}, {{"d", same}, {"d", bucket}, {"big", bucket}},
		{{"d", truncate}}, {{"big", truncate}, {"u", same}},
		{{"big", same}}, {{"f", same}, {"f", bucket}}, {{"d", same}, {"big", truncate}}} {
		now := c.tables.Main.Meta.PartitionSpec()
		opts := []ice.PartitionOption{ice.WithSpecID(now.ID() + 1)}
		for j, f := range fields {
			column, _ := c.tables.Main.Meta.CurrentSchema().FindFieldByName(f.column)
			opts = append(opts, ice.AddPartitionFieldBySourceID(column.ID, fmt.Sprintf("p%d_%d", i, j), f.by, c.tables.Main.Meta.CurrentSchema(), nil))
		}
		spec, err := ice.NewPartitionSpecOpts(opts...)
		if err != nil {
			t.Fatal(err)
		}
		if _, _, err := w.catalog.CommitTable(context.Background(), ident(), nil,
			[]icetable.Update{icetable.NewAddPartitionSpecUpdate(&spec, false), icetable.NewSetDefaultSpecUpdate(-1)}); err != nil {
			t.Fatal(err)
		}
		for range manifestTier + 2 {
			add()
		}
		// The last has two decimals, which cannot be written: files go on in an older spec.
		if now = c.tables.Main.Meta.PartitionSpec(); now.NumFields() != len(fields) || (c.tables.Main.Spec.ID() == now.ID()) != (i < 6) {
			t.Fatalf("files are written by %v, the table has %v", c.tables.Main.Spec, now)
		}
	}
	w.equal("table", w.rows(ident()), want(0, upTo(n)...))
	w.equal("dead letters", w.rows(w.deadIdent()))
}

// A table whose only partition spec cannot be written is made all the same, and has its rows.
func TestSpecOfSeveralDecimals(t *testing.T) {
	w := newWorld(t, 1, true)
	w.topic = Topic{PartitionSpec: "d, truncate(10, e)", Mode: mode.SchemaID{Schemas: func(context.Context, serde.Ref) (*serde.Schema, error) {
		decimal := `{"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2}`
		return &serde.Schema{Language: "AVRO",
			Text: `{"type": "record", "name": "r", "fields": [{"name": "d", "type": ` + decimal + `}, {"name": "e", "type": ` + decimal + `}]}`}, nil
	}}}
	w.parts[0].Append(of(1, "\x02\x05\x02\x06"), of(1, "\x02\x05\x02\x07"))
	c := w.committer()
	w.drain(c)
	w.equal("table", w.rows(ident()), want(0, 0, 1))
}

// A broker just started, and somebody resolves a table that stopped. That commit leaves the
// partitions of the files as they are: readers pass over files by them.
func TestResolveKeepsThePartitionsOfFiles(t *testing.T) {
	w := newWorld(t, 1, true)
	w.topic.PartitionSpec = "carrier"
	c := w.committer()
	for range manifestTier {
		w.parts[0].AppendValues(`{"carrier": "UA"}`)
		w.drain(c)
	}
	if err := w.committer().Resolve(t.Context(), snapshot.Accept); err != nil {
		t.Fatal(err)
	}
	table, err := scan.Open(t.Context(), w.tables(), w.fs(), ident())
	if err != nil {
		t.Fatal(err)
	}
	files, _, err := table.Files(t.Context())
	if err != nil || len(files) != manifestTier {
		t.Fatalf("%d files, want %d: %v", len(files), manifestTier, err)
	}
	for _, f := range files {
		if len(f.Partition()) != 1 || len(f.Ranges) != 1 {
			t.Errorf("%s has partition values %v, and its manifest %d ranges of them", f.FilePath(), f.Partition(), len(f.Ranges))
		}
	}
	if n, err := table.Count(t.Context(), ice.EqualTo(ice.Reference("carrier"), "UA")); n != manifestTier || err != nil {
		t.Errorf("%d rows are found by their partition, want %d: %v", n, manifestTier, err)
	}
}
