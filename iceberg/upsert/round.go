package upsert

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	ice "github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table/dv"

	"tidewater/iceberg/columns"
	"tidewater/iceberg/mode"
	"tidewater/iceberg/scan"
	"tidewater/internal/record"
)

// Round collects what the records of one round do to their keys.
type Round struct {
	t          *Table
	events     []event
	truncated  Truncates
	partitions int
	layouts    []notedLayout
	shapes     roundShapes
}

// event is one record of a round. Its key is zero if the record has none.
type event struct {
	indexEntry
	position, sourceMillis int64
	source                 mode.SourceID
	effect                 mode.Effect
	carries                bool
	traits                 mode.Traits
	layout                 uint32 // 1 + its index in Round.layouts, or 0
	shape                  uint32 // its id in Round.shapes, or 0
}

func (e *event) origin() Origin { return Origin{e.row, e.source, e.position, e.millis, e.sourceMillis} }

// Begin starts a round of a topic with so many partitions. truncated is what the table has kept
// of its last Plan.Truncated.
func (t *Table) Begin(partitions int, truncated Truncates) *Round {
	return &Round{t: t, partitions: partitions, truncated: truncated, shapes: roundShapes{byID: map[uint32]mode.RowShape{}}}
}

// Note adds a record. It is mode.UpsertFilter.Note. The error wraps ErrNoPosition.
func (r *Round) Note(partition int32, rec *record.Record, c mode.Change) error {
	e := event{position: c.Position, source: c.Source, sourceMillis: OriginOf(partition, rec, c).SourceMillis, effect: c.Effect, carries: c.Carries}
	e.indexEntry = indexEntry{row: RowID{partition, int64(rec.Offset)}, millis: -1, gone: c.Row == nil}
	switch {
	case c.Effect == mode.Truncate && c.Position == 0 && r.partitions > 1:
		return fmt.Errorf("record at partition %d offset %d: %w", partition, rec.Offset, ErrNoPosition)
	case rec.Key != nil:
		e.key = r.t.hash(r.t.keyOf(rec.Key))
	case c.Effect == mode.Refuse:
		return nil
	}
	e.traits, e.layout, e.shape = c.Traits, r.noteLayout(c.Layout, e.row), r.shapes.note(c.Shape)
	// A rebuilt index has the timestamps of the rows, so use the same ones.
	if _, ok := columns.Micros(rec.Timestamp); ok {
		e.millis = rec.Timestamp
	}
	r.events = append(r.events, e)
	return nil
}

// Records returns the number of records that Note has added.
func (r *Round) Records() int { return len(r.events) }

// Plan says which rows the commit of a round deletes. It names them by their ids, so it stays valid
// while merges and engines move rows.
type Plan struct {
	// replaced are rows of the table, and superseded rows of the round's own files. Both are sorted.
	replaced, superseded []RowID
	// replacedKeys has the sorted keys of replaced, if sharedIDs is set.
	replacedKeys []keyHash
	sharedIDs    bool
	// Moved counts the keys that had records in several partitions.
	Moved int64
	// Late counts those of them whose copied values, if they have any, may be outdated (checkOrder).
	Late int64
	// Returned counts the new rows whose keys may have been deleted. Moves is the next Snapshot.Moves.
	Returned int64
	Moves    KeyMoves
	// Skipped counts the events that a truncate has ended by their position, although they are newer.
	Skipped int64
	skips   Skips
	// Early is 0, or the newest timestamp of an insert for a changed primary key that needs values from
	// a delete which has not been read yet (sources.go).
	Early int64
	// NoDocument has the events with mode.NoDocument that are the last of their keys.
	NoDocument []Origin
	// Truncated includes the truncates of earlier rounds. truncates says that this one adds to them.
	Truncated  Truncates
	truncates  bool
	carries    []*partialRow // until Carry ends
	hasCarries bool
	removed    []deletedRow // the next Table.removed
	// awaited has the sorted rows of old keys whose new keys are still to come. former is the next
	// Table.former, and gets their files.
	awaited []RowID
	former  []*scan.Part
	at      tableEnds // the next Table.at, if removed is not empty

	// winners are the new entries of the index, sorted by key. added of them have new keys, and gone
	// is the growth of the entries without a row.
	winners     []indexEntry
	added, gone int64
}

