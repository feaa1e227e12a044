package bucket

import (
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"tidewater/internal/limit/scheduler"
	"tidewater/tiering/archive"
	"tidewater/tiering/archive/archivetest"
	"tidewater/tiering/manifest"
)

// The scrub deletes an orphan once it is a day old, in each partition that this broker leads. The
// archived segments are just as old, and stay.
func TestScrubDeletesOldOrphansOfLeaders(t *testing.T) {
	for _, age := range []time.Duration{archive.OrphanGrace - time.Minute, archive.OrphanGrace + time.Minute} {
		synctest.Test(t, func(t *testing.T) {
			c := archivetest.NewCluster(t, scrubsAtOnce+1)
			orphan := func(n int) string { return c.Dir(n).Segment(manifest.Range{Base: 1000, Last: 1000, Writer: "lost"}) }
			for n, l := range c.Logs {
				c.Fill(n, 2)
				l.Roll()
			}
			c.Step()
			for n := range c.Logs {
				if err := c.Mem.Put(t.Context(), orphan(n), []byte("orphan")); err != nil {
					t.Fatal(err)
				}
			}
			c.Logs[0].Lead(6, false)
			c.Clock = c.Clock.Add(age)
			s := scrubber{&Config{Store: c.Mem, Scheduler: scheduler.New(scheduler.Config{}), Log: slog.New(slog.DiscardHandler)}, &c.Set}
			go func() { _ = s.run(t.Context()) }()
			time.Sleep(scrubEvery + time.Minute)
			for n := range c.Logs {
				if _, err := c.Mem.Head(t.Context(), orphan(n)); (err != nil) != (n > 0 && age > archive.OrphanGrace) {
					t.Errorf("the orphan of partition %d at age %v: %v", n, age, err)
				}
				if report, err := archive.Scrub(t.Context(), c.Mem, c.Dir(n), 0, false); err != nil || len(report.Missing) > 0 {
					t.Errorf("partition %d lacks %v: %v", n, report.Missing, err)
				}
			}
		})
	}
}
