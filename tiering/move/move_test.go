package move

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"tidewater/internal/objstore"
	"tidewater/tiering/manifest"
)

// Shows that a crash of the mover before or after any request leaves one deciding bucket with all
// objects, that a broker gets on by itself, and that the next run completes the move. It does so
// for a first move and for the way back, where the new bucket has outdated objects.
func TestMoverCrashesAtEveryRequest(t *testing.T) {
	for _, back := range []bool{false, true} {
		for at, crashed := int64(2), true; crashed; at++ {
			w := newWorld(t)
			from, to := "a", "b"
			if back {
				w.must(w.move("a", "b", nil))
				w.put("a", "manifest/3", "late") // of the same size as the one that counts
				w.put("a", "manifest/4", "late")
				w.put("b", "manifest/3", "real")
				from, to = "b", "a"
			}
			want := w.contents(w.buckets[from])
			var calls atomic.Int64
			err := w.move(from, to, func(string, objstore.Call) objstore.Effect {
				if n := calls.Add(1); n > at/2 || n == at/2 && at%2 == 0 {
					return objstore.Effect{Err: errDead}
				} else if n == at/2 {
					return objstore.Effect{LostReply: true}
				}
				return objstore.Effect{}
			})
			if crashed = calls.Load() >= at/2; !crashed {
				w.must(err)
				t.Logf("way back: %t, crash points: %d", back, at-2)
			}
			broker := NewStore(w.config("a", nil))
			for range 3 {
				w.must(broker.Attend(t.Context(), "1"))
				w.elapsed.Add(int64(2 * time.Minute))
			}
			w.must(broker.PutIfAbsent(t.Context(), Prefix+"manifest/9", []byte("new")))
			w.must(broker.Delete(t.Context(), Prefix+"manifest/1"))
			want["manifest/9"] = "new"
			delete(want, "manifest/1")
			decides, _ := broker.Known()
			w.wantAt("a", decides, want)
			if w.step("b").Number > 0 {
				w.wantAt("b", decides, want)
			}
			w.must(w.move(from, to, nil))
			w.wantAt("a", to, want)
			w.wantAt("b", to, want)
			if got := w.step(to).Action; got != Arrived {
				t.Fatalf("crash point %d: the new bucket's newest step is %q", at, got)
			}
		}
	}
}

// Shows that a write which reaches the old bucket after the last pass is repeated in the new one,
// and loses there against a writer that came first.
func TestLateWriteDoesNotCount(t *testing.T) {
	for _, rival := range []bool{false, true} {
		w := newWorld(t)
		key := Prefix + "manifest/3"
		stalled := NewStore(w.config("a", once(writing("a", key), func() {
			w.must(w.move("a", "b", nil))
			if rival {
				w.must(NewStore(w.config("b", nil)).PutIfAbsent(t.Context(), key, []byte("rival")))
			}
		})))
		err := stalled.PutIfAbsent(t.Context(), key, []byte("stalled"))
		got := w.contents(w.buckets["b"])["manifest/3"]
		if rival && (got != "rival" || !errors.Is(err, objstore.ErrExists)) || !rival && (got != "stalled" || err != nil) {
			t.Errorf("rival: %t; the write returns %v, and the new bucket has %q", rival, err, got)
		}
	}
}

// Shows that the same holds for a write just before the switch, when the writer knows of the move
// but not of the pause. A reader does not get that write's object from the old bucket either.
func TestWriteAndReadDuringThePauseWaitForTheSwitch(t *testing.T) {
	for _, reads := range []bool{false, true} {
		w := newWorld(t)
		key := Prefix + "manifest/3"
		cfg := w.config("a", nil)
		waiting, switched, result := make(chan struct{}), make(chan struct{}), make(chan error, 1)
		wait := sync.OnceFunc(func() { close(waiting); <-switched })
		sleep := cfg.Sleep
		cfg.Sleep = func(ctx context.Context, d time.Duration) error { wait(); return sleep(ctx, d) }
		s := NewStore(cfg)
		know := once(writing("a", stepKey(2)), func() { w.must(s.Attend(t.Context(), "")) })
		late := once(writing("a", stepKey(3)), func() {
			if _, err := s.Get(t.Context(), Prefix+"1.segment", 0, -1); err != nil {
				t.Errorf("read a segment during the pause: %v", err)
			}
			go func() {
				if !reads {
					result <- s.PutIfAbsent(t.Context(), key, []byte("late"))
					return
				}
				w.put("a", "manifest/3", "late")
				_, err := s.Get(t.Context(), key, 0, -1)
				result <- err
			}()
			select {
			case <-waiting:
			case err := <-result:
				t.Fatalf("the request did not wait for the end of the pause: %v", err)
			}
		})
		w.must(w.move("a", "b", func(b string, c objstore.Call) objstore.Effect { know(b, c); return late(b, c) }))
		close(switched)
		err, got := <-result, w.contents(w.buckets["b"])["manifest/3"]
		if reads && !errors.Is(err, objstore.ErrNotFound) || !reads && (err != nil || got != "late") {
			t.Errorf("read: %t; the result is %v, and the new bucket has %q", reads, err, got)
		}
	}
}

