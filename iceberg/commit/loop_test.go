package commit

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	icetable "github.com/apache/iceberg-go/table"

	"tidewater/catalog"
	"tidewater/iceberg/icebergtest"
	"tidewater/iceberg/translate"
	"tidewater/internal/limit/scheduler"
	"tidewater/internal/logio"
	"tidewater/internal/loop"
	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/internal/testwait"
)

// start runs a loop in a bubble and stops it at the end.
func start(t *testing.T, w *world, cfg LoopConfig) *Loop {
	c := w.committer()
	c.cfg.Now = time.Now
	return sweep(t, c, cfg)
}

// newLoop returns a loop that works only for its callers.
func newLoop(t *testing.T, c *Committer, cfg LoopConfig) *Loop {
	cfg.Scheduler, cfg.TargetLag = scheduler.New(scheduler.Config{}), cmp.Or(cfg.TargetLag, 5*time.Second)
	if cfg.Goal == nil {
		cfg.Goal = goalOf(c.cfg.Sources)
	}
	l := NewLoop(t.Context(), c, cfg)
	t.Cleanup(l.Close)
	return l
}

func goalOf(leaders func() []translate.Source) func(context.Context, string) (Goal, error) {
	return func(context.Context, string) (goal Goal, failed error) {
		goal = Goal{}
		for _, s := range leaders() {
			if o, err := s.Offsets(); err != nil {
				failed = err
			} else {
				goal[s.ID()] = o
			}
		}
		return goal, failed
	}
}

const tickEvery = 100 * time.Millisecond

// sweep returns a loop that gets its ticks until the test ends.
func sweep(t *testing.T, c *Committer, cfg LoopConfig) *Loop {
	l := newLoop(t, c, cfg)
	var ticks sync.WaitGroup
	t.Cleanup(ticks.Wait)
	l.Tick(c.cfg.Now())
	ticks.Go(func() { _ = loop.Every(t.Context(), tickEvery, func() { l.Tick(c.cfg.Now()) }) })
	return l
}

// offset appends what moves the table's offsets by two and makes no file: the
// compressors behind files keep channels that must not be born in a bubble.
func offset(w *world) {
	w.parts[0].AppendTxn(1, icebergtest.Rec{Value: []byte("x")})
	w.parts[0].EndTxn(1, false)
}

// A record is in the table within the target lag, without anybody asking.
func TestLoopKeepsTheTargetLag(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1, false)
		l := start(t, w, LoopConfig{TargetLag: 4 * time.Second})
		synctest.Wait()
		time.Sleep(time.Second)
		offset(w)
		time.Sleep(4 * time.Second)
		synctest.Wait()
		if s, err := l.Status(); err != nil || s.Offsets.Marks[0].End != 2 {
			t.Fatalf("after the target lag: %+v, %v", s, err)
		}
	})
}

// Rounds begin twice in the target lag, also if they take a good part of that time. While a reader
// waits, the loop says so.
func TestSlowRoundsKeepTheirInterval(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1, false)
		var rounds, forReaders atomic.Int32
		var running atomic.Pointer[Loop]
		l := startWith(t, w, LoopConfig{TargetLag: 4 * time.Second}, func() error {
			if l := running.Load(); l != nil {
				if rounds.Add(1); l.ReadersWait() {
					forReaders.Add(1)
				}
				time.Sleep(time.Second)
			}
			return nil
		})
		synctest.Wait()
		running.Store(l)
		time.Sleep(time.Minute + time.Second/2)
		if n := rounds.Load(); n < 30 || n > 31 || forReaders.Load() != 0 {
			t.Errorf("%d rounds in a minute, %d of them for readers; want 30 and none", n, forReaders.Load())
		}
		offset(w)
		if err := l.Freshen(t.Context(), Demand{}); err != nil || forReaders.Load() == 0 || l.ReadersWait() {
			t.Errorf("%d rounds for a reader: %v", forReaders.Load(), err)
		}
	})
}

