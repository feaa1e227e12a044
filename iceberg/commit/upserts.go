package commit

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	ice "github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table/dv"
	"github.com/google/uuid"

	"tidewater/catalog/tablefs"
	"tidewater/iceberg/columns"
	"tidewater/iceberg/deviation"
	"tidewater/iceberg/history"
	"tidewater/iceberg/mode"
	"tidewater/iceberg/scan"
	"tidewater/iceberg/snapshot"
	"tidewater/iceberg/translate"
	"tidewater/iceberg/upsert"
	"tidewater/internal/limit/turns"
	"tidewater/internal/record"
)

// A round of a table with one row per key has these steps in addition:
//
//	translate      note the key of each record; always on this broker
//	plan           find the ids of the rows that the records replace       once
//	each attempt   find their positions, and write the delete files        for main as it is then
//	committed      update the key index
//
// One snapshot has the new rows, the deletes and the offsets. upsert_table.go has the reasons for
// which such a table stops or is replaced, and history/upsert_rollback.go how it goes back.

// roundRecordsMax bounds the records of a round, each of which takes about roundRecordBytes until
// the commit.
const roundRecordsMax, roundRecordBytes = 1 << 20, 200

// changeEventBytes replaces roundRecordBytes for Debezium's events, which may all change their key.
const changeEventBytes = 450

// upserter is the part of a committer that keeps one row per key.
type upserter struct {
	cfg        *Config
	tables     *snapshot.Tables
	dispatcher *taskDispatcher
	counts     upsertCounts

	keys *upsert.Table // nil if each record adds a row
	// indexed is the state of the table that keys describes.
	indexed tableVersion
	// missed stops the table for as long as its offsets are those of missedAt (upsert_table.go).
	missed   error
	missedAt tableVersion
	// accept is not nil if events are the cause (upsert_events.go). Accept sets these properties.
	accept ice.Properties
	// replaces is the old table in a rebuild, or nil. It has passed the events of each round.
	replaces *snapshot.Table
	// shorter halves roundRecordsMax so many times, after rounds that have carried too much.
	shorter int
	// memory is for the records of the round that is being written, or is pending.
	memory turns.Reservation
	// waitingSince is when a round first waited for a delete, since the last commit.
	waitingSince time.Time
}

// upsertCounts has the figures of Status. They outlive the key index.
type upsertCounts struct {
	uncarried, skipped int64
	keysMovedAt        time.Time
}

// tableVersion identifies a state of a table.
type tableVersion struct {
	table   uuid.UUID
	offsets string // their hash
	head    int64
}

func versionOf(t *snapshot.Table) tableVersion {
	return tableVersion{t.Meta.TableUUID(), t.Offsets.Hash(), snapshot.Head(t.Meta)}
}

// sameOffsets reports whether no round has been committed to the table since it had this version.
func (v tableVersion) sameOffsets(t *snapshot.Table) bool {
	return v.table == t.Meta.TableUUID() && v.offsets == t.Offsets.Hash()
}

// configure is called before the committer gets other properties.
func (u *upserter) configure(next *Topic) {
	cfg := u.cfg
	if next.UpsertName() != cfg.Topic.UpsertName() {
		u.close()
	}
	if next.Upsert == nil || u.keys != nil {
		return
	}
	step := cfg.Translate.Step
	if step == nil {
		step = func(context.Context, int) error { return nil }
	}
	u.keys = cfg.Keys.NewTable(next.Upsert, [2]uint64{cfg.Random(), cfg.Random()}, step)
}

// close gives the room of the key index to other tables.
func (u *upserter) close() {
	if u.keys != nil {
		u.keys.Forget()
	}
	u.memory.Release()
	*u = upserter{cfg: u.cfg, tables: u.tables, dispatcher: u.dispatcher, counts: u.counts}
}

// deleteWait is how long rounds wait for the delete of a changed primary key. It is below
// failingMax, so no reader gets an old table meanwhile.
const deleteWait = 50 * time.Second

var errEarlyInsert = errors.New("a primary key has changed, and the delete of the old key is not in the log yet; waiting for it, " +
	"because its row has values that Debezium has left out")

