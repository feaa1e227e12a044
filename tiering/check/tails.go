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
		if err := c.checkSeries(ctx, s); err != nil {
			return err
		}
	}
	return nil
}

// tailsAtOnce bounds the tail objects in memory.
const tailsAtOnce = 8

// checkSeries checks the objects of a series up to its end. Those beyond it do not count for a
// restore, so they must not hide a loss here.
func (c *checker) checkSeries(ctx context.Context, s manifest.Series) (err error) {
	from := uint64(1)
	if c.SkipRetiredTails {
		// With a damaged tail manifest, all objects are read.
		if from, err = manifest.FirstLiveTail(ctx, c.Store, c.layout, s); err != nil && !errors.Is(err, manifest.ErrCorrupt) {
			return err
		}
	}
	list, err := manifest.ListTails(ctx, c.Store, c.layout, s, max(from, 1))
	if err != nil {
		return err
	}
	if err := c.reportLost(ctx, s, &list); err != nil {
		return err
	}
	key := func(i int) string { return c.layout.Tail(s, list.Objects[i].Number) }
	return inGroups(ctx, c.AtOnce, len(list.Objects), tailsAtOnce,
		func(ctx context.Context, i int) ([]byte, error) { return c.Store.Get(ctx, key(i), 0, -1) },
		func(i int, body []byte, err error) error {
			if errors.Is(err, objstore.ErrNotFound) {
				return nil // deleted since the list: a manifest covers it
			}
			if err != nil {
				return err
			}
			return c.checkTail(ctx, key(i), body)
		})
}

// checkTail verifies one tail object and notes which offsets it holds.
func (c *checker) checkTail(ctx context.Context, key string, body []byte) error {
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

// reportLost reports the tail objects that the bucket has lost of a series.
func (c *checker) reportLost(ctx context.Context, s manifest.Series, list *manifest.TailList) error {
	if list.ManifestDamage != nil {
		return c.report(ctx, Finding{Problem: Damaged, Key: c.layout.TailManifestPrefix(s), Detail: list.ManifestDamage.Error()})
	}
	all := slices.Concat(list.Objects, list.Beyond)
	for _, lost := range list.Lost {
		// The whole series may have been deleted meanwhile. Objects are deleted in ascending order, and
		// tail manifests only after all of them. So the objects are lost if the next one still exists.
		next := all[slices.IndexFunc(all, func(o manifest.TailObject) bool { return o.Number >= lost.End })]
		there, err := c.exists(ctx, c.layout.Tail(s, next.Number))
		if err == nil && there {
			err = c.report(ctx, Finding{Problem: Missing, Key: c.layout.Tail(s, lost.First),
				Detail: fmt.Sprintf("tail objects %d to %d of series %s are not retired, but the bucket lacks them", lost.First, lost.End-1, s)})
		}
		if err != nil {
			return err
		}
	}
	return nil
}