func TestLoopOutlivesAPanicBetweenRounds(t *testing.T) {
	w := newWorld(t, 1, false)
	offset(w)
	l := newLoop(t, w.committer(), LoopConfig{})
	for _, step := range []func(){l.publish, l.runUnload} {
		if _, err := l.round(t.Context()); err != nil {
			t.Fatal(err)
		}
		meta := l.c.tables.Main.Meta
		l.c.tables.Main.Meta, l.unloadAt = struct{ icetable.Metadata }{}, time.Time{} // each method panics
		step()
		if s, _ := l.Status(); l.c.ready || s.Offsets.Marks[0].End != 2 {
			t.Errorf("ready is %t, and the status is %+v", l.c.ready, s)
		}
		l.c.tables.Main.Meta = meta
	}
}

// A panic in a round or a task is an error of this table. The loop goes on, and the table catches
// up.
func TestLoopOutlivesAPanic(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1, false)
		var broken atomic.Bool
		l := startWith(t, w, LoopConfig{TargetLag: time.Second}, func() error {
			if broken.Load() {
				panic("oh")
			}
			return nil
		})
		synctest.Wait()
		broken.Store(true)
		offset(w)
		time.Sleep(time.Second)
		if _, err := l.Status(); err == nil || !strings.Contains(err.Error(), "panic: oh") {
			t.Errorf("the status is %v", err)
		}
		if err := l.do(t.Context(), operator, func(context.Context) error { panic("ah") }); err == nil || !strings.Contains(err.Error(), "panic: ah") {
			t.Errorf("a task that panics gives %v", err)
		}
		broken.Store(false)
		time.Sleep(2 * backoffMax)
		if s, err := l.Status(); err != nil || s.Offsets.Marks[0].End != 2 {
			t.Errorf("later: %+v, %v", s, err)
		}
	})
}

// Every reader gets what was appended before it asked. Readers that ask between two commits on
// demand share the next one.
func TestReadersGetWhatWasAppendedBefore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1, false)
		l := start(t, w, LoopConfig{TargetLag: 1e6 * time.Hour, FreshenEvery: time.Second})
		synctest.Wait()
		for i := range 5 {
			offset(w)
			began := time.Now()
			var readers sync.WaitGroup
			for range 10 {
				// A reader that arrives as the first round ends could wait out the pause that follows it.
				synctest.Wait()
				readers.Go(func() {
					if err := l.Freshen(t.Context(), Demand{}); err != nil {
						t.Error(err)
					}
					if s, _ := l.Status(); s.Offsets.Marks[0].End != record.Offset(2*i+2) {
						t.Errorf("after %d records: %+v", 2*i+2, s.Offsets.Marks)
					}
				})
			}
			readers.Wait()
			if took := time.Since(began); i > 0 && took != time.Second {
				t.Errorf("the next commit on demand came after %v, want 1 s", took)
			}
			if s, _ := l.Status(); s.Commits != int64(i+1) {
				t.Errorf("%d commits for %d times 10 readers", s.Commits, i+1)
			}
		}
	})
}

// hooked is a replica that calls a function before it returns its offsets.
type hooked struct {
	translate.Source
	before func() error
}

func (s hooked) Offsets() (logio.Offsets, error) {
	if err := s.before(); err != nil {
		return logio.Offsets{}, err
	}
	return s.Source.Offsets()
}

// startWith is start for one partition whose replica is hooked. Its leader is not.
func startWith(t *testing.T, w *world, cfg LoopConfig, before func() error) *Loop {
	c := w.committer()
	c.cfg.Now, cfg.Goal = time.Now, goalOf(c.cfg.Sources)
	c.cfg.Sources = func() []translate.Source { return []translate.Source{hooked{w.parts[0], before}} }
	return sweep(t, c, cfg)
}

