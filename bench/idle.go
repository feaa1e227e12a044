package main

import (
	"context"
	"time"

	"tidewater/internal/loop"
)

// idleFor is how long the broker idles before its memory is read. Its CPU use is then measured over
// the same duration.
const idleFor = 10 * time.Second

// idle runs the figure idle. It measures `tidewater dev`, with the store in the same process, after
// one record has created one topic.
func idle(ctx context.Context, w *testbed) error {
	p, _, err := w.firstAck(ctx)
	if err != nil {
		return err
	}
	if err := loop.Sleep(ctx, idleFor); err != nil {
		return err
	}
	mem, err := memory(p.PID())
	if err != nil {
		return err
	}
	m := startMeter(p)
	if err := loop.Sleep(ctx, idleFor); err != nil {
		return err
	}
	u := m.stop()
	r := newResult("idle", "dev with its store, after %s", idleFor)
	r.add("resident", "MB", mem["VmRSS"]/1e6)
	r.add("of it pages of the binary", "MB", mem["RssFile"]/1e6)
	r.add("of it own", "MB", mem["RssAnon"]/1e6)
	r.add("the most there was", "MB", mem["VmHWM"]/1e6)
	r.add("CPU", "% of a core", 100*u.cpu[0]/u.took.Seconds())
	return w.b.results.add(u.addOther(r))
}
