package commit

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"time"

	ice "github.com/apache/iceberg-go"
	icetable "github.com/apache/iceberg-go/table"

	"tidewater/iceberg/deviation"
	"tidewater/iceberg/maintain"
	"tidewater/iceberg/scan"
	"tidewater/iceberg/snapshot"
	"tidewater/iceberg/translate"
	"tidewater/iceberg/upsert"
	"tidewater/internal/limit/turns"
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
// earlier time takes both back (history/layers.go).

// propertyReplaying is on a topic's table while its dead letters may have records that it has, too.
const propertyReplaying = "tidewater.replaying"

// A step takes files with about replayLettersMax letters or replayBytesMax stored bytes, and writes
// rows for about replayBytesMax bytes of records. The table's rounds and readers wait for it.
const replayLettersMax, replayBytesMax = 1 << 20, 32 << 20

// letterBytes is about what a step keeps of each letter: its offset in several sets, and its key.
const letterBytes = 200

// stepLettersMax returns the letters at which a step fails. Only a single file can have so many.
func stepLettersMax(ctx context.Context) int {
	limit := int64(16 * replayLettersMax)
	if job := turns.JobOf(ctx); job != nil {
		limit = min(limit, max(2*job.PoolBytes()/letterBytes, replayLettersMax))
	}
	return int(limit)
}

// replayTurnMax is how long a step decodes records with the turn for memory, if other jobs wait.
const replayTurnMax = 20 * time.Second

var errLongReplay = errors.New("other tables wait for the memory that this replay needs; " +
	"try again when the broker is less busy, or raise its setting memory")

// paceReplay precedes each record and each task. Each record can have a schema that must be
// compiled, so the size of a step does not bound its time.
func paceReplay(ctx context.Context) error {
	job := turns.JobOf(ctx)
	if job.Overdue(replayTurnMax) {
		return errLongReplay
	}
	return job.Compute(ctx)
}

// letterReplay is the state of JobReplay. It does not survive the committer, whose successor reads
// all letters again.
type letterReplay struct {
	cfg     *Config
	tables  *snapshot.Tables
	local   translate.Config
	evolver *schemaEvolver
	// examined has the files of letters of which none fits, by the hash of their long paths.
	examined map[[sha256.Size]byte]bool
	memory   turns.Reservation // of the present step
}

// offsetLists has offsets by partition.
type offsetLists map[int32][]record.Offset

func (l offsetLists) add(partition int32, offset record.Offset) {
	l[partition] = append(l[partition], offset)
}

// spans returns the offsets as a set.
func (l offsetLists) spans() snapshot.RowSpans {
	out := snapshot.RowSpans{}
	for p, offsets := range l {
		spans := make([]translate.Span, len(offsets))
		for i, o := range offsets {
			spans[i] = translate.Span{From: o, To: o + 1}
		}
		out.Add(p, spans, slices.Max(offsets)+1)
	}
	return out
}

// run does JobReplay: one step. The report is Running if more letters are left to examine.
func (r *letterReplay) run(ctx context.Context, job maintain.Job) (maintain.Report, error) {
	if !job.Continue || r.examined == nil {
		r.examined = map[[sha256.Size]byte]bool{}
	}
	report, err := r.step(ctx, true)
	if err == nil {
		err = r.endMoving(ctx)
	}
	if err == nil && !report.Running {
		report.Left, err = r.tables.Dead.CountRows(ctx)
	}
	return report, err
}

// finish removes the letters that an interrupted step has given rows.
func (r *letterReplay) finish(ctx context.Context) error {
	if r.tables.Main.Meta.Properties()[propertyReplaying] == "" {
		return nil
	}
	r.examined = map[[sha256.Size]byte]bool{}
	defer func() { r.examined = nil }()
	// Each step examines a file or removes a letter, and nothing adds letters meanwhile.
	for more := r.tables.Dead != nil; more; {
		report, err := r.step(ctx, false)
		if snapshot.Passing(ctx, err) {
			return err
		} else if err != nil {
			// A user has made the letters unreadable. That must not stop the topic's table.
			r.cfg.Log.Warn("failed to remove replayed dead letters; run 'tidewater table replay' again", "table", r.cfg.Ident.String(), "err", err)
			break
		}
		more = report.Running
	}
	return r.endMoving(ctx)
}

