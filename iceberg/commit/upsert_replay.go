package commit

import (
	"context"
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"

	"tidewater/iceberg/maintain"
	"tidewater/iceberg/mode"
	"tidewater/iceberg/scan"
	"tidewater/iceberg/snapshot"
	"tidewater/iceberg/translate"
	"tidewater/iceberg/upsert"
	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// In a table with one row per key, a replayed letter must not replace a newer row, or bring a
// deleted key back. So a letter gets a row only if the log proves that it is the last record of its
// key:
//
//   - The log still has the letter's record. Retention and compaction remove the oldest records
//     of a key first, so it has the later ones, too.
//   - Below the table's offsets, the key has no later record, and none in another partition.
//   - The key has no row.
//   - No truncate follows, and the row needs no values of an earlier one.

// replayTruncatesMax limits the truncated source tables that a step keeps, to about 2 MiB.
const replayTruncatesMax = 16_384

var errReplayTruncates = fmt.Errorf("%w: the log has truncates of more than %d source tables; delete its oldest records, or rebuild the table",
	maintain.ErrInvalidJob, replayTruncatesMax)

// deadLetterIndex finds these letters.
type deadLetterIndex struct {
	t         *snapshot.Table
	keyOf     func([]byte) []byte
	changesOf func(context.Context, []translate.Packed) ([]translate.Change, error)
	truncated upsert.Truncates
	// byKey has the newest letter of each key that may still be its last record.
	byKey map[[sha256.Size]byte]deadLetterEntry
}

type deadLetterEntry struct {
	upsert.Origin
	inLog bool
}

func (l *deadLetterIndex) digest(key []byte) [sha256.Size]byte { return sha256.Sum256(l.keyOf(key)) }

// newQueue returns a queue that calls fn with the change of each record, in order.
func (l *deadLetterIndex) newQueue(fn func(key []byte, origin upsert.Origin, c translate.Change) error) *recordQueue {
	return &recordQueue{run: func(ctx context.Context, records []translate.Packed) (int, error) {
		changes, err := l.changesOf(ctx, records)
		for i := 0; err == nil && i < len(changes); i++ {
			c := changes[i]
			partition, rec := records[i].Unpack()
			err = fn(rec.Key, upsert.OriginOf(partition, rec, mode.Change{Source: c.Source, Position: c.Position, SourceMillis: c.SourceMillis}), c)
		}
		return len(changes), err
	}}
}

// replayable returns the letters in parts that may get a row in the topic's table t.
func (r *letterReplay) replayable(ctx context.Context, t *snapshot.Table, letters *scan.Table, parts []*scan.Part) (map[upsert.RowID]bool, error) {
	upserts := r.cfg.Topic.Upsert
	l := &deadLetterIndex{t: t, keyOf: upserts.Keys(), truncated: snapshot.TruncatedAt(t.Meta), byKey: map[[sha256.Size]byte]deadLetterEntry{}}
	l.changesOf = func(ctx context.Context, records []translate.Packed) ([]translate.Change, error) {
		return r.cfg.Topic.executor().Changes(ctx, r.local, upserts, records)
	}
	var keyless []deadLetterEntry
	queue := l.newQueue(func(key []byte, origin upsert.Origin, c translate.Change) error {
		if !c.WholeRow {
			return nil
		}
		letter := deadLetterEntry{Origin: origin}
		if c.Effect == mode.Append {
			letter.inLog = true // no record replaces its row
			keyless = append(keyless, letter)
		} else if key := l.digest(key); letter.Row.Offset >= l.byKey[key].Row.Offset {
			l.byKey[key] = letter
		}
		return nil
	})
	if err := r.decodeLetters(ctx, letters, parts, queue, func(upsert.RowID) bool { return true }); err != nil {
		return nil, err
	}
	if len(keyless)+len(l.byKey) == 0 {
		return map[upsert.RowID]bool{}, nil
	}
	if err := l.readLog(ctx); err != nil {
		return nil, err
	}
	if err := l.readRows(ctx); err != nil {
		return nil, err
	}
	last := map[upsert.RowID]bool{}
	for _, letter := range slices.AppendSeq(keyless, maps.Values(l.byKey)) {
		last[letter.Row] = letter.inLog && !l.truncated.Ends(letter.Origin, true)
	}
	return last, nil
}

// readLog removes the letters whose keys have other records that may be later.
func (l *deadLetterIndex) readLog(ctx context.Context) error {
	keyless := l.newQueue(func(_ []byte, origin upsert.Origin, c translate.Change) error {
		if c.Effect == mode.Truncate {
			l.truncated.Add(origin)
		}
		if l.truncated.Len() > replayTruncatesMax {
			return errReplayTruncates
		}
		return nil
	})
	defer keyless.memory.Release()
	for _, s := range l.t.Config.Sources() {
		p := s.ID().Partition
		o, err := s.Offsets()
		if err != nil {
			return err
		}
		want := l.t.Offsets.Marks[p].End
		end, err := translate.Records(ctx, s, o.LogStart, want, func(rec *record.Record) error {
			if err := paceReplay(ctx); err != nil {
				return err
			}
			if rec.Key == nil {
				return keyless.add(ctx, p, rec)
			}
			key := l.digest(rec.Key)
			switch letter, ok := l.byKey[key]; {
			case !ok:
			case letter.Row.Partition != p || letter.Row.Offset < int64(rec.Offset):
				delete(l.byKey, key)
			case letter.Row.Offset == int64(rec.Offset):
				letter.inLog = true
				l.byKey[key] = letter
			}
			return nil
		})
		if err != nil {
			return err
		}
		if end < want {
			return fmt.Errorf("read partition %d up to offset %d: %w", p, want, logio.ErrNotAvailable)
		}
	}
	return keyless.flush(ctx)
}

// readRows removes the letters whose keys have a row.
func (l *deadLetterIndex) readRows(ctx context.Context) error {
	if len(l.byKey) == 0 {
		return nil
	}
	from := l.t.Rows()
	parts, err := ownParts(ctx, from)
	for i := 0; err == nil && i < len(parts); i++ {
		err = upsert.EachKey(ctx, from, parts[i], func(key []byte) { delete(l.byKey, l.digest(key)) })
	}
	return err
}
