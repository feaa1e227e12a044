package server

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"os"
	"slices"
	"sync/atomic"
	"testing"

	"tidewater/broker/bucket/moving"
	"tidewater/internal/objstore"
	"tidewater/recovery/drill"
	"tidewater/recovery/offline"
	"tidewater/tiering/move"
)

// A drill is interrupted at each of its requests in turn. Shows that it never passes with a part of
// its work, writes nothing to the bucket, and leaves no file.
func TestDrillIsInterruptedAtEveryRequest(t *testing.T) {
	d := newDrilled(t)
	d.close()
	stride, points := int64(1), 0
	if testing.Short() {
		stride = 13
	}
	for at := int64(1); ; at += stride {
		ctx, kill := context.WithCancel(t.Context())
		var requests atomic.Int64
		d.mu.Lock()
		d.onRead = func(*http.Request) {
			if requests.Add(1) == at {
				kill()
			}
		}
		d.mu.Unlock()
		opts := drill.Options{All: true, Dir: t.TempDir()}
		r, err := Drill(ctx, d.cfg, opts, slog.New(slog.DiscardHandler))
		killed, passed := ctx.Err() != nil, err == nil && r.Passed
		kill()
		if passed && (topicOf(t, r, "t").Verified != drilledRecords || r.Verified.Objects == 0) || !passed && !killed {
			t.Fatalf("request %d: %+v, %v", at, r, err)
		}
		if left, err := os.ReadDir(opts.Dir); err != nil || len(left) > 0 {
			t.Fatalf("request %d: the drill leaves %v, %v", at, left, err)
		}
		if !killed {
			t.Logf("crash points: %d", points)
			return
		}
		points++
	}
}

// A failback loses its bucket at each of its requests in turn. Shows that it then fails, and that
// the one which ends has saved exactly the records that the new cluster lacks.
func TestFailbackIsInterruptedAtEveryRequest(t *testing.T) {
	w := newWorld(t)
	old := openNode(t, w.config())
	old.topic("t", 1, tiered())
	old.fill("t", 0, 0, 3)
	old.untilInBucket()
	replica := openNode(t, w.replicaConfig())
	w.way.all(cut)
	old.fill("t", 0, 3, 5)
	old.close()
	n, _ := replica.promote(offline.PromoteOptions{Wait: 1, TakeOver: true})
	for at := int64(1); ; at++ {
		var hit atomic.Bool
		store := &objstore.Fault{Store: n.bucket.Store(), Rule: func(c objstore.Call) (e objstore.Effect) {
			if c.Write() {
				t.Errorf("a failback writes %s", c.Key)
			}
			if c.Seq >= at {
				hit.Store(true)
				e.Err = objstore.ErrUnavailable
			}
			return e
		}}
		report, err := offline.Failback(t.Context(), offline.FailbackConfig{Dirs: old.cfg.dataDirs(), Store: store, Log: old.log})
		if hit.Load() && errors.Is(err, objstore.ErrUnavailable) {
			continue
		}
		if err != nil || hit.Load() {
			t.Fatalf("request %d: %+v, %v", at, report, err)
		}
		if got := savedValues(t, report); len(got) != 1 || !slices.Equal(got["t"], []string{value(0, 3), value(0, 4)}) {
			t.Errorf("saved %q", got)
		}
		t.Logf("crash points: %d", at-1)
		return
	}
}

// A broker with a table moves out of a store that answers 503, cuts connections and loses replies.
// Shows that the move ends, if need be when it is run again, and that log and table have every
// acked record.
func TestBucketMovesOutOfAFailingStore(t *testing.T) {
	w := newMoveWorld(t)
	n := openNode(t, w.configIn(t.TempDir()))
	config := withTable()
	config["local.retention.bytes"] = "0"
	n.topic("t", 1, config)
	rows := 10
	n.fill("t", 0, 0, rows)
	n.untilCold("t", 0, 10)
	until(t, "the table has all rows", func() error { return n.agrees("t", int64(rows)) })
	before := n.snapshotRows("t")
	buckets, err := OpenBuckets(w.configIn(""), slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	requests, faults := 0, []mishap{busy, lost, cut}
	w.way.set(func(*http.Request) mishap {
		if requests++; requests%11 == 0 {
			return faults[requests/11%len(faults)]
		}
		return pass
	})
	var stage move.Stage
	o := moving.Options{To: w.to, Progress: func(p move.Progress) {
		if p.Stage != stage {
			n.fill("t", 0, rows, rows+2)
			stage, rows = p.Stage, rows+2
		}
	}}
	o.AnswerWait, o.PauseMax, o.Workers = patience, 8*patience, 8
	until(t, "the move ends", func() error {
		_, err := buckets.Move(t.Context(), o)
		return err
	})
	until(t, "the table has all rows", func() error { return n.agrees("t", int64(rows)) })
	t.Logf("faults: %d times 503, %d lost replies, %d cut connections", w.way.times(busy), w.way.times(lost), w.way.times(cut))
	w.way.all(cut) // only the new bucket is left
	n.fill("t", 0, rows, rows+1)
	n.untilCold("t", 0, 11)
	n.mustHold("t", 0, rows+1)
	after := n.snapshotRows("t")
	for id, want := range before {
		if after[id] != want {
			t.Errorf("snapshot %d had %d rows and has %d", id, want, after[id])
		}
	}
}