// Shows that a write after the last pass does not count, even if the writer has looked just before
// the move or just before its pause.
func TestWriterWithARecentLookLosesNothing(t *testing.T) {
	for _, looksAt := range []uint64{1, 2} {
		w := newWorld(t)
		cfg := w.config("a", nil)
		cfg.Sleep = func(context.Context, time.Duration) error { return errDead }
		s := NewStore(cfg)
		look := once(writing("a", stepKey(looksAt)), func() { w.must(s.Attend(t.Context(), "")) })
		late := once(writing("a", stepKey(3)), func() {
			if s.Put(t.Context(), Prefix+"manifest/3", nil) == nil {
				t.Errorf("look before step %d: a write after the last pass counts", looksAt)
			}
		})
		w.must(w.move("a", "b", func(b string, c objstore.Call) objstore.Effect { look(b, c); return late(b, c) }))
	}
}

// Shows that a request which slept through a move and the way back is repeated.
func TestRequestThatOutlastsTwoMoves(t *testing.T) {
	w := newWorld(t)
	cfg, done := w.config("a", nil), false
	cfg.Home.Store = &objstore.Fault{Store: w.buckets["a"],
		Before: func(c objstore.Call) {
			if c.Write() && !done {
				w.must(w.move("a", "b", nil))
			}
		},
		After: func(c objstore.Call) {
			if c.Write() && !done {
				done = true
				w.must(w.move("b", "a", nil)) // it deletes the late object
			}
		}}
	w.must(NewStore(cfg).PutIfAbsent(t.Context(), Prefix+"manifest/3", []byte("x")))
	if got := w.contents(w.buckets["a"])["manifest/3"]; got != "x" {
		t.Errorf("the write succeeded, but the bucket has %q", got)
	}
}

// Shows that a mover that stalls at any read changes nothing after another one has switched, and
// does not switch itself after a cancel or a move to a third bucket.
func TestOvertakenMoverChangesNothing(t *testing.T) {
	for _, other := range []string{"b", "c", "cancel"} {
		for at, stalled := int64(1), true; stalled; at++ {
			w := newWorld(t)
			want, decides := w.contents(w.buckets["a"]), "b"
			var reads atomic.Int64
			stalled = false
			_ = w.move("a", "b", once(func(_ string, c objstore.Call) bool {
				return !c.Write() && w.step("a").moving() && reads.Add(1) == at
			}, func() {
				if stalled, decides = true, other; other == "cancel" {
					_, _, err := Cancel(t.Context(), w.config("a", nil))
					w.must(err)
					decides = "a"
				} else {
					w.must(w.move("a", other, nil))
				}
				w.put(decides, "manifest/3", "new")
				w.must(w.buckets[decides].Delete(t.Context(), Prefix+"manifest/1"))
				want["manifest/3"] = "new"
				delete(want, "manifest/1")
			}))
			w.wantAt("a", decides, want)
		}
	}
}

