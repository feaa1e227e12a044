package worker

import (
	"context"
	"errors"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"tidewater/iceberg/icebergtest"
	"tidewater/iceberg/translate"
	"tidewater/internal/limit/turns"
	"tidewater/internal/record"
	"tidewater/internal/testrace"
	"tidewater/internal/topicconfig"
)

func newPool(t *testing.T, cfg Config) *Pool {
	p := NewPool(cfg)
	t.Cleanup(p.Close)
	return p
}

// A worker is killed during an upload. Its caller notices nothing, and no partial file exists.
func TestKilledWorkerCostsOneAttempt(t *testing.T) {
	p := newPool(t, Config{})
	w := newWorld(t, p, topicconfig.ModeKeyValue)
	w.log.AppendValues("a", "b")
	w.cfg.FS.Store = retryingStore{w.cfg.FS.Store, func() error {
		if victim := p.prompt.running(); p.deaths.Load() == 0 {
			_ = victim.cmd.Process.Kill()
			<-victim.ended
		}
		return nil
	}}
	w.wantRows(2)
	if files := must(w.cfg.FS.Store.List(t.Context(), "", "", 10)).Objects; len(files) != 1 || p.deaths.Load() != 1 {
		t.Errorf("after %d deaths, the bucket has %v", p.deaths.Load(), files)
	}
}

// The broker kills workers because it needs their memory. That is no crash of the table's task.
func TestDisplacedWorkerIsNoCrash(t *testing.T) {
	p, short := newPool(t, Config{}), true
	w := newWorld(t, p, topicconfig.ModeKeyValue)
	w.log.AppendValues("a", "b")
	w.cfg.FS.Store = retryingStore{w.cfg.FS.Store, func() error {
		if victim := p.prompt.running(); short {
			victim.displaced.Store(true)
			_ = victim.cmd.Process.Kill()
			<-victim.ended
		}
		return nil
	}}
	if _, err := w.translate(); !errors.Is(err, turns.ErrOverloaded) || len(p.suspects.all) > 0 {
		t.Errorf("got %v, and %d tables are suspected", err, len(p.suspects.all))
	}
	short = false
	w.wantRows(2)
}

// A batch needs more memory than a worker has. Its table gets the records before it, and then an
// error with the offset. A task of another table that was in the same worker succeeds.
func TestRepeatedCrashStopsOnlyItsTable(t *testing.T) {
	testrace.SkipSlow(t)
	p := newPool(t, Config{MemoryBytes: 80 << 20})
	w, other := newWorld(t, p, topicconfig.ModeKeyValue), newWorld(t, p, topicconfig.ModeKeyValue)
	w.log.Codec = record.Zstd
	w.log.AppendValues("a", "b")
	w.log.Append(icebergtest.Rec{Value: make([]byte, 190<<20)})
	w.log.AppendValues("c")
	other.log.AppendValues("x")
	other.beforeRead = func() error {
		if p.deaths.Load() == 0 {
			w.request.Ranges[0].From = w.wantRows(2).Done[0].To
		}
		return nil
	}
	other.wantRows(1)

	for range 2 { // the second call starts no worker
		_, err := w.translate()
		if crash, ok := errors.AsType[*CrashError](err); !ok || !strings.Contains(crash.Error(), "partition 3 from offset 2") || p.deaths.Load() != 3*triesMax {
			t.Fatalf("after %d deaths: %v", p.deaths.Load(), err)
		}
	}
	other.wantRows(1)
	// An operator deletes the batch, and the pause ends.
	w.log.Trim(3)
	for key, s := range p.suspects.all {
		p.suspects.all[key] = suspect{s.since.Add(-crashPause), s.err}
	}
	w.wantRows(1)
}

// A replay whose worker always dies fails with the letter's offset. The table's rounds continue.
func TestCrashOfAReplayStopsNoRound(t *testing.T) {
	testrace.SkipSlow(t)
	p := newPool(t, Config{})
	w := newWorld(t, p, topicconfig.ModeKeyValue)
	cfg := w.cfg
	cfg.FS.Store = retryingStore{cfg.FS.Store, func() error {
		for _, l := range p.lanes() {
			if victim := l.running(); victim != nil {
				_ = victim.cmd.Process.Kill()
				<-victim.ended
			}
		}
		return nil
	}}
	_, _, err := w.Retry(t.Context(), cfg, w.request, []translate.Packed{translate.Pack(3, &record.Record{Offset: 7})})
	if crash, ok := errors.AsType[*CrashError](err); !ok || !strings.Contains(crash.Error(), "partition 3 from offset 7") {
		t.Errorf("got %v", err)
	}
	w.log.AppendValues("a")
	w.wantRows(1)
}

