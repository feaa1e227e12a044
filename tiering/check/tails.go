package check

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/tiering/manifest"
)

// span is the offsets [base, next).
type span struct{ base, next record.Offset }

// tailLog is what the sound tail objects hold of one partition.
type tailLog struct {
	spans    []span
	logStart record.Offset
	// acked is the highest high watermark that a leader has reported.
	acked record.Offset
}

func (t *tailLog) add(x *manifest.Extent, sound bool) {
	t.logStart, t.acked = max(t.logStart, x.LogStart), max(t.acked, x.HighWatermark)
	if x.Length == 0 || !sound {
		return
	}
	// Extents of one leader follow each other, so there is about one span per change of leader.
	if n := len(t.spans) - 1; n >= 0 && t.spans[n].base <= x.Base && x.Base <= t.spans[n].next {
		t.spans[n].next = max(t.spans[n].next, x.Next)
		return
	}
	t.spans = append(t.spans, span{x.Base, x.Next})
}

// extend returns how far a log reaches without a gap if its manifest ends at end.
func (t *tailLog) extend(end record.Offset) record.Offset {
	end = max(end, t.logStart)
	slices.SortFunc(t.spans, func(a, b span) int { return cmp.Compare(a.base, b.base) })
	for _, s := range t.spans {
		if s.base <= end {
			end = max(end, s.next)
		}
	}
	return end
}

// checkTails reads every tail object, as a restore does.
func (c *checker) checkTails(ctx context.Context) error {
	series, err := manifest.ListSeries(ctx, c.Store, c.layout)
	if err != nil {
		return err
	}
	for _, s := range series {
		numbers, err := manifest.Numbers(ctx, c.Store, c.layout.TailPrefix(s), 0)
		if err != nil {
			return err
		}
		next := uint64(1)
		if c.SkipRetiredTails {
			// With a damaged tail manifest, all objects are read.
			if next, err = manifest.FirstLiveTail(ctx, c.Store, c.layout, s); err != nil && !errors.Is(err, manifest.ErrCorrupt) {
				return err
			}
			next = max(next, 1)
		}
		for _, n := range numbers {
			if n < next {
				continue
			}
			if n > next {
				if err := c.checkHole(ctx, s, next, n); err != nil {
					return err
				}
			}
			if err := c.checkTail(ctx, c.layout.Tail(s, n)); err != nil {
				return err
			}
			next = n + 1
		}
	}
	return nil
}

// checkTail verifies one tail object and notes which offsets it holds.
func (c *checker) checkTail(ctx context.Context, key string) error {
	body, err := c.Store.Get(ctx, key, 0, -1)
	if errors.Is(err, objstore.ErrNotFound) {
		return nil // deleted since the list: a manifest covers it
	}
	if err != nil {
		return err
	}
	c.summary.Objects++
	tail, damage := manifest.DecodeTail(body)
	if errors.Is(damage, manifest.ErrVersion) {
		return fmt.Errorf("read %s: %w", key, damage)
	}
	for i := 0; tail != nil && i < len(tail.Extents); i++ {
		x := &tail.Extents[i]
		_, err := tail.Batches(x)
		if c.tails[x.Partition] == nil {
			c.tails[x.Partition] = &tailLog{}
		}
		c.tails[x.Partition].add(x, err == nil)
		damage = cmp.Or(damage, err)
	}
	if damage == nil {
		return nil
	}
	return c.report(ctx, Finding{Problem: Damaged, Key: key, Detail: damage.Error()})
}

// checkHole reports the tail objects [from, to) that a list lacked, unless they are retired. The
// list had object to.
func (c *checker) checkHole(ctx context.Context, s manifest.Series, from, to uint64) error {
	// An object is retired before it is deleted, so the tail manifest is read after the list.
	first, err := manifest.FirstLiveTail(ctx, c.Store, c.layout, s)
	if errors.Is(err, manifest.ErrCorrupt) {
		return c.report(ctx, Finding{Problem: Damaged, Key: c.layout.TailManifestPrefix(s), Detail: err.Error()})
	}
	if from = max(from, first); err != nil || from >= to {
		return err
	}
	// The list may be old. Objects are deleted in ascending order, and tail manifests only after all of
	// them. So from is lost if it is absent while to still exists.
	if there, err := c.exists(ctx, c.layout.Tail(s, from)); err != nil || there {
		return err
	}
	if there, err := c.exists(ctx, c.layout.Tail(s, to)); err != nil || !there {
		return err
	}
	return c.report(ctx, Finding{Problem: Missing, Key: c.layout.Tail(s, from),
		Detail: fmt.Sprintf("tail objects %d to %d of series %s are not retired, but the bucket lacks them", from, to-1, s)})
}
