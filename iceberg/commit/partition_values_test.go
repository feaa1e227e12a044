package commit

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	icetable "github.com/apache/iceberg-go/table"

	"tidewater/iceberg/columns"
	"tidewater/iceberg/icebergtest"
	"tidewater/iceberg/mode"
	"tidewater/iceberg/snapshot"
)

// A table is partitioned by a field of a struct, or by a column whose name Avro does not
// take: it gets its rows, and its manifests are merged.
func TestPartitionNamesThatAvroRefuses(t *testing.T) {
	value, err := columns.Compile(`{"type": "object", "properties": {
		"s": {"type": "object", "properties": {"x": {"type": "string"}}}, "flight-no": {"type": "integer"}, "2nd": {"type": "string"}}}`)
	if err != nil {
		t.Fatal(err)
	}
	w := newWorld(t, 1, true)
	w.topic.Mode, w.topic.PartitionSpec = mode.JSON{Value: value}, "(s.x, bucket(4, flight-no), 2nd)"
	c := w.committer()
	for n := range 12 {
		w.parts[0].AppendValues(fmt.Sprintf(`{"s": {"x": "a%d"}, "flight-no": %d}`, n%2, n))
		w.drain(c)
	}
	w.equal("table", w.rows(ident()), want(0, upTo(12)...))
}

// The partition spec names a column that there is not; the property is corrected while
// the broker runs, and the table is made by it. So it is after the table was dropped to
// have another spec.
func TestPartitionSpecIsCorrected(t *testing.T) {
	w := newWorld(t, 1, true)
	w.topic.PartitionSpec = "carier"
	c := w.committer()
	w.parts[0].AppendValues(`{"carrier": "UA"}`)
	var stopped *snapshot.StoppedError
	if _, err := c.RunOnce(context.Background()); !errors.As(err, &stopped) {
		t.Fatalf("got %v", err)
	}
	for _, spec := range []string{"carrier", "(carrier, day(kafka_timestamp))"} {
		w.topic.PartitionSpec = spec
		c.Configure(w.topic)
		w.drain(c)
		w.equal("table", w.rows(ident()), want(0, 0))
		if n, want := c.tables.Main.Meta.PartitionSpec(), strings.Count(spec, ",")+1; n.NumFields() != want {
			t.Fatalf("table by %s has spec %s", spec, n)
		}
		if err := w.catalog.DropTable(context.Background(), ident(), false); err != nil {
			t.Fatal(err)
		}
	}
}

// A table is partitioned by text, and some rows have the empty one: it is the least value
// of each manifest, and not none, by which engines pass the whole manifest over. That holds
// for new manifests, merged ones, and those that later snapshots list again.
func TestEmptyTextIsAPartition(t *testing.T) {
	for _, version := range []int{2, 3} {
		w := newWorld(t, 1, true)
		w.topic.PartitionSpec = "carrier, truncate(2, kafka_key)"
		c := w.committer()
		for range 2*manifestTier + 1 {
			w.parts[0].Append(icebergtest.Rec{Value: []byte(`{"carrier": ""}`), Key: []byte{}},
				icebergtest.Rec{Value: []byte(`{"carrier": "UA"}`), Key: []byte("k")})
			w.drain(c)
			if c.tables.Main.Meta.Version() != version {
				_, _, err := w.catalog.CommitTable(context.Background(), ident(), nil, []icetable.Update{icetable.NewUpgradeFormatVersionUpdate(version)})
				if err != nil {
					t.Fatal(err)
				}
				c = w.committer()
				w.drain(c)
			}
			manifests, err := c.tables.Main.Meta.CurrentSnapshot().Manifests(w.fs().IO(context.Background()))
			if err != nil {
				t.Fatal(err)
			}
			for _, m := range manifests {
				for i, r := range m.Partitions() {
					if r.LowerBound == nil || len(*r.LowerBound) != 0 || r.UpperBound == nil || len(*r.UpperBound) == 0 {
						t.Fatalf("version %d, %d manifests: the range of field %d is %v to %v", version, len(manifests), i, r.LowerBound, r.UpperBound)
					}
				}
			}
		}
	}
}
