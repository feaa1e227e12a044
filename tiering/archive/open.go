package archive

import (
	"context"
	"errors"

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
	return atOnce.Run(ctx, len(unopened), func(ctx context.Context, i int) (err error) {
		p := unopened[i]
		p.ifUnopened(func(marks SourceState) {
			if err = p.lead(ctx, marks); !errors.Is(err, objstore.ErrUnavailable) && ctx.Err() == nil {
				p.openFrom, err = marks.Epoch+1, nil
			}
		})
		return err
	})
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