// Plan decides the last record of each key. ends has the offset at which the round has ended in
// each partition, and s is the table at the offsets at which it began. The error may be
// ErrCarriesTooMuch.
func (r *Round) Plan(ctx context.Context, s Snapshot, ends map[int32]record.Offset) (*Plan, error) {
	// A range may end before an invalid record, which was noted.
	events := slices.DeleteFunc(r.events, func(e event) bool { return e.row.Offset >= int64(ends[e.row.Partition]) })
	p := &Plan{skips: Skips{}, Moves: s.Moves}
	events, err := r.truncate(p, events, s.Now)
	if err != nil {
		return nil, err
	}
	slices.SortFunc(events, func(a, b event) int {
		if order := a.key.compare(b.key); order != 0 {
			return order
		}
		return a.row.compare(b.row)
	})
	var keys []keyHash
	for i, e := range events {
		if i == 0 || e.key != events[i-1].key {
			keys = append(keys, e.key)
		}
		// From here on, the same key and position mean the same event.
		if e.traits&mode.FromBinlog != 0 {
			events[i].position = 0
		}
	}
	p.winners = make([]indexEntry, 0, len(keys))
	before, err := r.t.find(ctx, s, keys)
	if err != nil {
		return nil, err
	}
	if len(r.t.removed) > 0 || slices.ContainsFunc(events, func(e event) bool { return e.traits&mode.ChangesKey != 0 }) {
		p.at = r.t.advance(s, ends)
	}
	h := &keyHistory{events: events, before: before, removed: r.t.removed}
	carries, ok := h.carries()
	if !ok {
		return nil, ErrCarriesTooMuch
	}
	p.carries, p.hasCarries, p.former = carries, len(carries) > 0, slices.Clone(r.t.former)
	p.removed, p.awaited = h.removals()
	p.Early, p.sharedIDs = h.early, r.t.sharedIDs
	for _, key := range keys {
		n, m := 0, 0
		for n < len(events) && events[n].key == key {
			n++
		}
		for m < len(before) && before[m].key == key {
			m++
		}
		if n > 0 {
			p.decide(events[:n], before[:m])
		}
		events, before = events[n:], before[m:]
	}
	r.checkReturns(p, s, h.events, h.before)
	slices.SortFunc(p.replaced, RowID.compare)
	p.replaced = slices.Compact(p.replaced)
	slices.SortFunc(p.superseded, RowID.compare)
	return p, nil
}

// decide adds one key to the plan. events are its records in the round, sorted by partition and
// offset, and before is what the table has had of it.
func (p *Plan) decide(events []event, before []indexEntry) {
	// Only the last record of each partition competes. It follows all that the table has of that
	// partition, whatever the timestamps say.
	winner, moved := events[len(events)-1].indexEntry, false
	compete := func(e indexEntry) {
		moved = moved || e.row.Partition != winner.row.Partition
		if e.millis > winner.millis || e.millis == winner.millis && e.row.compare(winner.row) > 0 {
			winner = e
		}
	}
	for i, e := range events[:len(events)-1] {
		if e.row.Partition != events[i+1].row.Partition {
			compete(e.indexEntry)
		}
	}
	inRound := winner
	for _, old := range before {
		if _, has := slices.BinarySearchFunc(events, old.row.Partition, func(e event, p int32) int { return cmp.Compare(e.row.Partition, p) }); !has {
			compete(old)
		}
	}
	// All rows but the winner's go.
	for _, e := range events {
		if !e.gone && e.row != winner.row {
			p.superseded = append(p.superseded, e.row)
		} else if e.traits&mode.NoDocument != 0 && e.row == winner.row {
			p.NoDocument = append(p.NoDocument, e.origin())
		}
	}
	for _, old := range before {
		if old.gone {
			p.gone--
		} else if winner == inRound || old.row != winner.row {
			if p.replaced = append(p.replaced, old.row); p.sharedIDs {
				p.replacedKeys = append(p.replacedKeys, old.key)
			}
		}
	}
	if winner.gone {
		p.gone++
		winner.row.Offset = lastRow(winner.row.Partition, events, before)
	}
	var late bool
	if late, winner.complete = checkOrder(events, before); late && !winner.complete {
		p.Late++
	}
	p.winners = append(p.winners, winner)
	if len(before) == 0 {
		p.added++
	}
	if moved {
		p.Moved++
		p.Moves.UntilMillis = max(p.Moves.UntilMillis, winner.millis)
	}
}