// freshen is Freshen with the time limit of a load.
func freshen(t *testing.T, l *Loop, d Demand) error {
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	return l.Freshen(ctx, d)
}

// A reader waits for a replica that is behind its leader for a moment, and not for ever.
func TestReadersWaitForAReplica(t *testing.T) {
	for tries, wants := range map[int32]record.Offset{5: 2, 1000: 0} {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t, 1, false)
			var left atomic.Int32
			l := startWith(t, w, LoopConfig{TargetLag: time.Hour}, func() error {
				if left.Add(-1) >= 0 {
					return logio.ErrNotAvailable
				}
				return nil
			})
			synctest.Wait()
			left.Store(tries)
			offset(w)
			err := freshen(t, l, Demand{})
			if s, _ := l.Status(); s.Offsets.Marks[0].End != wants || (err == nil) != (wants > 0) {
				t.Errorf("behind %d times: the table ends at %d, %v", tries, s.Offsets.Marks[0].End, err)
			}
		})
	}
}

func TestOnlyALongWaitForAReplicaIsAFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1, false)
		offset(w)
		l := startWith(t, w, LoopConfig{}, func() error { return logio.ErrNotAvailable })
		time.Sleep(time.Second)
		if _, err := l.Status(); err == nil || l.Failure() != nil {
			t.Errorf("after a second, the round has %v, and the failure is %v", err, l.Failure())
		}
		time.Sleep(3 * replicaDelayMax)
		if err := l.Failure(); !errors.Is(err, logio.ErrNotAvailable) {
			t.Errorf("later, the failure is %v", err)
		}
	})
}

// A reader gets an error, not an old table, if the bucket lacks its records. It leaves when its
// time is over, or at once if uploads are held back.
func TestReadersFailWithoutTheUpload(t *testing.T) {
	for name, test := range map[string]struct {
		upload func(context.Context, string) error
		want   error
		took   time.Duration
	}{
		"hangs":        {func(ctx context.Context, _ string) error { <-ctx.Done(); return ctx.Err() }, context.DeadlineExceeded, 10 * time.Second},
		"does nothing": {func(context.Context, string) error { return nil }, context.DeadlineExceeded, 10 * time.Second},
		"is paused":    {func(context.Context, string) error { return ErrHeld }, ErrHeld, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t, 1, false)
			c := w.committer()
			c.cfg.Now, c.cfg.BucketEnd = time.Now, func(record.PartitionID) record.Offset { return 0 }
			l := sweep(t, c, LoopConfig{TargetLag: time.Hour, Upload: test.upload})
			offset(w)
			began := time.Now()
			if err := freshen(t, l, Demand{}); !errors.Is(err, test.want) || time.Since(began) != test.took {
				t.Errorf("the upload %s: %v after %v", name, err, time.Since(began))
			}
		})
	}
}

// Readers of a table that keeps failing get it as it is after a while, so that an engine can repair
// it. An outage of the bucket or of a leader never has that effect.
func TestReadersOfAFailingTable(t *testing.T) {
	for fault, want := range map[error]error{objstore.ErrNotFound: ErrFailing, objstore.ErrUnavailable: context.DeadlineExceeded,
		logio.ErrNotLeader: context.DeadlineExceeded} {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t, 1, false)
			offset(w)
			l := startWith(t, w, LoopConfig{TargetLag: time.Hour}, func() error { return fault })
			if err := freshen(t, l, Demand{}); !errors.Is(err, context.DeadlineExceeded) || !errors.Is(err, fault) {
				t.Errorf("at first: %v", err)
			}
			time.Sleep(failingMax)
			if err := freshen(t, l, Demand{}); !errors.Is(err, want) || l.Behind(time.Now()) < failingMax {
				t.Errorf("later: %v, and %v behind; want %v", err, l.Behind(time.Now()), want)
			}
		})
	}
}

