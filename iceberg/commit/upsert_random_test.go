package commit

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	ice "github.com/apache/iceberg-go"
	icetable "github.com/apache/iceberg-go/table"
	"github.com/cockroachdb/pebble/v2/vfs"

	"tidewater/iceberg/icebergtest"
	"tidewater/iceberg/internal/deletes"
	"tidewater/iceberg/maintain"
	"tidewater/iceberg/mode"
	"tidewater/iceberg/scan"
	"tidewater/iceberg/snapshot"
	"tidewater/iceberg/upsert"
	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/internal/testrace"
)

var upsertSeeds = flag.Uint64("upsert-seeds", 6, "seeds of TestUpsertTableEqualsAMap")

// keyed is a world whose table has one row per key, and the records that its log has ever had.
type keyed struct {
	*world
	keys    *upsert.IndexStore
	faults  snapshot.Faults
	records []keyedRecord
	millis  int64
}

type keyedRecord struct {
	partition  int32
	offset     record.Offset
	key, value string // an empty value is a tombstone
}

func newKeyed(t *testing.T, partitions, version int) *keyed {
	w := &keyed{world: newWorld(t, partitions, true)}
	w.topic.Upsert, w.topic.FormatVersion, w.topic.PartitionSpec = mode.ByKey{}, version, "(carrier)"
	var err error
	if w.keys, err = upsert.Open(upsert.Config{Dir: "keys", FS: vfs.NewMem(), DiskBytes: 1 << 20, MemoryBytes: 4 << 20}); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = w.keys.Close() })
	return w
}

func (w *keyed) committer() *Committer {
	cfg := w.config()
	cfg.Keys, cfg.Faults, cfg.Maintain.MergeFiles = w.keys, w.faults, 4
	cfg.HasUpsert = func(_ context.Context, name string) error {
		if name != w.topic.UpsertName() {
			return errors.New("by the newest state")
		}
		return nil
	}
	c, err := New(cfg)
	if err != nil {
		w.t.Fatal(err)
	}
	return c
}

const invalid = "no JSON"

// put appends a batch. Each pair is a key and a carrier, which may be empty or invalid.
func (w *keyed) put(partition int32, pairs ...string) {
	var recs []icebergtest.Rec
	for pair := range slices.Chunk(pairs, 2) {
		w.millis++
		rec := icebergtest.Rec{Time: w.millis, Key: []byte(pair[0])}
		if pair[1] == invalid {
			rec.Value = []byte(invalid)
		} else if pair[1] != "" {
			rec.Value = fmt.Appendf(nil, `{"carrier": %q}`, pair[1])
		}
		w.records = append(w.records, keyedRecord{partition, w.parts[partition].End() + record.Offset(len(recs)), pair[0], pair[1]})
		recs = append(recs, rec)
	}
	w.parts[partition].Append(recs...)
}

// lose forgets the records that a restore has lost.
func (w *keyed) lose() {
	w.records = slices.DeleteFunc(w.records, func(r keyedRecord) bool { return r.offset >= w.parts[r.partition].End() })
}

// differs compares the table with a map of the records below its offsets.
func (w *keyed) differs() error {
	table, err := scan.Open(w.t.Context(), w.tables(), w.fs(), ident())
	if snapshot.NoTable(err) {
		return nil
	} else if err != nil {
		return err
	}
	offsets, _ := snapshot.ParseOffsets(table.Metadata.Properties()[snapshot.PropertyOffsets])
	model := map[string]string{}
	for _, r := range w.records {
		if r.offset >= offsets.Marks[r.partition].End {
			continue
		}
		if model[r.key] = fmt.Sprintf("%d/%05d", r.partition, r.offset); r.value == "" || r.value == invalid {
			delete(model, r.key)
		}
	}
	if got, want := w.rows(ident()), slices.Sorted(maps.Values(model)); !slices.Equal(got, want) {
		return fmt.Errorf("at %v the table has\n%v, want\n%v", offsets, got, want)
	}
	if table.Metadata.CurrentSnapshot() == nil {
		return nil
	}
	return w.checkDeleteFiles(table)
}

