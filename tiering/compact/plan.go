package compact

import (
	"context"
	"fmt"
	"math"
	"slices"
	"time"

	"tidewater/internal/cleaner"
	"tidewater/internal/record"
	"tidewater/tiering/manifest"
)

// plan returns the next pass, or nil if none is due.
func (c *Compactor) plan(ctx context.Context, m *manifest.Manifest, epoch record.LeaderEpoch) (*cleanerRun, error) {
	// A pass that runs out of room begins again later, so do not begin one that will soon.
	if c.cfg.Archive.RewriteRoom() < 0.5 {
		return nil, nil
	}
	log := c.cfg.Log()
	log.Rules.JoinedBytesMax = min(log.Rules.JoinedBytesMax, c.cfg.ObjectBytesMax)
	p := &cleanerRun{cfg: &c.cfg, epoch: epoch, number: m.Number, before: m.Compaction, after: m.Compaction, rules: log.Rules}
	p.cleaner.LogStart, p.cleaner.Keys = log.LogStart, cleaner.NewKeys(c.cfg.KeysBytesMax, c.cfg.Salt())
	// The waits come first. They cost one manifest, and a busy topic must not delay them.
	if err := p.beginWaits(ctx); err != nil || p.after != p.before {
		return p, err
	}
	if err := p.planExpiry(ctx); err != nil {
		return nil, err
	}
	if err := p.planKeys(ctx, m, log.End); err != nil {
		return nil, err
	}
	if p.at >= p.end && (c.joined.epoch != epoch || c.joined.cleanTo != m.Compaction.CleanTo) {
		if err := p.planJoin(ctx, m); err != nil {
			return nil, err
		}
		if !p.joins {
			c.joined.epoch, c.joined.cleanTo = epoch, m.Compaction.CleanTo
		}
	}
	if p.at >= p.end {
		return nil, nil
	}
	p.cleaner.Aborted(log.Aborted)
	p.proof = abortVerifier{from: p.gathered, aborted: log.Aborted, open: map[int64]record.Offset{}, hole: -1}
	return p, nil
}

// beginWaits starts the time of the tombstones and markers that are compacted, unless earlier ones
// still wait. It never runs in the pass that has compacted them: the time must not begin before the
// manifest of that pass is known to be in the bucket.
func (p *cleanerRun) beginWaits(ctx context.Context) error {
	s := &p.after
	tombstones, markers := s.Tombstones.End, s.Markers.End
	if !s.Tombstones.Waiting() && tombstones < s.CleanTo {
		if tombstones = s.CleanTo; !p.cfg.Fault.IgnoreDisks {
			tombstones = max(s.Tombstones.End, min(s.CleanTo, p.cfg.Trimmed(ctx)))
		}
	}
	if !s.Markers.Waiting() {
		markers = s.CleanTo
	}
	if tombstones == s.Tombstones.End && markers == s.Markers.End {
		return nil
	}
	now, err := p.cfg.Store.Now(ctx)
	if err != nil {
		return err
	}
	if tombstones > s.Tombstones.End {
		s.Tombstones.End, s.Tombstones.SinceMs = tombstones, now.UnixMilli()
	}
	if markers > s.Markers.End {
		s.Markers.End, s.Markers.SinceMs = markers, now.UnixMilli()
	}
	return nil
}

// planExpiry makes the pass remove the tombstones and markers whose time is over.
func (p *cleanerRun) planExpiry(ctx context.Context) error {
	retention, lag := p.rules.DeleteRetention, p.cfg.ReadersLag
	p.at = math.MaxInt64
	for _, kind := range []struct {
		*manifest.Expiry
		keep time.Duration
	}{{&p.after.Tombstones, retention}, {&p.after.Markers, max(retention, markersKeptMin)}} {
		over := func(now time.Time) bool {
			return now.UnixMilli()-kind.SinceMs-lag.Milliseconds() >= kind.keep.Milliseconds()
		}
		// The store's clock decides. It may cost a request, so this broker's clock is asked first.
		if !kind.Waiting() || !over(p.cfg.Now()) {
			continue
		}
		now, err := p.cfg.Store.Now(ctx)
		if err != nil {
			return err
		}
		if over(now) {
			p.at, p.end = min(p.at, kind.Done), max(p.end, kind.End)
			kind.Done = kind.End
		}
	}
	return nil
}

