package check_test

import (
	"strings"
	"testing"
	"time"

	"tidewater/internal/limit/parallel"
	"tidewater/internal/objstore"
	"tidewater/tiering/archive/archivetest"
	"tidewater/tiering/check"
)

// A bucket that refuses deletes keeps all tail objects. Shows that a check can leave the retired
// ones out, and still finds a lost live one.
func TestCheckSkipsRetiredTails(t *testing.T) {
	c := &cluster{Cluster: archivetest.NewCluster(t, 2)}
	c.Boot(&objstore.Fault{Store: c.Mem, Rule: func(call objstore.Call) (e objstore.Effect) {
		if call.Op == objstore.OpDelete {
			e.Err = objstore.ErrDeleteRefused
		}
		return e
	}})
	for i := range 43 {
		if i < 40 {
			c.Clock = c.Clock.Add(time.Minute)
		}
		c.write(i < 40)
	}
	run := func() (reads int, s check.Summary) {
		s, err := check.Check(t.Context(), c.config(func(call objstore.Call) {
			if call.Op == objstore.OpGet && strings.HasPrefix(call.Key, c.Layout.TailsPrefix()) {
				reads++
			}
		}), check.CheckOptions{SkipRetiredTails: true, Found: func(check.Finding) error { return nil }})
		c.must(err)
		return reads, s
	}
	if reads, s := run(); reads > 10 || s.Missing+s.Damaged > 0 {
		t.Errorf("%d reads of tail objects, and the result %+v", reads, s)
	}
	c.remove(c.tail(1))
	if _, s := run(); s.Missing == 0 {
		t.Error("a lost tail object is not found")
	}
}

// The gap of a crash is no finding. It is one as soon as a later object proves the confirmation.
func TestGapIsDamageOnlyIfItWasConfirmed(t *testing.T) {
	c := &cluster{Cluster: archivetest.NewCluster(t, 2)}
	c.write(false)
	c.RoundWithGap(func() { c.Fill(0, 1) }, func() { c.Fill(1, 1) })
	for want := range int64(2) {
		s, err := check.Check(t.Context(), c.config(func(objstore.Call) {}),
			check.CheckOptions{AtOnce: parallel.AtMost(4), Found: func(check.Finding) error { return nil }})
		if c.must(err); s.Missing != want || s.Damaged != 0 {
			t.Errorf("the result is %+v, want %d missing", s, want)
		}
		c.Fill(1, 1)
		c.must(c.Tails.RunOnce(t.Context()))
	}
}