// Shows that writers who compete for numbers, through stores that fail and lose replies, never get
// the same number twice and lose none, while the bucket moves on and back.
func TestOneStoreDecidesUnderFaults(t *testing.T) {
	for range 5 {
		w := newWorld(t)
		faulty := func(string, objstore.Call) (e objstore.Effect) {
			runtime.Gosched()
			if n := rand.IntN(60); n == 0 {
				e.Err = objstore.ErrUnavailable
			} else if n == 1 {
				e.LostReply = true
			}
			return e
		}
		var won sync.Map
		// A writer needs a turn for each try. The mover hands out turns, which bounds the objects.
		turns := make(chan struct{}, 8)
		moverHook := func(bucket string, c objstore.Call) objstore.Effect {
			for (c.Op == objstore.OpList || c.Op == objstore.OpPutIfAbsent && strings.HasPrefix(c.Key, stepsPrefix)) && len(turns) < 4 {
				turns <- struct{}{}
			}
			return faulty(bucket, c)
		}
		var writers sync.WaitGroup
		for i := range 4 {
			cfg := w.config("a", faulty)
			cfg.Sleep = func(ctx context.Context, _ time.Duration) error {
				w.elapsed.Add(int64(time.Millisecond))
				runtime.Gosched()
				return ctx.Err()
			}
			s, me := NewStore(cfg), strconv.Itoa(i)
			writers.Go(func() {
				n := 0
				for range turns {
					key := fmt.Sprintf("series/%06d", n)
					taken, err := manifest.Create(t.Context(), s, Prefix+key, []byte(me))
					if err != nil {
						continue
					}
					if n++; !taken {
						if first, twice := won.LoadOrStore(key, me); twice {
							t.Errorf("writers %s and %s both got %s", first, me, key)
						}
					}
				}
			})
		}
		for _, to := range []string{"b", "c", "a", "b"} {
			// On a busy machine a move can end before any writer runs. These turns overfill the channel,
			// so the writers must take some.
			for range 2 * cap(turns) {
				turns <- struct{}{}
			}
			cfg := w.config("a", moverHook)
			for done := false; !done; {
				o := w.options(cfg, to)
				o.Workers = 16
				_, err := Run(t.Context(), cfg, o)
				if done = err == nil; !done && !errors.Is(err, objstore.ErrUnavailable) {
					t.Fatal(err)
				}
			}
		}
		close(turns)
		writers.Wait()
		have := w.contents(w.buckets["b"])
		if have["series/000001"] == "" {
			t.Fatal("the writers got nothing")
		}
		for key, writer := range won.Range {
			if have[key.(string)] != writer {
				t.Fatalf("writer %s got %s, but the new bucket has %q", writer, key, have[key.(string)])
			}
		}
	}
}

// Shows that the last pass finds new, changed and deleted objects in every range of keys, and does
// not read the others again.
func TestLastPassCopiesOnlyChanges(t *testing.T) {
	w := newWorld(t)
	for i := range 2*rangeKeys + 10 {
		w.put("a", fmt.Sprintf("p/%05d", i), "first")
	}
	w.elapsed.Add(int64(time.Minute))
	var gets int64
	w.must(w.move("a", "b", once(writing("a", stepKey(2)), func() {
		for _, i := range []int{0, rangeKeys - 4, rangeKeys - 3, 2*rangeKeys + 9} {
			w.put("a", fmt.Sprintf("p/%05d", i), "other")
			w.put("a", fmt.Sprintf("p/%05d-new", i), "new")
		}
		w.must(w.buckets["a"].Delete(t.Context(), Prefix+"1.segment", fmt.Sprintf("%sp/%05d", Prefix, 2*rangeKeys-4)))
		gets = w.buckets["a"].Stats().Gets
	})))
	if gets = w.buckets["a"].Stats().Gets - gets; gets != 8 {
		t.Errorf("the last pass read %d objects, want 8", gets)
	}
	if !maps.Equal(w.contents(w.buckets["a"]), w.contents(w.buckets["b"])) {
		t.Error("the buckets differ")
	}
}

// Shows that an object which is read in parts arrives whole, and replaces one of another size.
func TestCopyInParts(t *testing.T) {
	w := newWorld(t)
	body := strings.Repeat("0123456", partBytes/7+100)
	w.put("a", "1.segment", body)
	w.put("b", "1.segment", "short")
	cfg := w.config("a", nil)
	m := &mover{follower: newFollower(cfg), Options: w.options(cfg, "b"), from: cfg.Home}
	w.must(m.copyInParts(t.Context(), objstore.Info{Key: Prefix + "1.segment", Size: int64(len(body))}, true))
	if w.contents(w.buckets["b"])["1.segment"] != body {
		t.Error("the copy differs")
	}
}

// Shows that a move does not begin, or ends without a switch, when something is wrong, and says
// what.
func TestRefusals(t *testing.T) {
	for words, arrange := range map[string]func(*world, *Options){
		"no copy of these clusters": func(w *world, _ *Options) { w.put("b", "other", "x") },
		"both the old and the new":  func(w *world, o *Options) { o.To = Bucket{"a", w.buckets["a"]} },
		"choose an empty bucket":    func(w *world, o *Options) { o.To = Bucket{"another name of a", w.buckets["a"]} },
		"clock differs": func(w *world, o *Options) {
			o.To.Store = objstore.NewMem(func() time.Time { return w.now().Add(time.Hour) })
		},
		"a key that may delete": func(w *world, o *Options) {
			o.To.Store = &objstore.Fault{Store: o.To.Store, Rule: func(c objstore.Call) (e objstore.Effect) {
				if c.Op == objstore.OpDelete {
					e.Err = objstore.ErrDeleteRefused
				}
				return e
			}}
		},
		"broker 2 does not answer": func(_ *world, o *Options) {
			o.Prepare = func(context.Context, Bucket) (Plan, error) { return Plan{Brokers: []string{"2"}}, nil }
		},
		`broker 1 cannot use the new bucket: "no key"`: func(w *world, o *Options) {
			cfg := w.config("a", nil)
			cfg.Open = func(string) (objstore.Store, error) { return nil, errors.New("no key") }
			o.Prepare = func(context.Context, Bucket) (Plan, error) { return Plan{Brokers: []string{"1"}}, nil }
			o.Progress = func(Progress) { w.must(NewStore(cfg).Attend(t.Context(), "1")) }
		},
		"raise --pause-max": func(w *world, o *Options) {
			broker := NewStore(w.config("a", nil))
			o.Progress = func(p Progress) {
				if p.Stage == StagePause {
					w.must(broker.Attend(t.Context(), "1"))
					w.elapsed.Add(int64(2 * time.Minute))
				}
			}
		},
	} {
		w := newWorld(t)
		want, cfg := w.contents(w.buckets["a"]), w.config("a", nil)
		o := w.options(cfg, "b")
		arrange(w, &o)
		_, err := Run(t.Context(), cfg, o)
		wantError(t, err, words)
		if w.wantAt("a", "a", want); w.step("a").moving() {
			t.Errorf("%s: the move is still under way", words)
		}
	}
}