// checkDeleteFiles checks what other engines need, and the library's reader does not.
func (w *keyed) checkDeleteFiles(table *scan.Table) error {
	data, rows, seen := map[string]ice.DataFile{}, int64(0), map[string]bool{}
	for _, f := range w.files() {
		data[f.FilePath()], rows = f, rows+f.Count()
	}
	all := w.deleteFiles()
	for _, f := range all {
		path := *cmp.Or(f.ReferencedDataFile(), new(string(f.LowerBoundValues()[deletes.FieldPath])))
		if f.ContentType() != ice.EntryContentPosDeletes || seen[path] || data[path] != nil && !maps.Equal(f.Partition(), data[path].Partition()) {
			return fmt.Errorf("delete file %s is of the wrong kind or table partition, or the second one for %s", f.FilePath(), path)
		}
		// DuckDB applies one vector of a shared Puffin file to the other data files, too.
		if seen[f.FilePath()] {
			return fmt.Errorf("delete file %s is for several data files", f.FilePath())
		}
		seen[path], seen[f.FilePath()] = true, true
	}
	for name, n := range map[string]int64{"records": rows, "data-files": int64(len(data)), "delete-files": int64(len(all))} {
		if got, ok := snapshot.SummaryValue(table.Metadata.CurrentSnapshot(), "total-"+name); ok && got != fmt.Sprint(n) {
			return fmt.Errorf("total-%s is %s, want %d", name, got, n)
		}
	}
	return nil
}

func (w *keyed) equalsModel() {
	w.t.Helper()
	if err := w.differs(); err != nil {
		w.t.Fatal(err)
	}
}

// rewrite writes the live rows of some data files again, as an engine's compaction does. The result
// commits that later, unless Iceberg's Java library would find a conflict.
func (w *keyed) rewrite(choose func() bool) (commit func()) {
	ctx, cfg := w.t.Context(), w.config()
	t := cfg.Table(ident())
	must := func(err error) {
		if err != nil {
			w.t.Fatal(err)
		}
	}
	if t.Load(ctx) != nil || t.Meta.CurrentSnapshot() == nil {
		return func() {}
	}
	began, id := snapshot.Head(t.Meta), t.Meta.TableUUID()
	r, copier := t.NewOverwrite(), snapshot.Rewriter{From: t.Rows(), Into: t}
	parts, err := copier.From.Parts(ctx)
	must(err)
	for _, part := range parts {
		if choose() {
			files, _, err := copier.Rewrite(ctx, part, nil, false) // without a spec, the library writes it
			must(err)
			r.Replaced[part.FilePath()], r.Added = true, append(r.Added, files...)
		}
	}
	return func() {
		if t.Load(ctx) != nil || t.Meta.TableUUID() != id || !t.HasAncestor(began) || len(r.Replaced) == 0 {
			return
		}
		for s := range t.Ancestry() {
			if s.SnapshotID == began {
				break
			}
			if s.Summary.Operation != icetable.OpAppend {
				return
			}
		}
		s, err := r.Snapshot(ctx, icetable.OpReplace, t.Offsets)
		if errors.Is(err, snapshot.ErrChanged) {
			return
		}
		must(err)
		must(t.Send(ctx, t.Requirements(), t.Advance(s)))
	}
}

// upsertRun is a random sequence of all that can happen to a table with one row per key.
type upsertRun struct {
	*keyed
	rng *rand.Rand
	c   *Committer
	// moves: keys change their partitions. Each round then reads all records.
	moves   bool
	merge   *maintain.Merge // written, and not yet committed
	outside func()          // commits an engine's rewrite
}

func (r *upsertRun) restart() {
	if r.c != nil {
		r.c.upserter.close()
	}
	if r.c, r.merge = r.committer(), nil; !r.moves {
		r.c.cfg.RoundBytes = 8 * 300
	}
}

