package commit

import (
	"context"
	"errors"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"tidewater/catalog"
	"tidewater/iceberg/icebergtest"
	"tidewater/iceberg/translate"
	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// start runs a loop in a bubble and stops it at the end.
func start(t *testing.T, w *world, cfg LoopConfig) *Loop {
	c := w.committer()
	c.cfg.Now = time.Now
	l := NewLoop(c, cfg)
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan struct{})
	go func() { defer close(done); l.Run(ctx) }()
	t.Cleanup(func() { cancel(); <-done })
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
		l := start(t, w, LoopConfig{TargetLag: 4 * time.Second})
		var rounds, forReaders atomic.Int32
		end := l.c.cfg.BucketEnd
		if err := l.do(t.Context(), func(context.Context) error {
			l.c.cfg.BucketEnd = func(id record.PartitionID) record.Offset {
				if rounds.Add(1); l.ReadersWait() {
					forReaders.Add(1)
				}
				time.Sleep(time.Second)
				return end(id)
			}
			return nil
		}); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute + time.Second/2)
		if n := rounds.Load(); n < 30 || n > 31 || forReaders.Load() != 0 {
			t.Errorf("%d rounds in a minute, %d of them for readers; want 30 and none", n, forReaders.Load())
		}
		if err := l.Freshen(t.Context()); err != nil || forReaders.Load() == 0 || l.ReadersWait() {
			t.Errorf("%d rounds for a reader: %v", forReaders.Load(), err)
		}
	})
}

// A panic in a round or a task is an error of this table. The loop goes on, and the table catches
// up.
func TestLoopOutlivesAPanic(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1, false)
		l := start(t, w, LoopConfig{TargetLag: time.Second})
		synctest.Wait()
		var broken atomic.Bool
		end := l.c.cfg.BucketEnd
		if err := l.do(t.Context(), func(context.Context) error {
			l.c.cfg.BucketEnd = func(id record.PartitionID) record.Offset {
				if broken.Load() {
					panic("oh")
				}
				return end(id)
			}
			return nil
		}); err != nil {
			t.Fatal(err)
		}
		broken.Store(true)
		offset(w)
		time.Sleep(time.Second)
		if _, err := l.Status(); err == nil || !strings.Contains(err.Error(), "panic: oh") {
			t.Errorf("the status is %v", err)
		}
		if err := l.do(t.Context(), func(context.Context) error { panic("ah") }); err == nil || !strings.Contains(err.Error(), "panic: ah") {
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
		var uploads atomic.Int32
		l := start(t, w, LoopConfig{TargetLag: time.Hour, FreshenEvery: time.Second,
			Upload: func(context.Context) error { uploads.Add(1); return nil }})
		synctest.Wait()
		for i := range 5 {
			offset(w)
			began, before := time.Now(), uploads.Load()
			var readers sync.WaitGroup
			for range 10 {
				readers.Go(func() {
					if err := l.Freshen(t.Context()); err != nil {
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
			if n := uploads.Load() - before; n > 2 {
				t.Errorf("%d uploads for 10 readers at once", n)
			}
		}
	})
}

// lagging is a replica that does not know yet what its leader has committed.
type lagging struct {
	translate.Source
	left *atomic.Int32
}

func (s lagging) Offsets() (logio.Offsets, error) {
	if s.left.Add(-1) >= 0 {
		return logio.Offsets{}, logio.ErrNotAvailable
	}
	return s.Source.Offsets()
}

// A reader waits for a replica that is behind its leader for a moment, and not for ever.
func TestReadersWaitForAReplica(t *testing.T) {
	for tries, wants := range map[int32]record.Offset{5: 2, 1000: 0} {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t, 1, false)
			l := start(t, w, LoopConfig{TargetLag: time.Hour})
			synctest.Wait()
			var left atomic.Int32
			sources := l.c.cfg.Sources
			l.c.cfg.Sources = func() []translate.Source { return []translate.Source{lagging{sources()[0], &left}} }
			left.Store(tries)
			offset(w)
			err := l.Freshen(t.Context())
			if s, _ := l.Status(); s.Offsets.Marks[0].End != wants || (err == nil) != (wants > 0) {
				t.Errorf("behind %d times: the table ends at %d, %v", tries, s.Offsets.Marks[0].End, err)
			}
		})
	}
}

// A reader leaves when its time is over, and so does the upload that it waits for.
func TestReadersDoNotWaitForEver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1, false)
		l := start(t, w, LoopConfig{TargetLag: time.Hour, Upload: func(ctx context.Context) error { <-ctx.Done(); return ctx.Err() }})
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
		defer cancel()
		began := time.Now()
		if err := l.Freshen(ctx); !errors.Is(err, context.DeadlineExceeded) || time.Since(began) != 2*time.Second {
			t.Errorf("a slow upload: %v after %v", err, time.Since(began))
		}
		if err := l.Freshen(t.Context()); !errors.Is(err, context.DeadlineExceeded) || time.Since(began) > time.Minute {
			t.Errorf("an upload without end: %v after %v", err, time.Since(began))
		}
	})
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
