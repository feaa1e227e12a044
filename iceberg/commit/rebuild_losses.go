package commit

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	icetable "github.com/apache/iceberg-go/table"

	"tidewater/catalog"
	"tidewater/iceberg/deviation"
	"tidewater/iceberg/scan"
	"tidewater/iceberg/snapshot"
	"tidewater/internal/limit/turns"
	"tidewater/internal/phrase"
)

// rebuildLoss is something that the old table has, and the log cannot give the new one. An operator
// accepts its key. A further tag or change of an engine has another key, and so stops the switch.
type rebuildLoss struct{ key, text string }

func keysOf(losses []rebuildLoss) (keys []string) {
	for _, l := range losses {
		keys = append(keys, l.key)
	}
	return keys
}

// unaccepted returns the texts of the losses whose keys are not accepted.
func unaccepted(losses []rebuildLoss, accepted []string) (texts []string) {
	for _, l := range losses {
		if !slices.Contains(accepted, l.key) {
			texts = append(texts, l.text)
		}
	}
	return texts
}

// knownLosses returns the losses that show without reading a file.
func (o *oldTables) knownLosses() (losses []rebuildLoss, _ error) {
	var gone int64
	for _, s := range o.Config.Sources() {
		log, err := s.Offsets()
		if err != nil {
			return nil, fmt.Errorf("read the offsets of partition %d: %w", s.ID().Partition, err)
		}
		m := o.Main.Offsets.Marks[s.ID().Partition]
		gone += int64(max(min(log.LogStart, m.End)-m.Start, 0))
	}
	if gone > 0 {
		losses = append(losses, rebuildLoss{"log", fmt.Sprintf("rows would be lost whose records have left the log: up to %d", gone)})
	}
	for _, t := range o.All() {
		if edit := t.Meta.Properties()[catalog.PropertyEdited]; edit != "" {
			losses = append(losses, rebuildLoss{"edit-" + shortHash(edit),
				fmt.Sprintf("an engine's changes to the rows, columns, partitions or order of %s would be lost, and deleted rows would return", t.Ident)})
		}
		var refs []string
		for name := range t.Meta.Refs() {
			if name != icetable.MainBranch && !strings.HasPrefix(name, "tidewater-") {
				refs = append(refs, name)
			}
		}
		if slices.Sort(refs); refs != nil {
			losses = append(losses, rebuildLoss{"refs-" + shortHash(t.Ident, refs),
				fmt.Sprintf("tags or branches of %s would be lost: %d, such as %.100q", t.Ident, len(refs), refs[0])})
		}
	}
	return losses, nil
}

var errOldUnread = errors.New("the old table cannot be read")

// comparison is what the rows of a build and of the old tables have shown so far.
type comparison struct {
	identity       string // of the new tables
	ends           map[int32]snapshot.Mark
	lost, returned int64
	unread         error // why a part of the old tables was left out
}

// losses returns the losses that only the rows show.
func (c *comparison) losses(o, next *snapshot.Tables) (losses []rebuildLoss) {
	if c.unread != nil {
		losses = append(losses, rebuildLoss{"unread", "rows may be lost or return: " + phrase.Message(c.unread.Error())})
	}
	if c.lost > 0 {
		losses = append(losses, rebuildLoss{"rows", fmt.Sprintf("rows or letters would be lost whose records do not fit, or have left the log: %d", c.lost)})
	}
	// After an engine's change, knownLosses has said so.
	edited := slices.ContainsFunc(o.All(), func(t *snapshot.Table) bool { return t.Meta.Properties()[catalog.PropertyEdited] != "" })
	if c.returned > 0 && !edited {
		losses = append(losses, rebuildLoss{"returned", fmt.Sprintf("deleted rows or dropped records would return: %d", c.returned)})
	}
	if more := lostValues(next.Main) - lostValues(o.Main); more > 0 {
		text := fmt.Sprintf("rows would lose large values that only records had which have left the log: %d", more)
		if edited {
			text = fmt.Sprintf("more rows would be marked as lacking a large value: %d; an engine has erased their marks in kafka_overflow "+
				"or deleted these rows, or the records with the values have left the log", more)
		}
		losses = append(losses, rebuildLoss{"values", text})
	}
	return losses
}

func lostValues(t *snapshot.Table) int64 {
	for _, d := range deviation.Of(t.Meta) {
		if d.Kind == deviation.LostValues {
			return d.Count
		}
	}
	return 0
}

