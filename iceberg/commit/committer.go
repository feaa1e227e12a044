package commit

import (
	"context"
	"errors"
	"fmt"
	"slices"

	ice "github.com/apache/iceberg-go"
	"github.com/google/uuid"

	"tidewater/catalog/tablefs"
	"tidewater/iceberg/deviation"
	"tidewater/iceberg/history"
	"tidewater/iceberg/maintain"
	"tidewater/iceberg/snapshot"
	"tidewater/iceberg/translate"
	"tidewater/iceberg/upsert"
	"tidewater/internal/record"
)

// A round of the committer, and what a crash leaves after each step:
//
//	prepare     create or load the tables, adapt their schemas
//	plan        per partition: from the table's offset to the end that may be committed
//	translate   write data files and dead letters        orphans: no snapshot refers to them
//	commit      dead letters to their own table          the next round reads them back (resolve.go)
//	commit      data files and offsets to the table,     nothing: the next round continues there
//	            in one snapshot
//
// Small files wait in a tablefs.Batch. The first commit uploads them together with its manifests
// and its metadata file, and then writes the catalog's pointer.
//
// A commit whose reply was lost stays pending with its files, and is completed before anything new
// is translated. A Loop drops it if too many are pending (loop_unfinished.go).

// Committer keeps one topic's table up to date with its log. One caller at a time; Loop runs it.
type Committer struct {
	cfg        Config
	tables     *snapshot.Tables
	history    *history.Reconciler
	maintainer *maintain.Maintainer
	deviations *deviation.Counter

	dispatcher taskDispatcher
	evolver    schemaEvolver
	refusal    catalogRefusals
	absences   absentPartitions
	replay     letterReplay
	upserter   upserter
	external   externalNames
	rebuilder  rebuilder

	ready bool // the tables were loaded and checked, and have the wanted schema
	// prepared is the table for which that was last done.
	prepared uuid.UUID
	// unapplied is Status.Unapplied.
	unapplied error
	// unloaded is the identity of the tables while their metadata are dropped (unload.go), else "".
	unloaded string
	// hasLetters: a round has met a dead letter, so the topic needs the table for them.
	hasLetters bool
	// stopping: the records before an invalid one have been translated.
	stopping bool
	// bucketLacks: the last plan found stable records that the bucket does not have.
	bucketLacks bool
	pending     *pendingRound
	next        *Topic // from Configure; applied when nothing is pending
	turn        int    // which partition is the first in a round
	// uploaded has, by partition, an earlier last stable offset whose high watermark is in the bucket.
	// A Loop sets it for one round.
	uploaded map[int32]record.Offset

	// hurried reports whether a reader waits for the round; nil if none ever does. postponed counts the
	// rounds since the last expiry of snapshots.
	hurried   func() bool
	postponed int

	letters, dropped int64 // records that got no row in the table since New
	commits          int64 // rounds that were committed since New

}

// pendingRound is a round whose files are written, and whose commits are not all known to be in
// their tables.
type pendingRound struct {
	files *tablefs.Batch   // has those that the bucket may still lack
	dead  *snapshot.Change // nil if there are no dead letters to commit
	// letters and dropped count the records that get no row in the table.
	letters, dropped int64
	main             *snapshot.Change
	upserts          *upsertDeletes // nil if each record adds a row
	done             []translate.RangeResult
}

// Round describes what a round did.
type Round struct {
	// Moved: the table's offsets moved.
	Moved bool
	// Behind: there is more to translate; run again at once.
	Behind bool
	// AwaitsUpload: nothing was committed, and the log has records that the bucket lacks.
	AwaitsUpload bool
	// LeftOut: the round did not include a partition, because that cannot be read (absent.go).
	LeftOut bool
	Done    []translate.RangeResult
}

// New returns a committer that has read nothing.
func New(cfg Config) (*Committer, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	if _, err := parseSpec(cfg.Topic.PartitionSpec); err != nil {
		return nil, err
	}
	cfg.CheckEdits = deviation.CheckEdits
	c := &Committer{cfg: cfg}
	tc := cfg.Translate
	tc.FS, tc.Log, tc.Name = cfg.FS, cfg.Log, c.cfg.NewName
	translator := translate.New(tc)
	c.tables = snapshot.NewTables(&c.cfg.Config)
	c.history = history.New(&c.cfg.History, c.tables, translator)
	c.maintainer = maintain.New(&c.cfg.Maintain, c.tables)
	c.deviations = deviation.NewCounter(c.tables)
	c.dispatcher = taskDispatcher{cfg: &c.cfg, local: tc, wait: waitInPlace, mergeWait: waitInPlace}
	c.evolver = schemaEvolver{translator: translator}
	c.replay = letterReplay{cfg: &c.cfg, tables: c.tables, local: tc, evolver: &c.evolver}
	c.upserter = upserter{cfg: &c.cfg, tables: c.tables, dispatcher: &c.dispatcher}
	c.external = externalNames{cfg: &c.cfg, tables: c.tables, history: c.history}
	c.rebuilder.c = c
	c.applyTopic(cfg.Topic)
	return c, nil
}