// A task may not notice for minutes that it was abandoned. In the isolated worker, which is killed
// last, it would keep its memory from all others.
func TestAbandonedTaskEndsTheIsolatedWorker(t *testing.T) {
	p := newPool(t, Config{})
	w := newWorld(t, p, topicconfig.ModeKeyValue)
	w.log.AppendValues("a")
	p.suspects.add(w.newJob(taskTranslate, w.cfg, w.request), nil)
	ctx, abandon := context.WithCancel(t.Context())
	var used *process
	w.beforeRead = func() error {
		used = p.isolated.running()
		abandon()
		return ctx.Err()
	}
	if _, err := w.Translate(ctx, w.cfg, w.request, nil); !errors.Is(err, context.Canceled) || used == nil || p.isolated.running() != nil {
		t.Fatalf("got %v, and the isolated worker is %v", err, p.isolated.running())
	}
	<-used.ended
	w.beforeRead = func() error { return nil }
	if w.wantRows(1); p.deaths.Load() > 0 {
		t.Errorf("%d deaths", p.deaths.Load())
	}
}

// A task gets done although the background worker gets no CPU time, and the next one avoids that
// worker.
func TestStarvedTaskMovesToThePromptWorker(t *testing.T) {
	p := newPool(t, Config{})
	w := newWorld(t, p, topicconfig.ModeKeyValue)
	w.log.AppendValues("a")
	w.Urgent = func() bool { return false }
	if err := must(p.background.acquire()).cmd.Process.Signal(syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	w.wantRows(1)
	p.starvedAt.Store(new(p.starvedAt.Load().Add(time.Hour))) // however slow this test is
	if w.wantRows(1); p.starved.Load() != 1 {
		t.Errorf("%d tasks have starved", p.starved.Load())
	}
}

// A worker ends when it is idle but not during a task, when its broker has gone, and with Close.
func TestWorkersEnd(t *testing.T) {
	testrace.SkipSlow(t)
	p := newPool(t, Config{IdleFor: time.Nanosecond})
	w := newWorld(t, p, topicconfig.ModeKeyValue)
	var used *process
	w.beforeRead = func() error { used = p.prompt.running(); return nil }
	w.wantRows(0)
	<-used.ended

	used = must(p.prompt.acquire())
	_ = used.control.Close()
	<-used.ended

	used = must(p.prompt.acquire())
	p.Close()
	<-used.ended
	if _, err := w.translate(); !errors.Is(err, errClosed) || p.deaths.Load() > 0 {
		t.Errorf("after %d deaths: %v", p.deaths.Load(), err)
	}
}

// A round ends early if it is slow or others fill its worker, but not before it has made progress.
func TestRoundEndsEarlyInAFullOrSlowWorker(t *testing.T) {
	w := newWorld(t, nil, topicconfig.ModeKeyValue)
	for range 3 {
		w.log.AppendValues(slices.Repeat([]string{strings.Repeat("a", roundBytesMin/3)}, 2)...)
	}
	for _, c := range []struct {
		others int64
		age    time.Duration
		want   record.Offset
	}{{0, -time.Hour, 6}, {1 << 30, -time.Hour, 4}, {0, roundTimeMax, 2}} {
		task := &childTask{child: &child{}, began: time.Now().Add(-c.age)}
		task.child.roomBytes.Store(1 << 30)
		task.child.held.Store(c.others)
		w.cfg.Proceed = task.proceed
		if got := must(translate.New(w.cfg).Translate(t.Context(), w.request)); got.Done[0].To != c.want || got.Rows() != int64(c.want) {
			t.Errorf("%+v: %+v", c, got.Done)
		}
	}
}

// A small task starts no background worker, even if no reader waits.
func TestSmallTaskRunsInThePromptWorker(t *testing.T) {
	w := newWorld(t, shared, topicconfig.ModeKeyValue)
	w.log.AppendValues("a")
	w.Urgent, w.request.Ranges[0].To = func() bool { return false }, 1
	if w.wantRows(1); shared.background.running() != nil {
		t.Error("the background worker runs")
	}
}

// The broker kills a worker that is over the limit, and reports why.
func TestWorkerOverTheLimitIsKilled(t *testing.T) {
	p := newPool(t, Config{})
	newWorld(t, p, topicconfig.ModeKeyValue).wantRows(0)
	w, strict := p.prompt.running(), memoryWatch{bytesMax: 1 << 20, lanes: p.lanes()}
	defer strict.begin()()
	if <-w.ended; !strings.Contains(w.whyEnded(t.Context()), "memory limit") {
		t.Error(w.whyEnded(t.Context()))
	}
}

// Idle workers end first, then the larger shared one, and the isolated one only if it is too large
// by itself.
func TestIsolatedWorkerIsKilledLast(t *testing.T) {
	p := NewPool(Config{})
	for _, c := range []struct {
		promptIdle bool
		excess     int64
		want       string
	}{{false, 0, ""}, {false, 20, "b"}, {true, 10, "p"}, {false, 30, "bp"}, {true, 31, "pbi"}} {
		got := ""
		all := []usage{{lane: &p.isolated, bytes: 90}, {lane: &p.prompt, idle: c.promptIdle, bytes: 10}, {lane: &p.background, bytes: 20}}
		for _, u := range victims(all, c.excess) {
			got += u.lane.name[:1]
		}
		if got != c.want {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}
