package server

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	icetable "github.com/apache/iceberg-go/table"

	"tidewater/broker/tables"
	"tidewater/iceberg/snapshot"
	"tidewater/internal/record"
)

// The bucket loses the newest records, which the table has. After the restore, producers write
// other records to these offsets. Shows that the table stays stopped, also after a restart, and
// that it matches the log once the operator accepts the loss.
func TestTableAheadOfItsRestoredLogWaitsForTheOperator(t *testing.T) {
	w := newWorld(t)
	old := openNode(t, w.config())
	configs := withTable()
	maps.Copy(configs, map[string]string{"segment.ms": "3600000", "segment.bytes": "104857600"}) // only tail objects have the records
	old.topic("t", 1, configs)
	old.fill("t", 0, 0, 3)
	old.untilInBucket()
	early := w.objects("/tail/")
	old.fill("t", 0, 3, 6)
	until(t, "the table has the records", func() error { return old.agrees("t", 6) })
	old.close()
	for _, path := range w.objects("/tail/") {
		if !slices.Contains(early, path) {
			if err := os.Remove(path); err != nil {
				t.Fatal(err)
			}
		}
	}
	cfg, report := w.restore()
	if report.Records != 3 {
		t.Fatalf("the restored log has %d records, want 3", report.Records)
	}

	n := openNode(t, cfg)
	for i := range 5 {
		b := record.Builder{}
		b.Add(0, nil, fmt.Appendf(nil, "other %d", i))
		n.write("t", 0, b)
	}
	n.close()
	n = openNode(t, cfg)
	until(t, "the table is stopped", func() error {
		all := n.tables.Problems()
		return unless(len(all) == 1 && strings.Contains(all[0].Cause, "partition 0 from offset 3") &&
			strings.Contains(all[0].Remedy, "table resolve"), fmt.Sprint(all))
	})
	if err := n.tables.Resolve(t.Context(), tables.Ident("t", "topics"), snapshot.Accept); err != nil {
		t.Fatal(err)
	}
	until(t, "the table matches the log", func() error {
		return errors.Join(n.agrees("t", 8), unless(len(n.tables.Problems()) == 0, "it still fails"))
	})
	table, err := n.tables.Catalog().LoadTable(t.Context(), tables.Ident("t", "topics"))
	if err != nil {
		t.Fatal(err)
	}
	mustKeepBefore(t, table.Metadata, "accept")
}

// mustKeepBefore fails unless a branch keeps the table before a removal for an hour or more.
func mustKeepBefore(t *testing.T, table icetable.Metadata, removal string) {
	t.Helper()
	for name, ref := range table.Refs() {
		if strings.HasPrefix(name, "tidewater-before-"+removal+"-2-") && ref.MaxRefAgeMs != nil && *ref.MaxRefAgeMs >= time.Hour.Milliseconds() {
			return
		}
	}
	t.Errorf("no branch keeps the table before the %s: %v", removal, maps.Collect(table.Refs()))
}
