package upsert

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"

	"github.com/apache/iceberg-go/table/dv"

	"tidewater/iceberg/mode"
	"tidewater/iceberg/scan"
)

// A full snapshot sends each row of a source table again. An older row that stays is stale:
//
//	r 1 ── r 2 ── c 3 ──┤ Connect loses its offsets ├── r 1 ── r 3      2 was deleted meanwhile
//
// The timestamps of records say which rows are older, because a change that follows the snapshot
// can have a lower position. Stale rows are only counted, because a snapshot may have a filter.

func (s *sourceState) noteSnapshot(e *event) {
	s.Sent = min(s.Sent, e.millis)
	switch {
	case e.position == 0 && e.traits&mode.FromSnapshot == 0:
		s.ChangeSent = max(s.ChangeSent, e.millis)
	case e.traits&mode.FullSnapshot == 0:
	case e.position == 0 && e.millis > s.ChangeSent && s.ChangeSent > s.SnapshotSent:
		s.SnapshotSent, s.SnapshotPosition, s.SnapshotAfter = e.millis, 0, s.ChangeSent
	case e.position == 0 && e.millis < s.SnapshotAfter: // from an earlier snapshot
	case e.position == s.SnapshotPosition:
		s.SnapshotSent = min(s.SnapshotSent, e.millis)
	case e.millis > s.SnapshotSent:
		s.SnapshotSent, s.SnapshotPosition = e.millis, e.position
	}
}

func (s sourceState) hasEventsBeforeSnapshot() bool {
	return s.SnapshotSent > 0 && s.Sent < s.SnapshotSent
}

// MayAddStaleRows reports whether the round has the start of a later snapshot, or an event from
// before one. all is the result of CheckSources. Call it before Plan.
func (r *Round) MayAddStaleRows(all SourceTables) bool {
	for i := range r.events {
		if s := all[r.events[i].source]; s.hasEventsBeforeSnapshot() && r.events[i].millis <= s.SnapshotSent {
			return true
		}
	}
	return false
}

// StaleRows finds the rows that are older than the last full snapshot of their source table.
type StaleRows struct {
	t        *Table
	before   map[mode.SourceID]int64
	cacheKey string
}

// StaleRows takes the text of SourceTables. It returns nil if no row can be stale.
func (t *Table) StaleRows(sources string) *StaleRows {
	var all SourceTables
	_ = json.Unmarshal([]byte(sources), &all) // a damaged text counts as none
	before := map[mode.SourceID]int64{}
	for source, s := range all { // the order does not matter
		if s.hasEventsBeforeSnapshot() {
			before[source] = s.SnapshotSent
		}
	}
	if len(before) == 0 {
		return nil
	}
	return &StaleRows{t, before, fmt.Sprintf("stale %x ", sha256.Sum256(fmt.Append(nil, before)))}
}

// In returns their positions in a data file, also deleted ones. The caller must not change them.
func (s *StaleRows) In(ctx context.Context, from *scan.Table, part *scan.Part) (*dv.RoaringPositionBitmap, error) {
	key := s.cacheKey + part.FilePath()
	if rows, ok := s.t.shared.cache.get(key).(*dv.RoaringPositionBitmap); ok {
		return rows, nil
	}
	rows := dv.NewRoaringPositionBitmap()
	if err := s.t.selectRows(ctx, from, part, rows, func(o Origin) bool { return o.Millis >= 0 && o.Millis < s.before[o.Source] }); err != nil {
		return nil, err
	}
	// A bitmap takes about two bytes for each member, or one bit for each row.
	s.t.shared.cache.put(key, rows, int(min(2*rows.Cardinality(), part.Count()/8))+carriedCost)
	return rows, nil
}