// Configure changes the topic's properties. A round that is half committed is completed with the
// old ones. The next round first adapts the table's schema and partition spec.
func (c *Committer) Configure(topic Topic) { c.next = &topic }

// applyTopic applies the topic's properties. The tables have to be checked against them again.
func (c *Committer) applyTopic(topic Topic) {
	c.upserter.configure(&topic)
	c.cfg.Topic = topic
	c.ready, c.evolver.wanted, c.replay.examined = false, nil, nil
	c.tables.Dead = nil
}

// Offsets returns how far the table was when it was last loaded.
func (c *Committer) Offsets() snapshot.Offsets { return c.tables.Main.Offsets.Clone() }

// RunOnce does one round. Retry after ErrMoved and after errors of the catalog or the store. A
// *StoppedError and a *translate.InvalidRecordError need an operator.
func (c *Committer) RunOnce(ctx context.Context) (Round, error) {
	defer func() {
		if c.pending == nil {
			c.upserter.memory.Release()
		}
	}()
	c.reload(ctx)
	if err := c.refusal.check(ctx, c); err != nil {
		return Round{}, err
	}
	round, err := c.round(ctx)
	if err == nil && c.ready {
		err = c.deviations.Refresh(ctx, c.upserter.keys)
	}
	round.LeftOut = c.absences.leftOut != nil
	if err = c.refusal.note(ctx, c, err); err != nil {
		// Another writer may have dropped a table or changed its columns. Only prepare repairs that.
		c.ready = false
	}
	return round, err
}

func (c *Committer) round(ctx context.Context) (Round, error) {
	// The files of a pending round were written for the old properties, so commit them first.
	if c.next != nil && c.pending == nil {
		c.applyTopic(*c.next)
		c.next = nil
	}
	// Maintenance loads the table, too, and may have found that of another committer's rebuild.
	if !c.ready || c.tables.Main.Meta.TableUUID() != c.prepared || c.forbidsNulls() {
		c.ready = false
		// A partitioned table cannot be created before its columns are known. create reads
		// the first values in the log to find the columns (first.go). errNoValues: there are none yet, so
		// the next round tries again.
		if err := c.prepare(ctx); errors.Is(err, errNoValues) {
			return Round{}, nil
		} else if errors.Is(err, history.ErrCopying) {
			return Round{Behind: true}, nil
		} else if err != nil {
			return Round{}, err
		}
		c.ready, c.evolver.retyped = true, false
	}
	if c.pending == nil {
		if err := c.upserter.checkEdits(ctx); err != nil {
			return Round{}, err
		}
		if err := c.evolver.addColumns(ctx, c.tables.Main, &c.cfg.Topic); err != nil {
			return Round{}, err
		}
		if err := c.applyLayout(ctx); err != nil {
			return Round{}, err
		}
		behind, err := c.translate(ctx)
		if err != nil || c.pending == nil {
			return Round{Behind: behind, AwaitsUpload: c.bucketLacks}, err
		}
		round, err := c.finish(ctx)
		round.Behind = behind || err == nil && (mayRetype(c.tables.Main, c.evolver.retypedAt) || c.forbidsNulls())
		return round, err
	}
	round, err := c.finish(ctx)
	round.Behind = true // only an earlier round was completed; newer records were not looked at
	return round, err
}