// Without readers a table commits its first records at once, and then once in its target lag. It
// is not behind meanwhile. A reader that accepts some age causes one commit in that time.
func TestCommitsOfAQuietTable(t *testing.T) {
	for ageMax, want := range map[time.Duration][2]int64{-1: {5, 6}, 10 * time.Minute: {7, 12}, 0: {120, 126}} {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t, 1, false)
			l := start(t, w, LoopConfig{TargetLag: 15 * time.Minute})
			for n := range record.Offset(120) {
				offset(w)
				if ageMax >= 0 {
					if err := freshen(t, l, Demand{AgeMax: ageMax}); err != nil {
						t.Fatal(err)
					}
				}
				time.Sleep(30 * time.Second)
				synctest.Wait()
				if s, _ := l.Status(); s.Offsets.Marks[0].End < max(2, 2*(n-28)) || l.Behind(time.Now()) > 0 {
					t.Fatalf("after %d steps the table ends at %d, and is %v behind", n, s.Offsets.Marks[0].End, l.Behind(time.Now()))
				}
			}
			if s, _ := l.Status(); s.Commits < want[0] || s.Commits > want[1] {
				t.Errorf("readers accept an age of %v: %d commits in an hour, want %v", ageMax, s.Commits, want)
			}
		})
	}
}

// A table commits before its time when enough bytes wait, also if its records were small before.
func TestGatheredBytesCauseACommit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1, false)
		offset(w)
		l := start(t, w, LoopConfig{TargetLag: 1e6 * time.Hour, GatherBytes: 1 << 20})
		synctest.Wait()
		for _, step := range []struct{ bytes, commits int64 }{{10, 1}, {6000, 1}, {6000, 2}} {
			w.parts[0].AppendTxn(1, slices.Repeat([]icebergtest.Rec{{Value: make([]byte, step.bytes)}}, 100)...)
			w.parts[0].EndTxn(1, false)
			time.Sleep(4 * backlogCheckEvery)
			if s, _ := l.Status(); s.Commits != step.commits {
				t.Fatalf("%d commits after records of %d bytes, want %d", s.Commits, step.bytes, step.commits)
			}
		}
	})
}

// A consumer reads a committed transaction although its marker lies behind an open one. So does a
// reader of the table, also while the log grows past the bucket.
func TestReaderGetsATransactionThatEndsBehindAnOpenOne(t *testing.T) {
	w := newWorld(t, 1, false)
	p := w.parts[0]
	p.AppendTxn(1, icebergtest.Rec{Value: []byte("committed")})
	p.AppendTxn(2, icebergtest.Rec{Value: []byte("open")})
	p.EndTxn(1, true)
	var bucket atomic.Int64
	bucket.Store(2) // without the marker
	c := w.committer()
	c.cfg.BucketEnd = func(record.PartitionID) record.Offset { return record.Offset(bucket.Load()) }
	if round, err := c.RunOnce(t.Context()); err != nil || round.Moved {
		t.Fatalf("before the bucket has the marker: %+v, %v", round, err)
	}
	c.cfg.Now = time.Now
	l := newLoop(t, c, LoopConfig{Upload: func(context.Context, string) error { bucket.Store(3); p.AppendValues("later"); return nil }})
	ctx, cancel := context.WithTimeout(t.Context(), testwait.Max)
	defer cancel()
	err := l.Freshen(ctx, Demand{})
	if s, _ := l.Status(); err != nil || s.Offsets.Marks[0].End != 1 {
		t.Errorf("the table ends at %d: %v", s.Offsets.Marks[0].End, err)
	}
}

