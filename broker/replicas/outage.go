package replicas

import (
	"context"
	"slices"
	"time"

	"tidewater/broker/log/shared"
	"tidewater/internal/loop"
)

// FreeInOutages removes checked segments while the bucket does not answer, shortly before a disk
// would slow its producers. It also saves the checks. It never waits for the bucket.
func (ps *Set) FreeInOutages(ctx context.Context) error {
	defer ps.saveChecks(0)
	var logged time.Time
	return loop.Every(ctx, freeEvery, func() {
		ps.saveChecks(saveChecksEvery)
		if !ps.cfg.Bucket.Away(time.Now()) {
			return
		}
		for _, d := range ps.dirs.all {
			freed, err := ps.freeChecked(ctx, d)
			d.space.freed.Add(freed)
			if (freed > 0 || err != nil) && ctx.Err() == nil && time.Since(logged) >= freeLogEvery {
				logged = time.Now()
				log := ps.cfg.Log.With("dir", d.Path, "bytes", freed)
				if err != nil {
					log = log.With("error", err)
				}
				log.Warn("disk space is low and the bucket does not answer; removing local segments that it had at a recent check")
			}
		}
	})
}

// saveChecks saves revocations at once, and new checks if pause has passed since the last write.
func (ps *Set) saveChecks(pause time.Duration) {
	for _, d := range ps.dirs.all {
		// A broker that restarts in an outage would not know of the fence.
		if ps.cfg.Bucket.Fenced() || ps.cfg.Bucket.Stopped() {
			d.checks.revokeAll()
		}
		if err := d.checks.save(time.Now(), pause); err != nil {
			ps.cfg.Log.Warn("failed to save the checks of uploaded segments; retrying", "dir", d.Path, "error", err)
		}
	}
}

// freeChecked removes the oldest checked segments until SpareBytes are free.
func (ps *Set) freeChecked(ctx context.Context, d *Dir) (int64, error) {
	if free, total := d.space.available(); free >= SpareBytes(total) {
		return 0, nil
	}
	// As in freeIn, count what the last round has freed.
	_ = sharedFiles{ps, d}.sweep(ctx, shared.Exact)
	d.look(time.Now())
	free, total := d.space.available()
	need := ps.freeCache(d, SpareBytes(total)-free)
	return freeOldest(ctx, ps.checkedIn(d), need, func(s evictableSegment) (int64, error) { return s.of.FreeChecked(s.Next) })
}

// checkedIn returns the segments that may be removed in an outage, in the order of their removal.
func (ps *Set) checkedIn(d *Dir) []evictableSegment {
	if ps.cfg.Bucket.Stopped() {
		return nil // a promote may have fenced this cluster since
	}
	now := time.Now()
	return slices.DeleteFunc(ps.sparesIn(d), func(s evictableSegment) bool { return s.Next > d.checks.of(s.of.ID()).endWithin(now, checkValid) })
}

// checkedBytes returns the size of the segments with a valid check.
func (ps *Set) checkedBytes(d *Dir) (bytes int64) {
	now := time.Now()
	for _, h := range ps.In(d) {
		end := d.checks.of(h.ID()).endWithin(now, checkValid)
		if end == 0 {
			continue
		}
		for _, s := range h.Spares() {
			if s.Next <= end {
				bytes += s.Bytes
			}
		}
	}
	return bytes
}
