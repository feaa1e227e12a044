package commit

import (
	"context"
	"errors"
	"fmt"
	"slices"

	ice "github.com/apache/iceberg-go"
	icetable "github.com/apache/iceberg-go/table"

	"tidewater/iceberg/scan"
	"tidewater/iceberg/translate"
	"tidewater/iceberg/upsert"
	"tidewater/internal/record"
)

// A replay moves the dead letters that fit the topic's current settings to its table. Each step
// takes some files of letters, and does this:
//
//	read     which of these letters have a row already
//	write    rows for the others that fit                  a crash leaves orphans
//	commit   the rows, and propertyReplaying               the next committer goes on from here
//	commit   the dead-letter table without all letters that have a row
//	commit   remove propertyReplaying
//
// A letter gets a row only if the table has none for its offset, and the commit fails if the table
// has changed since that check. So no record has two rows, however often a replay starts.
//
// The snapshots move no offsets, and are like an engine's INSERT and DELETE. So a restore to an
// earlier time takes both back (layers.go).

// propertyReplaying is on a topic's table while its dead letters may have records that it has, too.
const propertyReplaying = "tidewater.replaying"

// A step takes files with about replayLettersMax letters or replayBytesMax stored bytes, and writes
// rows for about replayBytesMax bytes of records. The table's rounds and readers wait for it.
const replayLettersMax, replayBytesMax = 1 << 20, 32 << 20

// replay is the state of JobReplay. It does not survive the committer, whose successor reads all
// letters again.
type replay struct {
	c *Committer
	// examined has the files of letters of which none fits, by path.
	examined map[string]bool
}

// offsetLists has offsets by partition.
type offsetLists map[int32][]record.Offset

func (l offsetLists) add(partition int32, offset record.Offset) {
	l[partition] = append(l[partition], offset)
}

// spans returns the offsets as a set.
func (l offsetLists) spans() rowSpans {
	out := rowSpans{}
	for p, offsets := range l {
		spans := make([]translate.Span, len(offsets))
		for i, o := range offsets {
			spans[i] = translate.Span{From: o, To: o + 1}
		}
		out.add(p, spans, slices.Max(offsets)+1)
	}
	return out
}

// run does JobReplay: one step. The report is Running if more letters are left to examine.
func (r *replay) run(ctx context.Context, job Job) (Report, error) {
	c := r.c
	if c.dead == nil {
		return Report{}, nil
	}
	if !truncatable(&c.main) || !truncatable(c.dead) {
		return Report{}, fmt.Errorf("%w: table %s or its dead letters have format version 1; upgrade them to version 2",
			ErrInvalidJob, c.cfg.Ident)
	}
	if !job.Continue || r.examined == nil {
		r.examined = map[string]bool{}
	}
	report, err := r.step(ctx, true)
	if err == nil {
		err = r.endMoving(ctx)
	}
	if err == nil && !report.Running {
		report.Left, err = r.count(ctx)
	}
	if err != nil {
		c.ready = false // the next round loads the tables, and finishes the step
	}
	return report, err
}

// finish removes the letters that an interrupted step has given rows.
func (r *replay) finish(ctx context.Context) error {
	if r.c.main.meta.Properties()[propertyReplaying] == "" {
		return nil
	}
	r.examined = map[string]bool{}
	defer func() { r.examined = nil }()
	// Each step examines a file or removes a letter, and nothing adds letters meanwhile.
	for more := r.c.dead != nil; more; {
		report, err := r.step(ctx, false)
		if Passing(ctx, err) {
			return err
		} else if err != nil {
			// A user has made the letters unreadable. That must not stop the topic's table.
			r.c.cfg.Log.Warn("failed to remove replayed dead letters; run 'tidewater table replay' again", "table", r.c.cfg.Ident.String(), "err", err)
			break
		}
		more = report.Running
	}
	return r.endMoving(ctx)
}

func (r *replay) endMoving(ctx context.Context) error {
	t := &r.c.main
	if t.meta.Properties()[propertyReplaying] == "" {
		return nil
	}
	return t.send(ctx, t.requirements(), []icetable.Update{icetable.NewRemovePropertiesUpdate([]string{propertyReplaying})})
}