// A catalog that is down is retried with pauses, not hammered, and the table
// catches up when it is back.
func TestLoopBacksOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1, false)
		var calls atomic.Int32
		var down atomic.Bool
		down.Store(true)
		offset(w)
		w.catalog.Before = func(string) error {
			calls.Add(1)
			if down.Load() {
				return catalog.ErrUnavailable
			}
			return nil
		}
		l := start(t, w, LoopConfig{TargetLag: time.Second})
		time.Sleep(5 * time.Minute)
		synctest.Wait()
		if n := calls.Load(); n < 5 || n > 30 {
			t.Fatalf("%d calls in five minutes", n)
		}
		if _, err := l.Status(); !errors.Is(err, catalog.ErrUnavailable) {
			t.Fatalf("status says %v", err)
		}
		down.Store(false)
		time.Sleep(backoffMax + time.Second)
		synctest.Wait()
		if s, err := l.Status(); err != nil || s.Offsets.Marks[0].End != 2 {
			t.Fatalf("after the catalog came back: %+v, %v", s, err)
		}
	})
}

func TestSpecText(t *testing.T) {
	for text, want := range map[string]string{"": "", "()": "", "(day(kafka_timestamp))": "day kafka_timestamp;",
		" ( hour( ts ) , carrier,bucket(16, id), truncate(4, s.x) ) ": "hour ts;identity carrier;bucket[16] id;truncate[4] s.x;"} {
		got, err := parseSpec(text)
		s := ""
		for _, f := range got {
			s += f.transform + " " + f.column + ";"
		}
		if err != nil || s != want {
			t.Errorf("%q is %q %v, want %q", text, s, err, want)
		}
	}
	for _, text := range []string{"(day(ts)", "(fortnight(ts))", "(a,,b)", "(bucket(id))", "day(ts"} {
		if _, err := parseSpec(text); err == nil {
			t.Errorf("%q is taken", text)
		}
	}
}

// A table waits for its first values, which the bucket lacks. That is no table with all records.
func TestReaderOfATableThatWaitsForItsFirstValues(t *testing.T) {
	w := newWorld(t, 1, true)
	w.topic, w.bucket = byRegistry(), map[int32]record.Offset{}
	w.topic.PartitionSpec = "(carrier)"
	l := newLoop(t, w.committer(), LoopConfig{Upload: func(context.Context, string) error { return ErrHeld }})
	l.c.cfg.Now = time.Now
	if err := l.Freshen(t.Context(), Demand{}); err != nil {
		t.Errorf("without records: %v", err)
	}
	w.parts[0].Append(of(1, "\x04UA"))
	if err := l.Freshen(t.Context(), Demand{Final: true}); !errors.Is(err, ErrHeld) {
		t.Errorf("with a record: %v", err)
	}
}

// The first round after a start finds nothing in the bucket. The old records do not wait for
// another target lag. Later the idle table drops its metadata, and continues where another writer
// has got to.
func TestTableCommitsAfterAStartAndAfterItWasIdle(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1, false)
		offset(w)
		w.drain(w.committer())
		offset(w)
		var bucket atomic.Int64
		c := w.committer()
		c.cfg.Now, c.cfg.BucketEnd = time.Now, func(record.PartitionID) record.Offset { return record.Offset(bucket.Load()) }
		l := sweep(t, c, LoopConfig{TargetLag: 1e6 * time.Hour})
		synctest.Wait()
		bucket.Store(8)
		time.Sleep(2 * unloadAfter)
		synctest.Wait()
		if s, err := l.Status(); err != nil || s.Offsets.Marks[0].End != 4 || s.Snapshots != 2 || c.tables.Main.Meta != nil {
			t.Fatalf("%+v, %v; the metadata are dropped: %v", s, err, c.tables.Main.Meta == nil)
		}
		offset(w)
		w.drain(w.committer())
		offset(w)
		err := freshen(t, l, Demand{})
		if s, _ := l.Status(); err != nil || s.Offsets.Marks[0].End != 8 || s.Snapshots != 4 {
			t.Errorf("%+v, %v", s, err)
		}
	})
}

