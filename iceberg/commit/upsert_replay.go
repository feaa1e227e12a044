package commit

import (
	"cmp"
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
	changeOf  func(context.Context, *record.Record) (mode.Change, error)
	truncated upsert.Truncates
	// byKey has the newest letter of each key that may still be its last record.
	byKey map[[sha256.Size]byte]deadLetterEntry
}

type deadLetterEntry struct {
	upsert.Origin
	inLog bool
}

func (l *deadLetterIndex) digest(key []byte) [sha256.Size]byte { return sha256.Sum256(l.keyOf(key)) }

// replayable returns the letters in parts that may get a row in the topic's table t.
func (r *letterReplay) replayable(ctx context.Context, t *snapshot.Table, letters *scan.Table, parts []*scan.Part) (map[upsert.RowID]bool, error) {
	upserts := r.cfg.Topic.Upsert
	l := &deadLetterIndex{t: t, keyOf: upserts.Keys(), byKey: map[[sha256.Size]byte]deadLetterEntry{}}
	l.changeOf, l.truncated = mode.NewChanges(upserts), snapshot.TruncatedAt(t.Meta)
	var keyless []deadLetterEntry
	read := 0
	for _, part := range parts {
		err := letters.PartRecords(ctx, part, func(partition int32, rec *record.Record) error {
			read++
			if err := cmp.Or(r.reserveLetters(ctx, part, read), paceReplay(ctx)); err != nil {
				return err
			}
			c, err := l.changeOf(ctx, rec)
			if err != nil || c.Row == nil || c.Carries {
				return err
			}
			letter := deadLetterEntry{Origin: upsert.OriginOf(partition, rec, c)}
			if c.Effect == mode.Append {
				letter.inLog = true // no record replaces its row
				keyless = append(keyless, letter)
			} else if key := l.digest(rec.Key); letter.Row.Offset >= l.byKey[key].Row.Offset {
				l.byKey[key] = letter
			}
			return nil
		})
		if err != nil {
			return nil, err
		}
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
				c, err := l.changeOf(ctx, rec)
				if c.Effect == mode.Truncate {
					l.truncated.Add(upsert.OriginOf(p, rec, c))
				}
				if l.truncated.Len() > replayTruncatesMax {
					return errReplayTruncates
				}
				return err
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
	return nil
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