// checkOrder reports whether a row of a key comes after the table has applied a newer event from
// another partition. Values that were copied meanwhile may then be older than those of that row:
//
//	partition 0   doc=A ───────────── doc=B     sent second, and read last
//	partition 1   ─────── doc=?                 sent last, and has got A
//
// complete is the key's next indexEntry.complete. The arguments are those of decide.
func checkOrder(events []event, before []indexEntry) (late, complete bool) {
	complete = len(before) == 0 || len(before) == 1 && before[0].complete
	var newest *indexEntry
	for i := range before {
		if newest == nil || before[i].millis > newest.millis {
			newest = &before[i]
		}
	}
	for _, e := range events {
		overtaken := newest != nil && e.row.Partition != newest.row.Partition && e.millis <= newest.millis
		late = late || overtaken && !e.gone
		// The placeholders of an older event do not matter, because it gets no row.
		loses := overtaken && e.millis < newest.millis
		if e.carries && !loses || e.traits&mode.ChangesKey != 0 {
			complete = false
		}
	}
	return late, complete
}

// lastRow returns the offset of the last row that a key has had in a partition, or -1.
func lastRow(partition int32, events []event, before []indexEntry) int64 {
	for _, e := range slices.Backward(events) {
		if e.row.Partition == partition && !e.gone {
			return e.row.Offset
		}
	}
	if len(before) > 0 && before[0].row.Partition == partition {
		return before[0].row.Offset
	}
	return -1
}

// Keys returns the number of keys that have records in the round.
func (p *Plan) Keys() int { return len(p.winners) }

// ExtraBytes estimates the memory that does not depend on the number of records, after Carry.
func (p *Plan) ExtraBytes() int64 {
	return int64(rowBytes*(cap(p.replaced)+cap(p.replacedKeys)) + removalBytes*len(p.removed))
}

// Deletes reports whether the plan may delete rows that the table has.
func (p *Plan) Deletes() bool { return len(p.replaced) > 0 || p.truncates }

// InTable returns the positions that a plan deletes in a data file of the table, or nil. Some may
// be deleted already.
func (t *Table) InTable(ctx context.Context, from *scan.Table, part *scan.Part, p *Plan) (*dv.RoaringPositionBitmap, error) {
	positions, err := t.deletedBy(ctx, from, part, p, p.replaced)
	if err == nil && positions != nil && p.sharedIDs {
		positions, err = t.withPlannedKeys(ctx, from, part, p, positions)
	}
	if err != nil || !p.truncates {
		return positions, err
	}
	if positions == nil {
		positions = dv.NewRoaringPositionBitmap()
	}
	if err := t.selectRows(ctx, from, part, positions, func(o Origin) bool { return p.Truncated.Ends(o, true) }); err != nil {
		return nil, fmt.Errorf("find the rows from before a truncate: %w", err)
	}
	return positions, nil
}

// InRound is InTable for a data file of the plan's own round.
func (t *Table) InRound(ctx context.Context, from *scan.Table, part *scan.Part, p *Plan) (*dv.RoaringPositionBitmap, error) {
	return t.deletedBy(ctx, from, part, p, p.superseded)
}

// deletedBy returns the positions of rows that a plan deletes, and notes the file if a later round
// needs one of them.
func (t *Table) deletedBy(ctx context.Context, from *scan.Table, part *scan.Part, p *Plan, ids []RowID) (*dv.RoaringPositionBitmap, error) {
	if awaited, err := t.positions(ctx, from, part, p.awaited); err != nil {
		return nil, err
	} else if awaited != nil {
		// Keep only what a read needs. Any other field of a manifest entry can have megabytes.
		path, format := strings.Clone(part.FilePath()), ice.FileFormat(strings.Clone(string(part.FileFormat())))
		bare, err := ice.NewDataFileBuilder(*ice.UnpartitionedSpec, ice.EntryContentData, path, format, nil, nil, nil, part.Count(), part.FileSizeBytes())
		if err != nil {
			return nil, fmt.Errorf("copy the entry of file %.1024s: %w", path, err)
		}
		p.former = append(p.former[max(len(p.former)+1-formerFilesMax, 0):], scan.NewPart(bare.Build()))
	}
	return t.positions(ctx, from, part, ids)
}

func (t *Table) positions(ctx context.Context, from *scan.Table, part *scan.Part, ids []RowID) (positions *dv.RoaringPositionBitmap, _ error) {
	err := t.locate(ctx, from, part, ids, func(position int64) {
		if positions == nil {
			positions = dv.NewRoaringPositionBitmap()
		}
		positions.Set(uint64(position))
	})
	if err != nil {
		return nil, fmt.Errorf("find the rows that new records replace: %w", err)
	}
	return positions, nil
}
