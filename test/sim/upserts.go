package sim

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/cockroachdb/pebble/v2/vfs"

	"tidewater/catalog"
	"tidewater/iceberg/scan"
	"tidewater/iceberg/snapshot"
	"tidewater/iceberg/upsert"
	"tidewater/internal/record"
)

// In a history with Shape.Upserts, the table has one row per key. Each time the catalog stores a
// pointer of the table, the table is compared with a plain map of the reference logs. So the check
// also sees a commit whose writer crashes, or gets no reply.

// upsertKeys is the number of keys in one partition. Low numbers are more frequent, so some rows
// stay through many commits.
const upsertKeys = 150

// upsert gives the table one row per key, in a format version.
func (s *Shape) upsert(version int) {
	s.Upserts = version
	// A table that goes back after a restore needs the records after its checkpoint. Without them it
	// may lack keys, and no map says which.
	if s.Transactions > 0 {
		s.RetentionBytes, s.DeleteEvery = -1, 0
	}
}

// upsertRecord returns a key of a partition. value is nil for one in five records.
func (w *world) upsertRecord(t *model, value []byte) (key, _ []byte) {
	if w.rng.IntN(5) == 0 {
		value = nil
	}
	return fmt.Appendf(nil, "%d of %d", w.rng.IntN(1+w.rng.IntN(upsertKeys)), t.slot), value
}

// openKeys returns the key indexes for a committer, or nil. One in four committers has none, as on
// a full disk.
func (w *world) openKeys() (*upsert.IndexStore, error) {
	if w.shape.Upserts == 0 || w.rng.IntN(4) == 0 {
		return nil, nil
	}
	keys, err := upsert.Open(upsert.Config{Dir: "keys", FS: vfs.NewMem(), DiskBytes: 1 << 20, MemoryBytes: 4 << 20})
	if err == nil {
		w.keys = append(w.keys, keys)
	}
	return keys, err
}

// closeKeys closes the key indexes when a history ends.
func (w *world) closeKeys() {
	for _, keys := range w.keys {
		if err := keys.Close(); err != nil {
			w.violate(sane, "close key indexes: %v", err)
		}
	}
}

// resolveStop makes an operator's choice if a round has failed with a stop that the history
// explains. Otherwise it returns the round's error.
func resolveStop(ctx context.Context, proc *process, err error) error {
	w := proc.w
	stopped, ok := errors.AsType[*snapshot.StoppedError](err)
	if !ok || w.shape.Upserts == 0 || proc.node.c.zombie {
		return err
	}
	var choice snapshot.Resolution
	switch {
	// A client has deleted records that the table had not read.
	case w.shape.DeleteEvery > 0 && slices.Contains(stopped.Choices, snapshot.Retranslate):
		choice = snapshot.Retranslate
	// A restore has aborted transactions that the table has applied.
	case w.shape.Transactions > 0 && w.restores > 0 && slices.Equal(stopped.Choices, []snapshot.Resolution{snapshot.Accept}):
		choice = snapshot.Accept
	default:
		return err
	}
	w.say("an operator chooses %s: %s", choice, stopped.Reason)
	err = proc.tier.committer.Resolve(ctx, choice)
	if proc.burn(false); err != nil {
		return fmt.Errorf("resolve the table: %v", err) // a further stop is judged in the next round
	}
	return nil
}

// rowID names a row by its record.
type rowID struct {
	slot   int32
	offset record.Offset
}

// checkUpserts compares the table with a map of the visible records between its offsets.
func (w *world) checkUpserts(ctx context.Context) {
	table, err := scan.Open(ctx, w.tables, w.backingStore.direct().files(), tableIdent())
	if errors.Is(err, catalog.ErrNoTable) {
		return
	}
	if err == nil {
		err = w.compareUpserts(ctx, table)
	}
	if err != nil && !w.failed() {
		w.violate(latest, "%v", err)
	}
}

func (w *world) compareUpserts(ctx context.Context, table *scan.Table) error {
	o, err := snapshot.ParseOffsets(table.Metadata.Properties()[snapshot.PropertyOffsets])
	if err != nil {
		return err
	}
	// A restore may have aborted transactions. The table fits again before the new cluster adds rows.
	if w.shape.Transactions > 0 && o.Owner.Incarnation != uint64(w.active.layout.Incarnation) {
		return nil
	}
	got, err := readRows(ctx, table)
	if err != nil {
		return err
	}
	for _, t := range w.parts[:w.shape.Partitions] {
		m, last := o.Marks[t.slot], map[string]loggedRecord{}
		for _, r := range t.referenceLog.counted() {
			if m.Start <= r.offset && r.offset < m.End {
				last[r.key] = r
			}
		}
		for _, key := range slices.Sorted(maps.Keys(last)) {
			r, id := last[key], rowID{t.slot, last[key].offset}
			if r.deletes {
				continue
			}
			if got[id] != r {
				return fmt.Errorf("%d: at %s the table lacks key %q with the value from offset %d", t.slot, o, key, r.offset)
			}
			delete(got, id)
		}
	}
	for _, t := range w.parts[:w.shape.Partitions] {
		for offset := range t.referenceLog.next {
			if r, ok := got[rowID{t.slot, offset}]; ok {
				return fmt.Errorf("%d: at %s the table has key %q from offset %d, which is replaced, deleted or aborted", t.slot, o, r.key, offset)
			}
		}
	}
	if len(got) > 0 {
		return fmt.Errorf("at %s the table has %d rows of records that no log has", o, len(got))
	}
	w.stats.UpsertChecks++
	return nil
}

// readRows returns the live rows of a table.
func readRows(ctx context.Context, table *scan.Table) (map[rowID]loggedRecord, error) {
	parts, err := table.Parts(ctx)
	if err != nil {
		return nil, err
	}
	all := map[rowID]loggedRecord{}
	for _, part := range parts {
		err := table.PartRecords(ctx, part, func(slot int32, r *record.Record) error {
			id := rowID{slot, r.Offset}
			if _, twice := all[id]; twice {
				return fmt.Errorf("%d: the table has two rows for offset %d", slot, r.Offset)
			}
			all[id] = recordOf(r)
			return nil
		})
		if err != nil {
			return nil, err
		}
	}
	return all, nil
}
