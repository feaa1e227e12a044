package bucket

import (
	"context"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"tidewater/internal/limit/scheduler"
	"tidewater/tiering/archive"
	"tidewater/tiering/archive/archivetest"
	"tidewater/tiering/manifest"
)

func orphan(c *archivetest.Cluster, n int) string {
	return c.Dir(n).Segment(manifest.Range{Base: 1000, Last: 1000, Writer: "lost"})
}

// withOrphans returns partitions with a segment and a new orphan each, and their scrubber.
func withOrphans(t *testing.T) (*archivetest.Cluster, scrubber) {
	c := archivetest.NewCluster(t, scrubsAtOnce+1)
	for n, l := range c.Logs {
		c.Fill(n, 2)
		l.Roll()
	}
	c.Step()
	for n := range c.Logs {
		if err := c.Mem.Put(t.Context(), orphan(c, n), []byte("orphan")); err != nil {
			t.Fatal(err)
		}
	}
	return c, scrubber{&Config{Store: c.Mem, Scheduler: scheduler.New(scheduler.Config{}), Log: slog.New(slog.DiscardHandler)}, &c.Set}
}

// runFor is one life of the broker.
func (s scrubber) runFor(t *testing.T, life time.Duration) {
	ctx, stop := context.WithTimeout(t.Context(), life)
	defer stop()
	_ = s.run(ctx)
}

// The scrub deletes an orphan once it is a day old, in each partition that this broker leads. The
// archived segments are just as old, and stay.
func TestScrubDeletesOldOrphansOfLeaders(t *testing.T) {
	for _, age := range []time.Duration{archive.OrphanGrace - time.Minute, archive.OrphanGrace + time.Minute} {
		synctest.Test(t, func(t *testing.T) {
			c, s := withOrphans(t)
			c.Logs[0].Lead(6, false)
			c.Clock = c.Clock.Add(age)
			s.runFor(t, 6*time.Hour+time.Second)
			for n := range c.Logs {
				if _, err := c.Mem.Head(t.Context(), orphan(c, n)); (err != nil) != (n > 0 && age > archive.OrphanGrace) {
					t.Errorf("the orphan of partition %d at age %v: %v", n, age, err)
				}
				if report, err := archive.Scrub(t.Context(), c.Mem, c.Dir(n), 0, false); err != nil || len(report.Missing) > 0 {
					t.Errorf("partition %d lacks %v: %v", n, report.Missing, err)
				}
			}
		})
	}
}

// A broker that runs for the same hour of each day still deletes the orphans of all partitions.
func TestOrphansGoAlthoughTheBrokerIsOftenStarted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, s := withOrphans(t)
		c.Clock = c.Clock.Add(2 * archive.OrphanGrace)
		for range 14 {
			s.runFor(t, time.Hour+time.Second)
			time.Sleep(23*time.Hour - time.Second)
		}
		for n := range c.Logs {
			if _, err := c.Mem.Head(t.Context(), orphan(c, n)); err == nil {
				t.Errorf("partition %d still has its orphan", n)
			}
		}
	})
}

// Lists cost money, so each partition has at most one scrub in a period, also with restarts.
func TestRestartsAddNoScrubs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, s := withOrphans(t)
		start := c.Mem.Stats().Lists
		for _, led := range c.Set.List() {
			s.scrub(t.Context(), led)
		}
		round := c.Mem.Stats().Lists - start
		for range 23 {
			s.runFor(t, time.Hour+time.Second)
		}
		if got := c.Mem.Stats().Lists - start - round; got < 3*round || got > 4*round {
			t.Errorf("%d lists in 23 hours, and one scrub of all partitions has %d", got, round)
		}
	})
}
