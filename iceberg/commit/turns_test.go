package commit

import (
	"context"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"tidewater/iceberg/columns"
	"tidewater/iceberg/icebergtest"
	"tidewater/iceberg/maintain"
	"tidewater/iceberg/mode"
	"tidewater/iceberg/translate"
	"tidewater/internal/limit/scheduler"
	"tidewater/internal/limit/turns"
	"tidewater/internal/record"
)

// A table with one row per key does not wait for memory that other tables have.
func TestUpsertRoundShrinksInAFullPool(t *testing.T) {
	const fits = turns.SmallBytes / roundRecordBytes
	w, pool := newKeyed(t, 1, 2), turns.NewPool(64<<20)
	ctx := pool.WithJob(t.Context(), func() string { return "" })
	w.parts[0].Append(slices.Repeat([]icebergtest.Rec{{Key: []byte("a")}}, 3*fits)...)
	others := make([]turns.Reservation, 5)
	for i := range others {
		others[i].UpTo(ctx, 1<<30)
	}
	c := w.committer()
	if r, err := c.RunOnce(ctx); err != nil || !r.Behind || r.Done[0].To != fits {
		t.Fatalf("in a full pool: %+v, %v", r, err)
	}
	for i := range others {
		others[i].Release()
	}
	if r, err := c.RunOnce(ctx); err != nil || r.Done[0].To != 3*fits || pool.Used() != 0 {
		t.Errorf("in an empty pool: %+v, %v; %d bytes stay reserved", r, err, pool.Used())
	}
}

// A job that waits for the turn must not get the worker of the job that has it.
func TestJobWithTheTurnKeepsItsWorker(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		jobs, pool, ended := scheduler.New(scheduler.Config{}), turns.NewPool(0), make(chan error)
		for range 2 {
			l := &Loop{serial: jobs.Serial()}
			l.ctx = pool.WithJob(context.Background(), l.user)
			l.serial.Submit(scheduler.Merge, "", func() { // this class has one worker
				var memory turns.Reservation
				defer memory.Release()
				err := memory.Grow(l.ctx, 1<<30)
				l.yield(func() { time.Sleep(time.Second) })
				ended <- err
			})
		}
		for range 2 {
			if err := <-ended; err != nil {
				t.Error(err)
			}
		}
	})
}

// A small file of an engine can have any number of rows with one key.
func TestRoundRefusesEndlessRowsOfOneKey(t *testing.T) {
	w := newKeyed(t, 1, 2)
	w.topic.PartitionSpec = ""
	w.put(0, "a", "AA")
	c := w.committer()
	w.drain(c)
	files, err := translate.New(c.dispatcher.local).WriteAnyRows(t.Context(), c.tables.Main.Target(), func(rows *columns.Builder, _ func() error) error {
		for range 270_000 {
			rows.AppendTombstone(0, &record.Record{Key: []byte("a")})
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	w.list(files...)
	w.put(0, "a", "UA")
	ctx := turns.NewPool(128<<20).WithJob(t.Context(), func() string { return "" })
	if _, err := w.committer().RunOnce(ctx); !needsOperator(err) || !strings.Contains(err.Error(), "rows for keys") {
		t.Errorf("got %v", err)
	}
}

func TestReplayStepFollowsThePool(t *testing.T) {
	const poolBytes = 128 << 20
	ctx := turns.NewPool(poolBytes).WithJob(t.Context(), func() string { return "" })
	if n := stepLettersMax(ctx); n < replayLettersMax || n*letterBytes > 2*poolBytes {
		t.Errorf("a step may take %d letters", n)
	}
}

func TestHeavyColumnsWaitForMemory(t *testing.T) {
	w, pool := newKeyed(t, 1, 2), turns.NewPool(0)
	w.put(0, "a", "AA")
	c := w.committer()
	w.drain(c)
	wide := &columns.Type{Kind: columns.Struct}
	for i := range 1000 {
		wide.Fields = append(wide.Fields, columns.Field{Name: fmt.Sprintf("f%0250d", i), Type: &columns.Type{Kind: columns.Long}})
	}
	job := func() context.Context { return pool.WithJob(t.Context(), func() string { return "" }) }
	var other turns.Reservation
	if err := other.Grow(job(), 1<<30); err != nil {
		t.Fatal(err)
	}
	ended, cancel := context.WithCancel(job())
	cancel()
	if err := addTypes(ended, c.tables.Main, []*columns.Type{wide}); err == nil || !strings.Contains(err.Error(), "MiB of memory") {
		t.Errorf("in a full pool: %v", err)
	}
	other.Release()
	if err := addTypes(job(), c.tables.Main, []*columns.Type{wide}); err != nil || pool.Used() != 0 {
		t.Errorf("in an empty pool: %v; %d bytes stay reserved", err, pool.Used())
	}
}

// A small file can have letters that take hours to decode.
func TestReplayEndsWhenOthersWaitForItsTurn(t *testing.T) {
	w, pool := withLetters(t), turns.NewPool(128<<20)
	c := w.committer()
	w.drain(c)
	job := func() context.Context { return pool.WithJob(t.Context(), func() string { return "" }) }
	ctx := job()
	var own, other turns.Reservation
	defer own.Release()
	// The clock of the bubble is in the year 2000, so the turn has begun long ago.
	synctest.Test(t, func(*testing.T) { _ = own.Grow(context.WithoutCancel(ctx), 1<<30) })
	go func() { _ = other.Grow(job(), 1<<30) }()
	for !turns.JobOf(ctx).Overdue(0) {
		runtime.Gosched()
	}
	if _, err := c.Maintain(ctx, maintain.Job{Kind: maintain.JobReplay}); err == nil || !strings.Contains(err.Error(), "other tables wait") {
		t.Fatalf("got %v", err)
	}
	w.wantReplay(c, 4, 1)
}

// Each record of the log can truncate another source table.
func TestReplayRefusesEndlessTruncatedTables(t *testing.T) {
	w := newKeyed(t, 1, 2)
	w.parts[0].Append(make([]icebergtest.Rec, 20_000)...)
	c := w.committer()
	w.drain(c)
	for sources, refused := range map[record.Offset]bool{1000: false, 20_000: true} {
		l := deadLetterIndex{t: c.tables.Main, changesOf: func(_ context.Context, records []translate.Packed) ([]translate.Change, error) {
			_, rec := records[0].Unpack()
			return []translate.Change{{Effect: mode.Truncate, Source: mode.SourceID(rec.Offset % sources), Position: int64(rec.Offset)}}, nil
		}}
		if err := l.readLog(t.Context()); (err != nil) != refused {
			t.Errorf("%d source tables: %v", sources, err)
		}
	}
}