// Shows that a process which cannot use the new bucket does not go on in the old one, and that a
// pinned store ends with its bucket.
func TestOldBucketIsNotUsedAfterTheSwitch(t *testing.T) {
	w := newWorld(t)
	ctx, key := t.Context(), Prefix+"manifest/3"
	s := NewStore(w.config("a", nil))
	pinned, left := s.Pin()
	w.must(w.move("a", "b", nil))
	if err := pinned.Store.Put(ctx, key, nil); !errors.Is(err, errLeft) || !left() {
		t.Errorf("a pinned store returns %v; left: %t", err, left())
	}
	cfg := w.config("a", nil)
	cfg.Open = func(string) (objstore.Store, error) { return nil, errors.New("no key") }
	wantError(t, NewStore(cfg).Put(ctx, key, nil), "the clusters of a have moved to b: no key")
	w.buckets["b"] = objstore.NewMem(w.now)
	wantError(t, NewStore(w.config("a", nil)).Put(ctx, key, nil), "was it emptied?")
	if _, err := w.buckets["a"].Head(ctx, key); err == nil {
		t.Error("the old bucket was written to")
	}
}

// Shows that a pause without mover and brokers ends in an error that says what to do, and that this
// helps.
func TestAbandonedPause(t *testing.T) {
	w := newWorld(t)
	w.must(write(t.Context(), w.buckets["a"], Step{Number: 1, Action: Pause, ID: "x", Origin: "x", Other: "b", PauseMs: 1000}))
	s := NewStore(w.config("a", nil))
	_, err := s.Head(t.Context(), Prefix+"manifest/1")
	wantError(t, err, "--cancel")
	_, _, err = Cancel(t.Context(), w.config("a", nil))
	w.must(err)
	_, err = s.Head(t.Context(), Prefix+"manifest/1")
	w.must(err)
}

// Shows that a bucket that does not move costs one request per lease.
func TestNoMoveCostsOneRequestPerLease(t *testing.T) {
	w := newWorld(t)
	s := NewStore(w.config("a", nil))
	for range 100 {
		w.must(s.Put(t.Context(), Prefix+"x", nil))
		w.elapsed.Add(int64(lease / 50))
	}
	if gets := w.buckets["a"].Stats().Gets; gets != 2 {
		t.Errorf("%d requests in two leases", gets)
	}
}

// The cluster writes during a move, so a pass can find more objects than were counted before it.
func TestProgressNeverPassesItsTotal(t *testing.T) {
	w := newWorld(t)
	cfg := w.config("a", nil)
	o, grown := w.options(cfg, "b"), false
	o.Progress = func(p Progress) {
		if p.Stage == StageCopy && !grown {
			grown = true
			w.put("a", "2.segment", "new")
		}
		if p.Objects > p.ObjectsTotal || p.Bytes > p.BytesTotal {
			t.Errorf("more than all is done: %+v", p)
		}
	}
	_, err := Run(t.Context(), cfg, o)
	w.must(err)
}

// A tail object arrives after a pass has copied a higher number. The move copies it, too, and keeps
// the gap of a crash as it is.
func TestLateTailObjectIsMoved(t *testing.T) {
	w := newWorld(t)
	w.put("a", "tail/1-1/2", "second")
	w.put("a", "tail/1-1/4", "beyond a gap")
	want := w.contents(w.buckets["a"])
	want["tail/1-1/1"] = "late"
	w.must(w.move("a", "b", once(writing("b", Prefix+"tail/1-1/4"), func() { w.put("a", "tail/1-1/1", "late") })))
	w.wantAt("a", "b", want)
}