// waitsForDelete reports whether a round should be repeated later, with more records. It does not
// wait for an old record: a filter of the connector may have dropped the delete.
func (u *upserter) waitsForDelete(recordMillis int64) bool {
	now := u.cfg.Now()
	if recordMillis == 0 || now.Sub(time.UnixMilli(recordMillis)) > 2*deleteWait {
		return false
	}
	if u.waitingSince.IsZero() {
		u.waitingSince = now
	}
	return now.Sub(u.waitingSince) < deleteWait
}

// write writes the files of a round of any table. round is nil if each record adds a row. again is
// that of taskDispatcher.translate.
func (u *upserter) write(ctx context.Context, request translate.Request) (result translate.Result, round *upsert.Round, again bool, err error) {
	if u.keys == nil && !request.EndAtInvalid {
		result, again, err = u.dispatcher.translate(ctx, request)
		return result, nil, again, err
	}
	if u.keys != nil {
		round = u.begin(ctx, &request)
	}
	result, err = u.cfg.Topic.executor().Translate(ctx, u.dispatcher.local, request, round)
	if errors.Is(err, upsert.ErrNoPosition) {
		err = u.tables.Main.Stopped(err.Error() +
			": let the connector skip truncates, and delete the records up to this one; or use a topic with one partition")
	}
	return result, round, false, err
}

// begin returns a new round, and makes the request note its keys there.
func (u *upserter) begin(ctx context.Context, request *translate.Request) *upsert.Round {
	round := u.keys.Begin(len(u.cfg.Sources()), u.truncates())
	round.Attach(request, u.cfg.Topic.Upsert)
	records, ranges := int64(roundRecordsMax>>u.shorter), int64(len(request.Ranges))
	request.RangeRecordsMax = max(records/ranges, 1)
	var wanted int64
	for _, r := range request.Ranges {
		wanted += min(int64(r.To-r.From), request.RangeRecordsMax)
	}
	each := int64(roundRecordBytes)
	if _, events := u.cfg.Topic.Upsert.(mode.Debezium); events {
		each = changeEventBytes
	}
	// If memory is short, the round gets shorter. It must not take the turn, because it keeps its
	// memory for as long as its commit fails.
	if got := u.memory.UpTo(ctx, wanted*each) / each; got < wanted {
		request.RangeRecordsMax = max(got/ranges, 1)
	}
	// One record of each partition can carry too much. The next round begins with another partition.
	for i := max(records, 1); i < ranges; i++ {
		request.Ranges[i].To = request.Ranges[i].From
	}
	return round
}

// rows returns the table for reading its files.
func (u *upserter) rows(t *snapshot.Table) *scan.Table {
	return scan.At(u.keys.Files(t.Config.FS), t.Ident, t.Meta)
}

// endsOf returns the first offset of each partition that a table has not passed.
func endsOf(t *snapshot.Table) map[int32]int64 {
	ends := map[int32]int64{}
	for p, m := range t.Offsets.Marks {
		ends[p] = int64(m.End)
	}
	return ends
}

// ownParts returns the data files of a table. It refuses files that the table does not own: the
// deletes that the broker writes would tell which keys these have.
func ownParts(ctx context.Context, from *scan.Table) ([]*scan.Part, error) {
	parts, err := from.Parts(ctx)
	for i := 0; err == nil && i < len(parts); i++ {
		if path := parts[i].FilePath(); i > 0 && parts[i-1].FilePath() == path {
			return nil, fmt.Errorf("%w: it lists file %s twice", snapshot.ErrChanged, path)
		}
		_, err = from.OwnKey(ctx, parts[i].FilePath())
	}
	return parts, err
}

// upsertDeletes is what the commit of a round deletes.
type upsertDeletes struct {
	u       *upserter
	plan    *upsert.Plan
	records int // of the round
	doubts  deviation.Doubts
	// base is the state of the table at the plan.
	base tableVersion
	// own has the rows of the round's own files that later records of the round replace.
	own []snapshot.FileDeletes
	// first has the rows that the first attempt has found in the table (Faults.KeepPositions).
	first []snapshot.FileDeletes
}