func (r *upsertRun) produce() {
	for range 1 + r.rng.IntN(4) {
		p := r.rng.Int32N(int32(len(r.parts)))
		var pairs []string
		for range 1 + r.rng.IntN(8) {
			key := fmt.Sprint(r.rng.IntN(1 + r.rng.IntN(25))) // some keys are hot
			if !r.moves {
				key += fmt.Sprint(" of ", p)
			}
			pairs = append(pairs, key, []string{"", "", invalid, "AA", "AA", "AA", "UA", "UA", "UA", "UA"}[r.rng.IntN(10)])
		}
		r.put(p, pairs...)
		switch r.rng.IntN(10) {
		case 0:
			r.parts[p].AppendValues(`{"carrier": "no key"}`)
		case 1:
			r.parts[p].AppendTxn(7, icebergtest.Rec{Time: 1 << 40, Key: []byte(pairs[0])})
			r.parts[p].EndTxn(7, false)
		}
	}
}

// round runs one round. Only another committer or a fault of the store may make it fail.
func (r *upsertRun) round(c *Committer) error {
	if _, err := c.RunOnce(r.t.Context()); err != nil && !snapshot.Passing(r.t.Context(), err) {
		return err
	}
	return nil
}

func (r *upsertRun) catchUp() error {
	for range 100 {
		round, err := r.c.RunOnce(r.t.Context())
		if err != nil && !errors.Is(err, snapshot.ErrMoved) {
			return err
		}
		if err := r.differs(); err != nil {
			return err
		}
		if err == nil && !round.Moved && !round.Behind {
			return nil
		}
	}
	return errors.New("a hundred rounds and no end")
}

func (r *upsertRun) crash() error {
	calls, at := 0, r.rng.IntN(30)
	hook := func() {
		if calls++; calls > at {
			panic(crash{})
		}
	}
	r.store.Before, r.catalog.After = func(objstore.Call) { hook() }, func(string) error { hook(); return nil }
	crashed := until(func() { _, _ = r.c.RunOnce(r.t.Context()) })
	if r.store.Before, r.catalog.After = nil, nil; crashed || calls > at {
		r.restart()
	}
	return nil
}

func (r *upsertRun) failStore() error {
	calls, at := 0, r.rng.IntN(20)
	r.store.Rule = func(objstore.Call) objstore.Effect {
		calls++
		return objstore.Effect{LostReply: calls == at}
	}
	defer func() { r.store.Rule = nil }()
	return r.round(r.c)
}

// race lets an engine rewrite files between two attempts of a commit.
func (r *upsertRun) race() error {
	rewrite := func() { r.rewrite(r.coin)() }
	r.c.cfg.Catalog = &racingCatalog{r.tables(), []func(){rewrite, rewrite}}
	defer func() { r.c.cfg.Catalog = r.tables() }()
	return r.round(r.c)
}

func (r *upsertRun) coin() bool { return r.rng.IntN(3) == 0 }

func (r *upsertRun) mergeStep() error {
	ctx := r.t.Context()
	var err error
	if m := r.merge; m != nil {
		r.merge = nil
		if r.c.ready && r.c.pending == nil && slices.Contains(r.c.tables.All(), m.Table()) {
			err = r.c.CommitMerge(ctx, m)
		}
	} else if r.merge, err = r.c.PlanMerge(ctx); r.merge != nil {
		err = r.merge.Write(ctx)
	}
	if errors.Is(err, maintain.ErrStale) {
		return nil // another writer has replaced its files
	}
	return err
}

// loseRecords restores the cluster without its newest records, and lets the table go back.
func (r *upsertRun) loseRecords() error {
	if err := r.catchUp(); err != nil {
		return err
	}
	// Retention has deleted all that came before.
	for _, p := range r.parts {
		p.Trim(p.End())
	}
	r.produce()
	var ends []record.Offset
	for _, p := range r.parts {
		ends = append(ends, p.End())
	}
	for range 3 {
		r.produce()
		if err := r.round(r.c); err != nil {
			return err
		}
	}
	r.restore(ends...)
	r.lose()
	r.restart()
	var stopped *snapshot.StoppedError
	if _, err := r.c.RunOnce(r.t.Context()); errors.As(err, &stopped) {
		if err := r.c.Resolve(r.t.Context(), snapshot.Accept); err != nil {
			return err
		}
	}
	r.produce()
	return r.catchUp()
}

