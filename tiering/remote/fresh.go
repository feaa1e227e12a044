package remote

import (
	"context"
	"time"

	"tidewater/tiering/manifest"
)

// ManifestAgeMax is the default of Config.ManifestAgeMax.
const ManifestAgeMax = 5 * time.Second

// keptManifestAgeMax is for how long one manifest can tell retention that it has nothing to remove.
const keptManifestAgeMax = time.Hour

// refreshCompacted loads the newest manifest of a compacted log, unless that was done a moment ago.
//
// The cache can serve the objects of an old manifest long after they were deleted. In a compacted
// log, a consumer would get an old value from there. Its next read would need the bucket, and miss
// the tombstone that compaction has removed since. So compaction relies on this bound, and a read
// fails if the bucket cannot confirm the manifest.
func (p *Partition) refreshCompacted(ctx context.Context) error {
	m := p.Manifest()
	if m == nil || p.cfg.Now == nil || m.Compaction == (manifest.Compaction{}) && !p.cfg.Compacted {
		return nil
	}
	// Check before taking p.refresh, which another caller may hold during a request to the bucket.
	if p.polledWithin(p.cfg.ManifestAgeMax) {
		return nil
	}
	p.refresh.Lock()
	defer p.refresh.Unlock()
	if p.polledWithin(p.cfg.ManifestAgeMax) {
		return nil // another read has just loaded it
	}
	_, err := p.poll(ctx)
	return err
}

// polledWithin reports whether the manifest was the newest one at most ageMax ago. Without a clock,
// any age will do.
func (p *Partition) polledWithin(ageMax time.Duration) bool {
	if p.cfg.Now == nil {
		return true
	}
	now := p.cfg.Now()
	p.mu.Lock()
	defer p.mu.Unlock()
	age := now.Sub(p.polled)
	// A negative age means that the clock went back. The real age is then unknown.
	return age >= 0 && age <= ageMax
}
