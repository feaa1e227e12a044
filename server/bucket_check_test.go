package server

import (
	"context"
	"errors"
	"testing"
	"time"

	"tidewater/internal/loop"
	"tidewater/internal/objstore"
)

// Shows that a broker checks its bucket by itself, and counts the deletes that the store refuses.
func TestBucketCheckAndRefusedDeletesAreMeasured(t *testing.T) {
	cfg := newWorld(t).config()
	cfg.checkSleep = func(ctx context.Context, d time.Duration) error { return loop.Sleep(ctx, d/10_000) }
	cfg.store = func(s objstore.Store) objstore.Store {
		return &objstore.Fault{Store: s, Rule: func(c objstore.Call) (e objstore.Effect) {
			if c.Op == objstore.OpDelete {
				e.Err = objstore.ErrDeleteRefused
			}
			return e
		}}
	}
	n := openNode(t, cfg)
	until(t, "a check is complete", n.measures(`tidewater_bucket_check_findings{problem="missing"} 0`))
	until(t, "the probe's deletes are counted", func() error {
		if n.measures("tidewater_bucket_deletes_refused_total 0")() == nil || n.deletes.Refused() == 0 {
			return errors.New("none yet")
		}
		return nil
	})
}