func (r *letterReplay) endMoving(ctx context.Context) error {
	t := r.tables.Main
	if t.Meta.Properties()[propertyReplaying] == "" {
		return nil
	}
	return t.Commit(ctx, icetable.NewRemovePropertiesUpdate([]string{propertyReplaying}))
}

// step examines some files of letters. It gives letters rows only if retry is true.
func (r *letterReplay) step(ctx context.Context, retry bool) (report maintain.Report, _ error) {
	if err := deviation.RequireAccepted(r.tables); err != nil {
		return report, fmt.Errorf("%w: %w", maintain.ErrInvalidJob, err)
	}
	letters := r.tables.Dead.Rows()
	parts, more, err := r.choose(ctx, letters)
	if err != nil || len(parts) == 0 {
		return report, err
	}
	defer r.memory.Release()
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
		r.examined[sha256.Sum256([]byte(part.FilePath()))] = true
	}
	// A file that has lost letters has a new name, so the next step reads it once more.
	report.Running = more || len(moved) > 0
	return report, nil
}

// choose returns the files for a step. more is true if others are left.
func (r *letterReplay) choose(ctx context.Context, letters *scan.Table) (chosen []*scan.Part, more bool, _ error) {
	all, err := letters.Parts(ctx)
	if err != nil {
		return nil, false, err
	}
	var rows, bytes int64
	for _, part := range all {
		if r.examined[sha256.Sum256([]byte(part.FilePath()))] {
			continue
		}
		if len(chosen) > 0 && part.Count() > replayLettersMax-rows || bytes >= replayBytesMax {
			more = true
			break
		}
		// A writer can list any file of the bucket as letters, and must not get its rows.
		if err := letters.CheckOwnFiles(ctx, part); err != nil {
			return nil, false, err
		}
		chosen, rows, bytes = append(chosen, part), rows+part.Count(), bytes+part.FileSizeBytes()
	}
	// The step keeps these parts while it lists the topic's table, which can take as much memory.
	chosen, err = scan.Bare(chosen)
	return chosen, more, err
}

// reserveLetters counts letter n of a pass over the step's files. Each pass counts for itself,
// because a writer can replace a file between two of them.
func (r *letterReplay) reserveLetters(ctx context.Context, part *scan.Part, n int) error {
	if n%1024 != 0 {
		return nil
	}
	if n > stepLettersMax(ctx) {
		return fmt.Errorf("%w: file %s has too many dead letters for a replay; have an engine split it, or raise the broker's setting memory",
			maintain.ErrInvalidJob, part.FilePath())
	}
	return r.memory.Grow(ctx, int64(n)*letterBytes)
}

// withRows returns the letters in parts for which the topic's table has a row.
func (r *letterReplay) withRows(ctx context.Context, letters *scan.Table, parts []*scan.Part) (offsetLists, error) {
	all, n := offsetLists{}, 0
	for _, part := range parts {
		err := letters.PartOffsets(ctx, part, func(partition int32, offset int64) error {
			if r.passed(partition, record.Offset(offset)) {
				all.add(partition, record.Offset(offset))
			}
			n++
			return r.reserveLetters(ctx, part, n)
		})
		if err != nil {
			return nil, err
		}
	}
	wanted, found := &snapshot.Rewriter{Dropped: all.spans()}, offsetLists{}
	wanted.From = r.tables.Main.Rows()
	files, err := wanted.PartsToRead(ctx)
	for i := 0; err == nil && i < len(files); i++ {
		// The letters that disappear would tell a writer what another table's file has.
		if err := wanted.From.CheckOwnFiles(ctx, files[i]); err != nil {
			return nil, err
		}
		err = wanted.From.PartOffsets(ctx, files[i], func(partition int32, offset int64) error {
			if !wanted.Keeps(partition, offset) && n > 0 {
				n-- // an engine may have repeated a row any number of times
				found.add(partition, record.Offset(offset))
			}
			return nil
		})
	}
	return found, err
}

