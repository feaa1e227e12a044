package archive_test

import (
	"testing"
	"time"

	"tidewater/tiering/archive"
)

// The store's clock jumps past the grace period. The broker reads it again after an hour.
func TestClockOfTheStoreIsReadEachHour(t *testing.T) {
	w := newWorld(t)
	local := w.clock
	p := w.partition(w.log, func(c *archive.Config) { c.Grace, c.Now = 24*time.Hour, func() time.Time { return local } })
	for range 2 {
		w.fill(w.log, 20)
		w.log.Roll()
		w.run(p)
	}
	before := count(t, w, ".segment")
	w.log.Trim(60)
	w.run(p)
	local = local.Add(time.Minute)
	w.run(p)
	w.clock = w.clock.Add(25 * time.Hour)
	for deleted, pause := range []time.Duration{58 * time.Minute, 3 * time.Minute} {
		local = local.Add(pause)
		w.run(p)
		if got := count(t, w, ".segment"); got != before-deleted {
			t.Errorf("%d segments after another %v, want %d", got, pause, before-deleted)
		}
	}
}