// translate plans a round and writes its files. pending stays nil if there is nothing to commit.
// behind is true if another round can make progress at once.
func (c *Committer) translate(ctx context.Context) (behind bool, err error) {
	ranges, asked, err := c.plan(ctx)
	if err != nil || len(ranges) == 0 {
		return false, err
	}
	if c.upserter.stopped(c.tables.Main) != nil {
		return false, c.upserter.missed
	}
	if err := c.tables.Main.ChooseSpec(ctx); err != nil {
		return false, err
	}
	// The translator limits the table partitions of a round, and the first range may use them all. So
	// the ranges take turns in being first.
	c.turn++
	first := c.turn % len(ranges)
	ranges, asked = slices.Concat(ranges[first:], ranges[:first]), slices.Concat(asked[first:], asked[:first])
	request := translate.Request{
		Table:   c.tables.Main.Target(),
		Mode:    c.cfg.Topic.Mode,
		Invalid: c.cfg.Topic.Invalid,
		Ranges:  ranges,
		// The range of one busy partition must not keep the others waiting.
		RangeBytesMax: max(c.cfg.RoundBytes/int64(len(ranges)), 1),
	}
	if c.deadLetters() && c.tables.Dead != nil {
		if err := c.tables.Dead.ChooseSpec(ctx); err != nil {
			return false, err
		}
		request.Dead = new(c.tables.Dead.Target())
	}
	ctx = c.newBatch().Context(ctx)
	result, keys, again, err := c.upserter.write(ctx, request)
	_, invalid := errors.AsType[*translate.InvalidRecordError](err)
	// This is the first dead letter. The next round creates its table, and translates the ranges
	// again.
	if invalid && request.Invalid == translate.DeadLetter {
		c.hasLetters, c.ready = true, false
		return true, nil
	}
	// An invalid record stops the table. Many valid ones may have waited before it, so one last round
	// commits those. The next round meets the record again.
	if invalid && !c.stopping {
		request.EndAtInvalid = true
		result, keys, _, err = c.upserter.write(ctx, request)
		c.stopping, again = err == nil && len(result.Wanted) == 0, true
	} else if err == nil {
		c.stopping = false
	}
	if err != nil {
		return false, err
	}
	moved := false
	if err := checkLost(&c.cfg, result.Done); err != nil {
		return false, err // no snapshot refers to the files; they are orphans
	}
	// A range can end early: at its limit of bytes, or before a value that needs new columns.
	for i, d := range result.Done {
		moved = moved || d.To > d.From
		behind = behind || d.To < asked[i]
	}
	if moved {
		if c.pending, err = c.changes(ctx, result, keys); errors.Is(err, upsert.ErrCarriesTooMuch) {
			return true, nil // the next round is shorter
		} else if err != nil {
			return false, err
		}
	}
	c.evolver.wanted = result.Wanted
	// A round without progress waits for the next interval. Repeating it at once would only load the
	// machine.
	return behind && moved || len(c.evolver.wanted) > 0 || again, nil
}

// newBatch returns the batch for the files of one round or merge.
func (c *Committer) newBatch() *tablefs.Batch {
	files := c.cfg.FS.NewBatch()
	// With one row per key, each commit reads what the commits before it have written.
	if keys := c.upserter.keys; keys != nil {
		files.Uploaded = keys.Remember
	}
	return files
}

// plan returns, for each partition, what the table lacks and may get. asked has the ends of the
// ranges.
func (c *Committer) plan(ctx context.Context) (ranges []translate.Range, asked []record.Offset, err error) {
	found := snapshot.PartitionOffsets{}
	c.bucketLacks = false
	c.absences.beginPlan()
	sources := c.cfg.Sources()
	for i, s := range c.history.Warming(sources) {
		id := s.ID()
		// The table may have only records that a restore brings back, so it must not pass the bucket. The
		// bucket's end is read first; records that arrive in between wait for the next round.
		end := c.cfg.BucketEnd(id)
		o, err := s.Offsets()
		if err != nil {
			c.absences.absent(c.cfg.Now(), id, err)
			continue
		}
		c.absences.present(id)
		if err := c.history.CompareElected(ctx, s, o, found); err != nil {
			return nil, nil, err
		}
		// Below the last stable offset the outcome of every transaction is known.
		to := min(o.LastStable, end)
		if c.cfg.Faults.CommitPastBucket {
			to = o.LastStable
		}
		// A partition that is not in the table yet begins at its first record.
		from := o.LogStart
		if m, ok := c.tables.Main.Offsets.Marks[id.Partition]; ok {
			from = m.End
		}
		c.bucketLacks = c.bucketLacks || max(to, from) < o.LastStable
		if to <= from {
			continue
		}
		// After a crash the dead-letter table may have letters from this range already (Decided).
		r := translate.Range{Source: sources[i], From: from, To: to}
		// The markers of all stable transactions are below the high watermark of the same moment.
		if r.Marked = c.uploaded[id.Partition]; end >= o.HighWatermark {
			r.Marked = o.LastStable
		}
		if err := c.findDecided(ctx, &r, decidedWordsMax/len(sources)); err != nil {
			return nil, nil, err
		}
		ranges = append(ranges, r)
		asked = append(asked, to)
	}
	if err := c.history.CheckDiverged(ctx, found); err != nil {
		return nil, nil, err
	}
	return ranges, asked, c.absences.endPlan()
}