// missTombstone compacts the log above the table's offsets, as if the table were switched off.
func (r *upsertRun) missTombstone() error {
	if r.moves || r.owner.Incarnation > 1 {
		return nil // the log must have the last record of each key
	}
	r.put(0, "missed", "AA")
	if err := r.catchUp(); err != nil {
		return err
	}
	r.records = append(r.records, keyedRecord{0, r.parts[0].End(), "missed", ""})
	r.parts[0].Remove(r.parts[0].End() - 1)
	r.parts[0].Skip(r.parts[0].End() + 1)
	var stopped *snapshot.StoppedError
	if _, err := r.c.RunOnce(r.t.Context()); !errors.As(err, &stopped) {
		return err
	}
	r.records = slices.DeleteFunc(r.records, func(rec keyedRecord) bool { return rec.key == "missed" })
	return r.c.Resolve(r.t.Context(), snapshot.Retranslate)
}

func (r *upsertRun) upkeep() error {
	if r.merge == nil && r.outside == nil && r.c.pending == nil && r.c.ready {
		r.clock = r.clock.Add(time.Duration(r.rng.IntN(90)) * time.Minute)
		r.expireUntagged()
		_, err := r.c.Maintain(r.t.Context(), maintain.Job{Kind: maintain.JobClean, Now: true, OlderThan: new(time.Hour)})
		return err
	}
	return nil
}

func (r *upsertRun) outsideStep() error {
	if commit := r.outside; commit != nil {
		r.outside = nil
		commit()
	} else {
		r.outside = r.rewrite(r.coin)
	}
	return nil
}

func runUpserts(t *testing.T, seed uint64, faults snapshot.Faults) error {
	r := &upsertRun{keyed: newKeyed(t, 2, 2+int(seed%2)), rng: rand.New(rand.NewPCG(seed, 0)), moves: seed%6 >= 4}
	r.faults = faults
	r.restart()
	round := func() error { return r.round(r.c) }
	steps := []func() error{round, round, round, round, r.crash, r.failStore, r.race, r.mergeStep, r.mergeStep, r.upkeep,
		func() error { return errors.Join(r.outsideStep(), round(), r.outsideStep()) },
		func() error { return r.round(r.committer()) },
		r.keys.Free,
	}
	for n := range 60 {
		r.produce()
		step := steps[r.rng.IntN(len(steps))]
		if n == 25 {
			step = r.missTombstone
		} else if n == 45 {
			step = r.loseRecords
		}
		if err := cmp.Or(step(), r.differs()); err != nil {
			return fmt.Errorf("step %d: %w", n, err)
		}
	}
	return r.catchUp()
}

// After each step the table equals a plain map of the records below its offsets: with crashes, lost
// replies, second committers, merges, an engine's rewrites, a full disk, and a restore.
func TestUpsertTableEqualsAMap(t *testing.T) {
	seeds := *upsertSeeds
	if testing.Short() || testrace.Enabled {
		seeds = 2
	}
	for seed := range seeds {
		if err := runUpserts(t, seed, snapshot.Faults{}); err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
	}
}

func TestPlantedUpsertFaultsAreCaught(t *testing.T) {
	testrace.SkipSlow(t)
	planted := []snapshot.Faults{{DeleteAsAppend: true}, {KeepPositions: true}, {DeleteInNewPartition: true}, {PassMissedRecords: true},
		{TruncateUpserts: true}}
	for _, faults := range planted {
		caught := false
		for seed := uint64(0); seed < 6 && !caught; seed++ {
			err := runUpserts(t, seed, faults)
			if caught = err != nil; caught {
				t.Logf("%+v: %.100s", faults, err)
			}
		}
		if !caught {
			t.Errorf("%+v is not caught", faults)
		}
	}
}
