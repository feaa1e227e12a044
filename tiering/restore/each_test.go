package restore_test

import (
	"bytes"
	"context"
	"errors"
	"reflect"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"tidewater/internal/objstore"
	"tidewater/tiering/archive/archivetest"
	"tidewater/tiering/manifest"
	"tidewater/tiering/restore"
)

// allAtOnce implements Config.AtOnce without a limit.
func allAtOnce(ctx context.Context, n int, do func(context.Context, int) error) error {
	errs := make([]error, n)
	var calls sync.WaitGroup
	for i := range n {
		calls.Go(func() { errs[i] = do(ctx, i) })
	}
	calls.Wait()
	return errors.Join(errs...)
}

// With AtOnce, no partition waits for the requests of another, and the plan is the same as without.
func TestPartitionsAreRestoredAtOnce(t *testing.T) {
	c := grown(t)
	cfg := config(c, "first")
	// Each partition's first manifest is held back until the other one's is on its way, too.
	var both sync.WaitGroup
	both.Add(len(c.Logs))
	cfg.AtOnce, cfg.Store = allAtOnce, &objstore.Fault{Store: c.Mem, Before: func(call objstore.Call) {
		if call.Write() && strings.Contains(call.Key, "/manifest/") {
			both.Done()
			both.Wait()
		}
	}}
	got, err := restore.Run(t.Context(), cfg)
	must(t, err)
	other := grown(t)
	want := run(t, other, "first")
	if !reflect.DeepEqual(got, want) {
		t.Fatalf("plan at once:\n%+v\none after the other:\n%+v", got, want)
	}
	for i := range got.Partitions {
		if !bytes.Equal(read(t, c, got.Partitions[i]), read(t, other, want.Partitions[i])) {
			t.Errorf("partition %d has other records", i)
		}
	}
}

// Whichever request fails while other partitions go on, the incarnation stays incomplete or has all
// records, and the next restore has all records.
func TestFailureAmongPartitionsAtOnce(t *testing.T) {
	for failing, reached := int64(1), true; reached; failing++ {
		c := grown(t)
		cfg := config(c, "first")
		reached = false
		cfg.AtOnce, cfg.Store = allAtOnce, &objstore.Fault{Store: c.Mem, Rule: func(call objstore.Call) objstore.Effect {
			if call.Seq != failing {
				return objstore.Effect{}
			}
			reached = true
			return objstore.Effect{Err: objstore.ErrUnavailable}
		}}
		_, failed := restore.Run(t.Context(), cfg)
		if _, err := manifest.NewestMetadata(t.Context(), c.Mem, c.Layout.At(2)); (err == nil) != (failed == nil) {
			t.Fatalf("request %d fails: the restore returns %v, its metadata %v", failing, failed, err)
		}
		for i, p := range run(t, c, "second").Partitions {
			if !bytes.Equal(read(t, c, p), c.Logs[i].Bytes(0, c.Logs[i].Marks().HighWatermark)) {
				t.Fatalf("request %d fails: partition %d has other records afterwards", failing, i)
			}
		}
	}
}

// With AtOnce, a restore waits for few of the requests for tail objects, and makes each one once.
func TestTailObjectsAreReadAhead(t *testing.T) {
	const objects = 200
	c := archivetest.NewCluster(t, 1)
	for range objects {
		c.Fill(0, 1)
		c.Step()
	}
	var together atomic.Bool
	var alone, all atomic.Int64
	cfg := config(c, "first")
	cfg.AtOnce = func(ctx context.Context, n int, do func(context.Context, int) error) error {
		together.Store(true)
		defer together.Store(false)
		return allAtOnce(ctx, n, do)
	}
	cfg.Store = &objstore.Fault{Store: c.Mem, Before: func(call objstore.Call) {
		if call.Op == objstore.OpGet && strings.HasPrefix(call.Key, c.Layout.TailsPrefix()) {
			if all.Add(1); !together.Load() {
				alone.Add(1)
			}
		}
	}}
	plan, err := restore.Run(t.Context(), cfg)
	must(t, err)
	if alone.Load() > 10 || all.Load() < objects || all.Load() > objects+10 {
		t.Errorf("%d requests for %d tail objects, %d of them alone", all.Load(), objects, alone.Load())
	}
	if !bytes.Equal(read(t, c, plan.Partitions[0]), c.Logs[0].Bytes(0, 3*objects)) {
		t.Error("the restored log has other records")
	}
}