// step examines some files of letters. It gives letters rows only if retry is true.
func (r *replay) step(ctx context.Context, retry bool) (report Report, _ error) {
	letters := scan.At(r.c.dead.fs, r.c.dead.ident, r.c.dead.meta)
	parts, more, err := r.choose(ctx, letters)
	if err != nil || len(parts) == 0 {
		return report, err
	}
	moved, err := r.withRows(ctx, letters, parts)
	if err != nil {
		return report, err
	}
	if retry {
		var again bool
		if report.Letters, again, err = r.addRows(ctx, letters, parts, moved); err != nil {
			return report, err
		}
		if again {
			parts, more = nil, true
		}
	}
	if err := r.removeLetters(ctx, moved.spans()); err != nil {
		return report, err
	}
	for _, part := range parts {
		r.examined[part.FilePath()] = true
	}
	// A file that has lost letters has a new name, so the next step reads it once more.
	report.Running = more || len(moved) > 0
	return report, nil
}

// choose returns the files for a step. more is true if others are left.
func (r *replay) choose(ctx context.Context, letters *scan.Table) (chosen []*scan.Part, more bool, _ error) {
	all, err := letters.Parts(ctx)
	if err != nil {
		return nil, false, err
	}
	var rows, bytes int64
	for _, part := range all {
		if r.examined[part.FilePath()] {
			continue
		}
		if rows >= replayLettersMax || bytes >= replayBytesMax {
			return chosen, true, nil
		}
		// A writer can list any file of the bucket as letters, and must not get its rows.
		for _, path := range slices.AppendSeq([]string{part.FilePath()}, part.DeletePaths()) {
			if _, err := ownKey(ctx, letters, path); err != nil {
				return nil, false, err
			}
		}
		chosen, rows, bytes = append(chosen, part), rows+part.Count(), bytes+part.FileSizeBytes()
	}
	return chosen, false, nil
}

// withRows returns the letters in parts for which the topic's table has a row.
func (r *replay) withRows(ctx context.Context, letters *scan.Table, parts []*scan.Part) (offsetLists, error) {
	all, n := offsetLists{}, 0
	for _, part := range parts {
		err := letters.PartOffsets(ctx, part, func(partition int32, offset int64) error {
			if n++; n > 16*replayLettersMax {
				return fmt.Errorf("%w: file %s has too many dead letters for a replay; have an engine split it", ErrInvalidJob, part.FilePath())
			}
			if r.passed(partition, record.Offset(offset)) {
				all.add(partition, record.Offset(offset))
			}
			return nil
		})
		if err != nil {
			return nil, err
		}
	}
	wanted, found := &rewriter{dropped: all.spans()}, offsetLists{}
	wanted.from = scan.At(r.c.main.fs, r.c.main.ident, r.c.main.meta)
	files, err := partsToRead(ctx, wanted)
	for i := 0; err == nil && i < len(files); i++ {
		err = wanted.from.PartOffsets(ctx, files[i], func(partition int32, offset int64) error {
			if !wanted.keeps(partition, offset) && n > 0 {
				n-- // an engine may have repeated a row any number of times
				found.add(partition, record.Offset(offset))
			}
			return nil
		})
	}
	return found, err
}

// passed reports whether the topic's table has passed an offset. A letter above its offsets belongs
// to a round that is not complete (decided).
func (r *replay) passed(partition int32, offset record.Offset) bool {
	m := r.c.main.offsets.Marks[partition]
	return m.Start <= offset && offset < m.End
}