// passed reports whether the topic's table has passed an offset. A letter above its offsets belongs
// to a round that is not complete (findDecided).
func (r *letterReplay) passed(partition int32, offset record.Offset) bool {
	m := r.tables.Main.Offsets.Marks[partition]
	return m.Start <= offset && offset < m.End
}

// addRows commits rows for the letters in parts that fit and are not in moved, and adds them to
// moved. again means that the files have more such letters.
func (r *letterReplay) addRows(ctx context.Context, letters *scan.Table, parts []*scan.Part, moved offsetLists) (rows int64, again bool, _ error) {
	t := r.tables.Main
	if err := t.ChooseSpec(ctx); err != nil {
		return 0, false, err
	}
	had, tried := moved.spans(), map[upsert.RowID]bool{}
	var last map[upsert.RowID]bool // nil if each record adds a row
	if r.cfg.Topic.Upsert != nil {
		var err error
		if last, err = r.replayable(ctx, t, letters, parts); err != nil {
			return 0, false, fmt.Errorf("find the letters that are the last record of their key: %w", err)
		}
	}
	w := &replayRows{executor: r.cfg.Topic.executor(), cfg: r.local, moved: moved,
		request: translate.Request{Table: t.Target(), Mode: r.cfg.Topic.Rows(), RangeBytesMax: replayBytesMax}}
	err := r.decodeLetters(ctx, letters, parts, &recordQueue{run: w.write}, func(id upsert.RowID) bool {
		offset := record.Offset(id.Offset)
		if !r.passed(id.Partition, offset) || had.Has(id.Partition, offset) || tried[id] || last != nil && !last[id] {
			return false
		}
		tried[id] = true // an engine can repeat a letter
		return true
	})
	if again = errors.Is(err, errEnoughRows); again {
		err = nil
	}
	if err == nil && len(w.files) > 0 {
		insert := t.NewOverwrite()
		insert.Added = w.files
		err = insert.CommitAsEngine(ctx, icetable.OpAppend, icetable.NewSetPropertiesUpdate(ice.Properties{propertyReplaying: "true"}))
	}
	if err == nil && len(w.wanted) > 0 {
		before := t.Meta.CurrentSchema().ID
		r.evolver.wanted = w.wanted
		err = r.evolver.addColumns(ctx, t, &r.cfg.Topic)
		r.evolver.wanted = nil // after an error, the next replay finds them again
		again = again || t.Meta.CurrentSchema().ID != before
	}
	return w.rows, again, err
}

// decodeLetters runs the tasks of a queue for the wanted letters in parts.
func (r *letterReplay) decodeLetters(ctx context.Context, letters *scan.Table, parts []*scan.Part, queue *recordQueue, wanted func(upsert.RowID) bool) error {
	defer queue.memory.Release()
	read := 0
	for _, part := range parts {
		err := letters.PartRecords(ctx, part, func(partition int32, rec *record.Record) error {
			read++
			if err := r.reserveLetters(ctx, part, read); err != nil || !wanted(upsert.RowID{Partition: partition, Offset: int64(rec.Offset)}) {
				return err
			}
			return queue.add(ctx, partition, rec)
		})
		if err != nil {
			return err
		}
	}
	return queue.flush(ctx)
}

// removeLetters commits the dead-letter table without some letters.
func (r *letterReplay) removeLetters(ctx context.Context, letters snapshot.RowSpans) error {
	t := r.tables.Dead
	if len(letters) == 0 {
		return nil
	}
	deletion, err := t.PlanRemoval(ctx, &snapshot.Rewriter{Dropped: letters}, func([]*scan.Part) error { return nil })
	if err != nil {
		return err
	}
	// A file whose bounds hide its letters would make each further step find them again.
	if len(deletion.Replaced)+len(deletion.Deletes) == 0 {
		return fmt.Errorf("%w: a manifest of table %s has wrong bounds", snapshot.ErrChanged, t.Ident)
	}
	return deletion.CommitAsEngine(ctx, icetable.OpOverwrite)
}
