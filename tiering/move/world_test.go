package move

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"tidewater/internal/objstore"
)

// world is some buckets and a clock that only waiting moves.
type world struct {
	t       *testing.T
	buckets map[string]*objstore.Mem
	elapsed atomic.Int64
	runs    atomic.Int64
}

func newWorld(t *testing.T) *world {
	w := &world{t: t, buckets: map[string]*objstore.Mem{}}
	for _, name := range []string{"a", "b", "c"} {
		w.buckets[name] = objstore.NewMem(w.now)
	}
	for _, key := range []string{"1.segment", "manifest/1", "manifest/2"} {
		w.put("a", key, "old "+key)
	}
	return w
}

func (w *world) now() time.Time { return time.Unix(1e9, w.elapsed.Load()) }

func (w *world) put(bucket, key, body string) {
	w.t.Helper()
	w.must(w.buckets[bucket].Put(w.t.Context(), Prefix+key, []byte(body)))
}

func (w *world) must(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

// hook decides what happens to a request of one process to a bucket.
type hook func(bucket string, c objstore.Call) objstore.Effect

// config is that of a process which is configured with the bucket home. h may be nil.
func (w *world) config(home string, h hook) Config {
	open := func(url string) (objstore.Store, error) {
		if h == nil {
			return w.buckets[url], nil
		}
		return &objstore.Fault{Store: w.buckets[url], Rule: func(c objstore.Call) objstore.Effect { return h(url, c) }}, nil
	}
	store, _ := open(home)
	return Config{Home: Bucket{home, store}, Open: open, Now: w.now, Log: slog.New(slog.DiscardHandler),
		Sleep: func(ctx context.Context, d time.Duration) error { w.elapsed.Add(int64(d)); return ctx.Err() }}
}

func (w *world) options(cfg Config, to string) Options {
	store, _ := cfg.Open(to)
	return Options{To: Bucket{to, store}, ID: fmt.Sprint("run", w.runs.Add(1)), PauseMax: time.Minute, AnswerWait: time.Second, Workers: 1,
		Progress: func(Progress) {},
		Prepare: func(context.Context, Bucket) (Plan, error) {
			return Plan{Rewrite: func(_ context.Context, _ string, body []byte) ([]byte, error) { return body, nil }}, nil
		}}
}

func (w *world) move(from, to string, h hook) error {
	cfg := w.config(from, h)
	_, err := Run(w.t.Context(), cfg, w.options(cfg, to))
	return err
}

// contents returns the objects that a store shows.
func (w *world) contents(s objstore.Store) map[string]string {
	w.t.Helper()
	all := map[string]string{}
	for page, after := (objstore.Page{More: true}), ""; page.More; {
		var err error
		page, err = s.List(w.t.Context(), Prefix, after, 1000)
		w.must(err)
		for _, o := range page.Objects {
			if after = o.Key; !strings.HasPrefix(o.Key, stepsPrefix) {
				body, err := s.Get(w.t.Context(), o.Key, 0, -1)
				w.must(err)
				all[strings.TrimPrefix(o.Key, Prefix)] = string(body)
			}
		}
	}
	return all
}

// wantAt fails unless a new process with the bucket home uses the bucket at, and finds want there.
func (w *world) wantAt(home, at string, want map[string]string) {
	w.t.Helper()
	s := NewStore(w.config(home, nil))
	if url, err := s.Locate(w.t.Context()); err != nil || url != at {
		w.t.Fatalf("bucket %s leads to %q, %v; want %s", home, url, err, at)
	}
	if got := w.contents(s); !maps.Equal(got, want) {
		w.t.Fatalf("bucket %s has %v, want %v", at, got, want)
	}
}

func (w *world) step(bucket string) Step {
	w.t.Helper()
	s, _, err := newest(w.t.Context(), w.buckets[bucket], Step{})
	w.must(err)
	return s
}

// once runs do before the first request that matches.
func once(match func(bucket string, c objstore.Call) bool, do func()) hook {
	var done atomic.Bool
	return func(bucket string, c objstore.Call) objstore.Effect {
		if match(bucket, c) && !done.Swap(true) {
			do()
		}
		return objstore.Effect{}
	}
}

// writing matches the write of a key.
func writing(bucket, key string) func(string, objstore.Call) bool {
	return func(b string, c objstore.Call) bool { return b == bucket && c.Write() && c.Key == key }
}

var errDead = errors.New("the process has crashed")

func wantError(t *testing.T, err error, words string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), words) {
		t.Fatalf("error is %v, want one with %q", err, words)
	}
}