// An invalid record stops the table after the records that waited before it, in all partitions.
func TestRecordsBeforeAnInvalidOneAreCommitted(t *testing.T) {
	const valid = `{"carrier": "UA"}`
	w := newWorld(t, 2, true)
	w.topic.Invalid = translate.Fail
	w.parts[0].AppendValues(valid, valid, "no JSON", valid)
	c := w.committer()
	c.cfg.Now = time.Now
	l := newLoop(t, c, LoopConfig{FreshenEvery: time.Nanosecond})
	for range 2 {
		w.parts[1].AppendValues(valid)
		if err := l.Freshen(t.Context(), Demand{}); !errors.Is(err, ErrStopped) {
			t.Fatal(err)
		}
	}
	l.Close()
	w.equal("rows", w.rows(ident()), want(0, 0, 1), want(1, 0))
}

// One partition has no leader. The table gets the records of the other, a reader gets an error that
// names the partition, and the table catches up when the partition is back.
func TestPartitionWithoutALeaderStopsOnlyItself(t *testing.T) {
	for _, withReader := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t, 2, false)
			offset(w)
			var down atomic.Bool
			c := w.committer()
			c.cfg.Now = time.Now
			c.cfg.Sources = func() []translate.Source {
				return []translate.Source{w.parts[0], hooked{w.parts[1], func() error {
					if down.Load() {
						return logio.ErrNotAvailable
					}
					return nil
				}}}
			}
			l := sweep(t, c, LoopConfig{TargetLag: 15 * time.Minute})
			synctest.Wait()
			down.Store(true)
			offset(w)
			w.parts[1].AppendTxn(1, icebergtest.Rec{Value: []byte("x")})
			w.parts[1].EndTxn(1, false)
			if !withReader {
				time.Sleep(15 * time.Minute)
			} else if err := freshen(t, l, Demand{Final: true}); !errors.Is(err, logio.ErrNotAvailable) {
				t.Errorf("the reader got %v", err)
			}
			synctest.Wait()
			if s, err := l.Status(); err != nil || s.Offsets.Marks[0].End != 4 || s.Commits != 2 || s.LeftOut == nil || l.Behind(time.Now()) == 0 {
				t.Fatalf("without partition 1: %+v, %v, %v behind", s, err, l.Behind(time.Now()))
			}
			down.Store(false)
			time.Sleep(absentPause + tickEvery)
			synctest.Wait()
			if s, err := l.Status(); err != nil || s.Offsets.Marks[1].End != 2 || s.LeftOut != nil || l.Behind(time.Now()) > 0 {
				t.Errorf("with partition 1: %+v, %v", s, err)
			}
		})
	}
}

// A table keeps its metadata after a reader's round, unless very many other tables have theirs. It
// merges its files in both cases.
func TestTableDropsItsMetadataInACrowd(t *testing.T) {
	for _, others := range []int32{0, loadedTablesMax} {
		w := newWorld(t, 1, false)
		c := merging(w.committer(), 4)
		c.cfg.Now = time.Now
		var loaded LoadedTables
		loaded.tables.Store(others)
		l := newLoop(t, c, LoopConfig{
			TargetLag: time.Hour, FreshenEvery: time.Millisecond, Loaded: &loaded, Upload: func(context.Context, string) error { return nil },
		})
		check := func(context.Context) error {
			dropped, counted := c.tables.Main.Meta == nil, loaded.tables.Load() > others
			if !l.merging && dropped != (others > 0) || dropped == counted {
				return fmt.Errorf("the metadata are dropped: %v; the table counts: %v", dropped, counted)
			}
			return nil
		}
		for end, s := time.Now().Add(testwait.Max), (Status{}); s.Merges.Files == 0; s, _ = l.Status() {
			w.parts[0].AppendValues("x")
			if err := errors.Join(l.Freshen(t.Context(), Demand{}), l.do(t.Context(), operator, check)); err != nil || time.Now().After(end) {
				t.Fatalf("with %d other tables: %+v, %v", others, s, err)
			}
		}
		if l.Close(); loaded.tables.Load() != others {
			t.Errorf("%d tables count after the close, want %d", loaded.tables.Load(), others)
		}
	}
}
