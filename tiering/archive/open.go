package archive

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"tidewater/internal/limit/parallel"
	"tidewater/internal/objstore"
)

// OpenNew reads the manifests of the partitions that this broker has begun to lead. Tail objects
// leave out a partition until then, so this must not wait for the uploads of segments: it may run
// at the same time as RunWith. It writes nothing. It reports only an outage of the bucket, and
// leaves other errors to the partition's next run.
func (s *Set) OpenNew(ctx context.Context, atOnce parallel.Func) error {
	var unopened []*Partition
	for _, h := range s.List() {
		h.Archive.ifUnopened(func(SourceState) { unopened = append(unopened, h.Archive) })
	}
	sortFairly(unopened)
	return atOnce.Run(ctx, len(unopened), func(ctx context.Context, i int) (err error) {
		p := unopened[i]
		p.ifUnopened(func(marks SourceState) {
			if !p.mayOpen() {
				return
			}
			if err = p.lead(ctx, marks); !errors.Is(err, objstore.ErrUnavailable) && ctx.Err() == nil {
				p.openFrom, err = marks.Epoch+1, nil
			}
		})
		return err
	})
}

func (p *Partition) mayOpen() bool { return p.cfg.MayOpen == nil || p.cfg.MayOpen() }

// postponed reports whether a run would have to open the manifests, and may not do that yet.
func (p *Partition) postponed() (refused bool) {
	if _, _, known := p.Manifest(); !known && p.cfg.MayOpen != nil {
		p.ifUnopened(func(SourceState) { refused = !p.mayOpen() })
	}
	return refused
}

// sortFairly lets the owners of the partitions take turns. Each begins with its low partition
// numbers, so that a wide topic does not delay narrow ones.
func sortFairly(list []*Partition) {
	slices.SortStableFunc(list, func(a, b *Partition) int { return cmp.Compare(a.Dir().ID.Partition, b.Dir().ID.Partition) })
	turn, turns := map[*Partition]int{}, map[string]int{}
	for _, p := range list {
		owner := ""
		if p.cfg.Owner != nil {
			owner = p.cfg.Owner()
		}
		turn[p] = turns[owner]
		turns[owner]++
	}
	slices.SortStableFunc(list, func(a, b *Partition) int { return cmp.Compare(turn[a], turn[b]) })
}

// ifUnopened calls do in place of a run, if no run is under way and the present term has no writer.
func (p *Partition) ifUnopened(do func(SourceState)) {
	if !p.running.TryLock() {
		return
	}
	defer p.running.Unlock()
	// Opening a forgotten log writes a manifest, which must not happen next to Discard.
	if m := p.cfg.Source.Marks(); m.Leading && !m.Forgotten && m.Epoch >= p.openFrom && (p.w == nil || p.epoch != m.Epoch) {
		do(m)
	}
}