// addRows commits rows for the letters in parts that fit and are not in moved, and adds them to
// moved. again means that the files have more such letters.
func (r *replay) addRows(ctx context.Context, letters *scan.Table, parts []*scan.Part, moved offsetLists) (rows int64, again bool, _ error) {
	c, t := r.c, &r.c.main
	if err := t.chooseSpec(ctx); err != nil {
		return 0, false, err
	}
	had, added := moved.spans(), map[upsert.RowID]bool{}
	var last map[upsert.RowID]bool // nil if each record adds a row
	if c.cfg.Topic.Upsert != nil {
		var err error
		if last, err = replayable(ctx, t, letters, parts); err != nil {
			return 0, false, fmt.Errorf("find the letters that are the last record of their key: %w", err)
		}
	}
	request := translate.Request{Table: t.target(), Mode: c.cfg.Topic.Rows(), RangeBytesMax: replayBytesMax}
	result, err := c.spreader.local.Retry(ctx, request, func(add translate.AddFunc) (err error) {
		for i := 0; err == nil && i < len(parts); i++ {
			err = letters.PartRecords(ctx, parts[i], func(partition int32, rec *record.Record) error {
				id := upsert.RowID{Partition: partition, Offset: int64(rec.Offset)}
				if !r.passed(partition, rec.Offset) || had.has(partition, rec.Offset) || added[id] || last != nil && !last[id] {
					return nil
				}
				ok, err := add(partition, rec)
				if ok {
					added[id] = true
					moved.add(partition, rec.Offset)
				}
				return err
			})
		}
		again = errors.Is(err, translate.ErrEnough)
		return err
	})
	if err == nil && len(result.Files) > 0 {
		insert := removal{t: t, snapshot: int64(c.cfg.Random() >> 1), added: result.Files}
		err = insert.commitAsEngine(ctx, icetable.OpAppend, icetable.NewSetPropertiesUpdate(ice.Properties{propertyReplaying: "true"}))
	}
	if err == nil && len(result.Wanted) > 0 {
		before := t.meta.CurrentSchema().ID
		c.wanted = result.Wanted
		err = c.addColumns(ctx)
		again = again || t.meta.CurrentSchema().ID != before
	}
	return int64(len(added)), again, err
}

// removeLetters commits the dead-letter table without some letters.
func (r *replay) removeLetters(ctx context.Context, letters rowSpans) error {
	t := r.c.dead
	if len(letters) == 0 {
		return nil
	}
	deletion, err := planRemoval(ctx, t, &rewriter{dropped: letters}, func([]*scan.Part) error { return nil })
	if err != nil {
		return err
	}
	// A file whose bounds hide its letters would make each further step find them again.
	if len(deletion.files)+len(deletion.marks) == 0 {
		return fmt.Errorf("%w: a manifest of table %s has wrong bounds", ErrChanged, t.ident)
	}
	return deletion.commitAsEngine(ctx, icetable.OpOverwrite)
}

// count returns the number of dead letters.
func (r *replay) count(ctx context.Context) (n int64, _ error) {
	letters := scan.At(r.c.dead.fs, r.c.dead.ident, r.c.dead.meta)
	parts, err := letters.Parts(ctx)
	for i := 0; err == nil && i < len(parts); i++ {
		if parts[i].Deletes() {
			err = letters.PartOffsets(ctx, parts[i], func(int32, int64) error { n++; return nil })
		} else {
			n += parts[i].Count()
		}
	}
	return n, err
}

// commitAsEngine commits the change in a snapshot that does not say which offsets the table has. It
// fails if main has moved since the table was loaded.
func (r *removal) commitAsEngine(ctx context.Context, operation icetable.Operation, more ...icetable.Update) error {
	s, err := r.child(ctx, operation, false)
	if err != nil {
		return err
	}
	return r.t.send(ctx, r.t.requirements(), append(advance(r.t, s), more...))
}

// child returns a snapshot with the change, and with the table's present offsets. Its summary names
// them only if ours is true.
func (r *removal) child(ctx context.Context, operation icetable.Operation, ours bool) (*icetable.Snapshot, error) {
	t := r.t
	manifests, err := r.manifests(ctx)
	if err != nil {
		return nil, err
	}
	summary := r.summary(t.offsets)
	if summary.Operation = operation; !ours {
		delete(summary.Properties, SummarySeq)
		delete(summary.Properties, SummaryHash)
	}
	t.added += len(r.added)
	return t.child(ctx, r.snapshot, 0, summary, t.offsets, manifests)
}