// changes returns the commits of a round.
func (c *Committer) changes(ctx context.Context, result translate.Result, keys *upsert.Round) (*pendingRound, error) {
	p := &pendingRound{files: tablefs.BatchOf(ctx), done: result.Done}
	p.main = c.change(c.tables.Main, result.Files, result.Done)
	var lost, dropped int64
	for _, d := range result.Done {
		lost += d.Lost
		dropped += d.Dropped
	}
	p.main.Summary, p.main.Properties = ice.Properties{}, ice.Properties{}
	noteSettings(c.tables.Main, c.cfg.Topic.Mode, p.main)
	if lost > 0 {
		p.main.Summary[snapshot.SummaryLost] = fmt.Sprint(lost)
		c.external.reportLost(p.main.Properties, lost)
	}
	if dropped > 0 {
		p.main.Summary[snapshot.SummaryDropped] = fmt.Sprint(dropped)
	}
	p.dropped, p.letters = dropped, snapshot.TotalsOf(result.DeadFiles).Rows
	if len(result.DeadFiles) > 0 {
		p.dead = c.change(c.tables.Dead, result.DeadFiles, result.Done)
	}
	if keys == nil {
		c.deviations.Add(p.main, nil, p.letters, dropped, deviation.Doubts{})
		return p, nil
	}
	if err := c.upserter.checkMissed(ctx, c.tables.Main, result.Done, p.main); err != nil {
		return nil, err
	}
	var err error
	if p.upserts, err = c.upserter.plan(ctx, c.tables.Main, keys, p.main); err != nil {
		return nil, err
	}
	c.deviations.Add(p.main, p.upserts.plan, p.letters, dropped, p.upserts.doubts)
	return p, nil
}

// change returns the commit that moves table t to the end of done. The dead-letter table may be
// there already, after a crash between the two commits: its offsets never go back. The id of the
// snapshot is chosen here, so that a retry can see whether an earlier attempt was applied
// (snapshot/change.go).
func (c *Committer) change(t *snapshot.Table, files []ice.DataFile, done []translate.RangeResult) *snapshot.Change {
	out := &snapshot.Change{ID: c.cfg.NewID(), TableUUID: t.Meta.TableUUID(), Files: files, From: map[int32]record.Offset{}, To: map[int32]snapshot.Mark{}}
	for _, d := range done {
		p := d.Partition.Partition
		m, ok := t.Offsets.Marks[p]
		if !ok {
			m = snapshot.Mark{Start: d.From, End: d.From, Epoch: -1}
		}
		// The commit is valid only while the partitions stand here: otherwise another committer was
		// faster.
		out.From[p] = m.End
		// The epoch belongs to the end. It is unknown if the round has only passed deleted records.
		if d.To > m.End {
			m.End, m.Epoch = d.To, d.Epoch
		}
		out.To[p] = m
	}
	return out
}

// finish commits the pending round: dead letters first, then the table. In the other order a crash
// in between would lose the letters, because the table would have passed their offsets.
func (c *Committer) finish(ctx context.Context) (Round, error) {
	p := c.pending
	if p.dead != nil {
		if err := c.apply(ctx, c.tables.Dead, p.dead); err != nil {
			return Round{}, err
		}
		// If the next commit fails, the retry must not commit the letters again.
		p.dead = nil
	}
	if err := c.apply(ctx, c.tables.Main, p.main); err != nil {
		return Round{}, err
	}
	if p.upserts != nil {
		p.upserts.committed(c.tables.Main, p.main)
	}
	c.pending = nil
	c.commits++
	c.letters += p.letters
	c.dropped += p.dropped
	return Round{Moved: true, Done: p.done}, c.expireAfterRound(ctx)
}

// apply commits one change. After most errors the round stays pending, since the commit may be in
// the table.
func (c *Committer) apply(ctx context.Context, t *snapshot.Table, change *snapshot.Change) error {
	err := t.Apply(c.pending.files.Context(ctx), change)
	var stopped *snapshot.StoppedError
	var taken *snapshot.NameTakenError
	if errors.Is(err, snapshot.ErrMoved) || errors.As(err, &stopped) || errors.As(err, &taken) {
		// The change does not fit the table any more. Drop it, and start from the table's state. If an
		// attempt was applied after all, the offsets there include it.
		c.pending, c.ready = nil, false
	}
	return err
}