// plan adds the deletes of a round to its change.
func (u *upserter) plan(ctx context.Context, t *snapshot.Table, round *upsert.Round, c *snapshot.Change) (_ *upsertDeletes, err error) {
	doubts, err := u.checkKeys(ctx, t, round, c)
	if err != nil {
		return nil, err
	}
	// The index lacks the keys of rows that another committer or an engine has added.
	if !u.indexed.sameOffsets(t) || history.GotRows(t, u.indexed.head) {
		u.keys.Forget()
	}
	u.indexed = versionOf(t)
	from, ends := u.rows(t), map[int32]record.Offset{}
	for p, m := range c.To {
		ends[p] = m.End
	}
	x := &upsertDeletes{u: u, records: round.Records(), base: u.indexed, doubts: doubts}
	now := upsert.Snapshot{
		Rows:  from,
		Now:   u.cfg.Now(),
		Ends:  endsOf(t),
		Moves: upsert.ParseKeyMoves(t.Meta.Properties()[snapshot.PropertyKeyMoves], endsOf(t)),
		Parts: func(ctx context.Context) ([]*scan.Part, error) { return ownParts(ctx, from) },
		Deleted: func(ctx context.Context, part *scan.Part) (*dv.RoaringPositionBitmap, error) {
			return deletedIn(ctx, from, part)
		},
	}
	if x.plan, err = round.Plan(ctx, now, ends); errors.Is(err, upsert.ErrManyTruncates) {
		return nil, t.Stopped(err.Error() + ": route them to several new topics, and let Debezium take a snapshot")
	} else if err != nil {
		u.shortenAfter(err, round.Records()/2)
		return nil, fmt.Errorf("find the keys of new records in table %s: %w", t.Ident, err)
	}
	if err := u.checkDocuments(ctx, t, x.plan, c); err != nil {
		return nil, err
	} else if u.waitsForDelete(x.plan.Early) {
		return nil, errEarlyInsert
	}
	if err := u.carry(ctx, now, x.plan, c); err != nil {
		return nil, fmt.Errorf("copy unchanged values in table %s: %w", t.Ident, err)
	}
	if at := x.plan.Truncated.String(); at != snapshot.TruncatedAt(t.Meta).String() {
		c.Properties[snapshot.PropertyTruncated] = at
	}
	if x.plan.Moves.String() != t.Meta.Properties()[snapshot.PropertyKeyMoves] {
		c.Properties[snapshot.PropertyKeyMoves] = x.plan.Moves.String()
	}
	// A later record of the round may replace a row of its own files.
	var files []ice.DataFile
	for _, f := range c.Files {
		part := scan.NewPart(f)
		positions, err := u.keys.InRound(ctx, from, part, x.plan)
		switch {
		case err != nil:
			return nil, err
		case positions == nil:
		case positions.Cardinality() == f.Count():
			continue // the file stays an orphan
		default:
			x.own = append(x.own, snapshot.FileDeletes{Part: part, Positions: positions})
		}
		files = append(files, f)
	}
	c.Files, c.Deletes, c.Updates = files, x.deletes, history.TagBefore
	x.summarize(c)
	return x, nil
}

// summarize adds the plan's counts to the summary of its change.
func (x *upsertDeletes) summarize(c *snapshot.Change) {
	if c.Summary[snapshot.SummaryUpserts] = strconv.Itoa(x.plan.Keys()); x.plan.Moved > 0 {
		c.Summary[snapshot.SummaryMoved] = strconv.FormatInt(x.plan.Moved, 10)
	}
	if x.plan.Skipped > 0 {
		c.Summary[snapshot.SummarySkipped] = strconv.FormatInt(x.plan.Skipped, 10)
	}
}

// carry gives the rows of a change the values that their updates have left out.
func (u *upserter) carry(ctx context.Context, now upsert.Snapshot, plan *upsert.Plan, c *snapshot.Change) error {
	if plan.Carries() {
		files, lost, err := u.keys.Carry(ctx, now, plan, c.Files, snapshot.Schema(now.Rows.Metadata), roundRecordsMax>>u.shorter > 1,
			func(fill func(*columns.Builder, func() error) error) ([]ice.DataFile, error) {
				return translate.New(u.dispatcher.local).WriteAnyRows(ctx, u.tables.Main.Target(), fill)
			})
		if err != nil {
			u.shortenAfter(err, plan.Keys()/4)
			return err
		}
		if c.Files = files; lost > 0 {
			c.Summary[snapshot.SummaryUncarried], u.counts.uncarried = strconv.FormatInt(lost, 10), u.counts.uncarried+lost
		}
	}
	u.shorter = max(u.shorter-1, 0)
	return nil
}