// planKeys makes the pass gather the keys below end that are new, if that is worth it.
func (p *cleanerRun) planKeys(ctx context.Context, m *manifest.Manifest, end record.Offset) error {
	plan, due, err := p.due(ctx, m, end)
	if err != nil || !due {
		return err
	}
	// This costs a request, so it comes second.
	decided, err := p.decided(ctx, m)
	if err != nil {
		return err
	}
	if decided < plan.To && !p.cfg.Fault.IgnoreMarkers {
		if plan, due, err = p.due(ctx, m, decided); err != nil || !due {
			return err
		}
	}
	p.gathered, p.gatherEnd = plan.From, plan.To
	p.end = plan.To
	if p.at = 0; p.cfg.Fault.SkipOld {
		p.at = plan.From
	}
	return nil
}

// due applies the topic's rules to the segments below end. A page counts as one segment, so that
// the plan need not read it.
func (p *cleanerRun) due(ctx context.Context, m *manifest.Manifest, end record.Offset) (cleaner.Plan, bool, error) {
	if end <= max(p.before.CleanTo, p.cleaner.LogStart) {
		return cleaner.Plan{}, false, nil
	}
	var list []manifest.Entry
	for _, g := range m.Pages {
		if g.Last < end {
			list = append(list, manifest.Entry{Base: g.Base, Last: g.Last, Length: g.Bytes, MaxTimestamp: g.MaxTimestamp})
		} else if g.Base < end {
			entries, err := manifest.ReadPage(ctx, p.cfg.Store, g)
			if err != nil {
				return cleaner.Plan{}, false, err
			}
			list = append(list, entries...)
		}
	}
	list = slices.DeleteFunc(append(list, m.Entries...), func(e manifest.Entry) bool { return e.Base >= end || e.Next() <= p.cleaner.LogStart })
	plan, due := cleaner.Make(p.segments(list), &p.rules, p.cfg.Now().UnixMilli())
	plan.To = min(plan.To, end)
	return plan, due && plan.From < plan.To, nil
}

// segments describes entries for a plan. An entry has only its greatest timestamp.
func (p *cleanerRun) segments(list []manifest.Entry) []cleaner.Segment {
	out := make([]cleaner.Segment, len(list))
	for i, e := range list {
		out[i] = cleaner.Segment{
			Base: e.Base, Next: e.Next(), Bytes: e.Length, MinTimestamp: e.MaxTimestamp, MaxTimestamp: e.MaxTimestamp,
			CleanTo: p.before.CleanTo, CleanMs: 1,
		}
	}
	return out
}

// decided returns the offset below which m has the marker of every transaction, 0 if that is
// unknown.
//
// The leader's last stable offset is not enough. If the bucket lacks the marker, a restore may
// abort the transaction, and then needs the values that the transaction has replaced.
//
// The answer comes from the newest producer state in an index. A restore begins with the same
// state, so it does not need the batches that compaction removes below it.
func (p *cleanerRun) decided(ctx context.Context, m *manifest.Manifest) (record.Offset, error) {
	for i := len(m.Entries) - 1; i >= max(0, len(m.Entries)-runSegmentsMax); i-- {
		e := &m.Entries[i]
		x, err := readIndex(ctx, p.cfg.Store, e)
		if err != nil {
			return 0, err
		}
		if len(x.ProducersAtEnd) == 0 {
			continue
		}
		at, err := p.cfg.DecidedBefore(x.ProducersAtEnd)
		if err != nil {
			return 0, fmt.Errorf("read producer state in %s: %w", e.Index, err)
		}
		return min(at, e.Next()), nil
	}
	return 0, nil
}

// planJoin makes the pass join the first segments that compaction has left small, if there are any.
func (p *cleanerRun) planJoin(ctx context.Context, m *manifest.Manifest) error {
	for at := p.cleaner.LogStart; at < p.before.CleanTo; {
		list, err := p.entriesFrom(ctx, m, at)
		if err != nil || len(list) == 0 {
			return err
		}
		if from, to := cleaner.Join(p.segments(list), &p.rules); to > 0 {
			p.joins, p.at, p.end = true, list[from].Base, list[to-1].Next()
			return nil
		}
		at = list[len(list)-1].Next()
	}
	return nil
}