// One pass of a comparison covers at most comparedOffsetsMax offsets, with a byte for each. If
// memory is short it covers fewer, down to comparedOffsetsMin.
const comparedOffsetsMin, comparedOffsetsMax = 1 << 20, 32 << 20

// The bits of that byte say which tables have a row for the offset.
const (
	inOldRows = 1 << iota
	inOldLetters
	inNewRows
	inNewLetters
)

// compareRows counts the rows that only the old table has, and the rows and letters of records for
// which the old tables have neither. It looks at the offsets that both have passed, from the ends
// in done on.
func compareRows(ctx context.Context, old, next *snapshot.Tables, done map[int32]snapshot.Mark, offsetsMax int64) (lost, returned int64, _ error) {
	left, total := map[int32]offsetWindow{}, int64(0)
	for p, m := range next.Main.Offsets.Marks {
		if start, end := max(m.Start, done[p].End), min(m.End, old.Main.Offsets.Marks[p].End); end > start {
			left[p], total = offsetWindow{from: int64(start), to: int64(end)}, total+int64(end-start)
		}
	}
	if total == 0 {
		return 0, 0, nil
	}
	var sides []comparedTable
	bytes := int64(0)
	reserve := func(more int64) error {
		bytes += more
		return snapshot.ReserveGathered(ctx, "manifest entries", bytes)
	}
	// List all files first: manifests are deleted much sooner than data files.
	for i, t := range []*snapshot.Table{old.Main, old.Dead, next.Main, next.Dead} {
		if t == nil {
			continue
		}
		side := comparedTable{rows: t.Rows(), bit: 1 << i}
		var err error
		if side.parts, err = side.rows.BareParts(ctx, func(*scan.Part) bool { return true }, reserve); err != nil {
			return 0, 0, side.wrap(err)
		}
		sides = append(sides, side)
	}
	var memory turns.Reservation
	defer memory.Release()
	wanted := min(total, offsetsMax)
	buffer := make([]byte, max(memory.UpTo(ctx, wanted), min(wanted, comparedOffsetsMin)))
	// With one row per key, a letter that fits now may have been replaced since.
	lettersStay := !snapshot.HasUpserts(next.Main.Meta)
	for len(left) > 0 {
		clear(buffer)
		windows := nextWindows(left, buffer)
		for _, side := range sides {
			if err := side.mark(ctx, windows); err != nil {
				return 0, 0, side.wrap(err)
			}
		}
		for _, in := range buffer {
			if in&(inOldRows|inNewRows) == inOldRows || in == inOldLetters && lettersStay {
				lost++
			} else if in&(inOldRows|inOldLetters) == 0 && in&(inNewRows|inNewLetters) != 0 {
				returned++
			}
		}
	}
	return lost, returned, nil
}

// offsetWindow has a byte for each offset of a partition, from from up to the exclusive to.
type offsetWindow struct {
	from, to int64
	in       []byte
}

// nextWindows takes as many offsets from left as buffer has bytes.
func nextWindows(left map[int32]offsetWindow, buffer []byte) map[int32]offsetWindow {
	windows := map[int32]offsetWindow{}
	for _, p := range slices.Sorted(maps.Keys(left)) {
		w := left[p]
		n := min(w.to-w.from, int64(len(buffer)))
		if n == 0 {
			break
		}
		windows[p], buffer = offsetWindow{w.from, w.from + n, buffer[:n]}, buffer[n:]
		if left[p] = (offsetWindow{from: w.from + n, to: w.to}); w.from+n == w.to {
			delete(left, p)
		}
	}
	return windows
}

// comparedTable is one of the tables of a comparison.
type comparedTable struct {
	rows  *scan.Table
	parts []*scan.Part
	bit   byte
}

func (t comparedTable) wrap(err error) error {
	if t.bit < inNewRows {
		return fmt.Errorf("%w: %w", errOldUnread, err)
	}
	return fmt.Errorf("read table %s: %w", t.rows.Ident, err)
}

// mark sets the table's bit for each of its rows in the windows.
func (t comparedTable) mark(ctx context.Context, windows map[int32]offsetWindow) error {
	for _, part := range t.parts {
		wanted := false
		for p, w := range windows {
			wanted = wanted || part.MayHave(p, w.from, w.to)
		}
		if !wanted {
			continue
		}
		if err := t.rows.CheckOwnFiles(ctx, part); err != nil {
			return err
		}
		err := t.rows.PartOffsets(ctx, part, func(partition int32, offset int64) error {
			if w := windows[partition]; w.from <= offset && offset < w.to {
				w.in[offset-w.from] |= t.bit
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}