// shortenAfter limits the next round to so many records, if this one has carried too much.
func (u *upserter) shortenAfter(err error, records int) {
	for errors.Is(err, upsert.ErrCarriesTooMuch) && roundRecordsMax>>u.shorter > max(records, 1) {
		u.shorter++
	}
}

// deletedIn is snapshot.DeletedPositions for one file.
func deletedIn(ctx context.Context, from *scan.Table, part *scan.Part) (*dv.RoaringPositionBitmap, error) {
	deleted, err := snapshot.DeletedPositions(ctx, from, []*scan.Part{part})
	if err != nil {
		return nil, err
	}
	return deleted[part.FilePath()].Bitmap, nil
}

// marks returns the files of the table in which the plan deletes rows.
//
// Each attempt calls it again. Another writer may have moved the rows to other files, where our
// deletes would miss them. Or it may have deleted further rows, which the new delete files must
// have.
func (x *upsertDeletes) marks(ctx context.Context, from *scan.Table) (marks []snapshot.FileDeletes, _ error) {
	if !x.plan.Deletes() {
		return nil, nil
	}
	parts, err := ownParts(ctx, from)
	if err != nil {
		return nil, err
	}
	var bytes int64
	for _, part := range parts {
		positions, err := x.u.keys.InTable(ctx, from, part, x.plan)
		if err != nil {
			return nil, err
		} else if positions == nil {
			continue
		}
		before, err := deletedIn(ctx, from, part)
		if err != nil {
			return nil, err
		}
		if positions.Or(before); positions.Cardinality() > before.Cardinality() {
			mark := snapshot.FileDeletes{Part: part, Positions: positions}
			marks, bytes = append(marks, mark), bytes+mark.MemoryBytes()
		}
		if err := snapshot.ReserveGathered(ctx, "deleted rows", bytes); err != nil {
			return nil, err
		}
	}
	return marks, nil
}

// deletes returns the rows that one attempt deletes. It is the Deletes of the round's change.
func (x *upsertDeletes) deletes(ctx context.Context) ([]snapshot.FileDeletes, tablefs.FS, error) {
	t := x.u.tables.Main
	// The plan does not know the keys of rows that came after it. An engine may have added them, or
	// another committer in a round for other partitions.
	if !x.base.sameOffsets(t) || history.GotRows(t, x.base.head) {
		return nil, tablefs.FS{}, fmt.Errorf("commit table %s: %w, or another writer has added rows", t.Ident, snapshot.ErrMoved)
	}
	from := x.u.rows(t)
	marks, err := x.marks(ctx, from)
	if err != nil {
		return nil, tablefs.FS{}, fmt.Errorf("commit table %s: %w", t.Ident, err)
	}
	if x.first != nil {
		marks = x.first
	} else if t.Config.Faults.KeepPositions {
		x.first = marks
	}
	return slices.Concat(marks, x.own), from.FS(), nil
}

// committed updates the key index. The table has the change's snapshot, and perhaps later ones.
func (x *upsertDeletes) committed(t *snapshot.Table, c *snapshot.Change) {
	x.u.keys.Committed(x.plan)
	x.u.waitingSince = time.Time{}
	if x.plan.Moved > 0 {
		x.u.counts.keysMovedAt = t.Config.Now()
	}
	if n := x.plan.Skipped; n > 0 {
		x.u.counts.skipped += n
		t.Config.Log.Warn("table skipped events whose position is below that of an earlier truncate", "table", t.Ident.String(), "events", n)
	}
	x.u.indexed = tableVersion{} // matches no table
	if s := t.Meta.SnapshotByID(c.ID); s != nil {
		hash, _ := snapshot.SummaryValue(s, snapshot.SummaryHash)
		x.u.indexed = tableVersion{t.Meta.TableUUID(), hash, c.ID}
	}
}
