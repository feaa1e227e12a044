package archive

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"tidewater/internal/limit/parallel"
	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/tiering/manifest"
)

// shrinks reports whether shrink has anything to do.
func (p *Partition) shrinks(m *manifest.Manifest, logStart record.Offset) bool {
	_, old := m.OldPage()
	return old || logStart > m.LogStart || len(m.Entries) > p.cfg.EntriesMax
}

// shrink applies the log start to next and spills old entries to a page.
func (p *Partition) shrink(ctx context.Context, next *manifest.Manifest, logStart record.Offset, now int64) (changed bool, err error) {
	defer p.keepExpired(next, len(next.Retired))
	changed = next.Trim(logStart, now)
	for {
		page, ok := next.OldPage()
		if !ok {
			break
		}
		entries, err := manifest.ReadPage(ctx, p.cfg.Store, page)
		if err != nil {
			return false, err
		}
		next.RetirePage(entries, now)
		changed = true
	}
	if next.Trim(logStart, now) { // entries, now that no page stands before them
		changed = true
	}
	if len(next.Entries) > p.cfg.EntriesMax {
		if err := p.spill(ctx, next); err != nil {
			return false, err
		}
		changed = true
	}
	return changed, nil
}

// spill stores the older half of the entries as a page.
func (p *Partition) spill(ctx context.Context, next *manifest.Manifest) error {
	n := len(next.Entries) / 2
	key, err := p.putPage(ctx, next.Entries[:n])
	if err == nil {
		next.Spill(n, key)
	}
	return err
}

// putPage stores entries as a page, and returns its key.
func (p *Partition) putPage(ctx context.Context, entries []manifest.Entry) (string, error) {
	first, last := entries[0], entries[len(entries)-1]
	key := p.cfg.Dir.Page(manifest.Range{Base: first.Base, Last: last.Last, Epoch: last.LastEpoch, Writer: p.w.NextName()})
	body := manifest.AppendPage(nil, p.cfg.Dir.Layout.Header(), p.cfg.Dir.ID, p.cfg.Dir.Topic, entries)
	return key, manifest.PutNew(ctx, p.cfg.Store, key, body)
}

// collect deletes retired objects whose time has come, and old manifests. The
// fence is checked right before: the list is then the newest there is, and
// what it retires no manifest of any incarnation will name again. After that a
// majority confirms that this broker leads the partition.
func (p *Partition) collect(ctx context.Context) error {
	m := p.w.Current()
	if len(m.Retired) > len(p.deleted) && p.due(m) {
		if err := p.deleteRipe(ctx, m); err != nil {
			return p.fenced(err)
		}
	}
	if err := p.w.Collect(ctx); err != nil {
		return p.fenced(err)
	}
	return nil
}

const (
	// ripeEvery is the pause between two looks for objects to delete, unless the grace period is
	// shorter.
	ripeEvery = 30 * time.Second
	// clockAgeMax is for how long this machine's clock may stand in for that of the store.
	clockAgeMax = time.Hour
)

// ripening is what a partition remembers of its looks for objects to delete.
type ripening struct {
	looked time.Time
	// clock is what the store's clock showed at the local time asked.
	clock, asked time.Time
}

// due reports whether an object has probably passed its grace period. Objects wait for a day by
// default, and asking the store for its time costs a request for each partition. The estimate only
// saves that request: deleteRipe goes by the store's clock.
func (p *Partition) due(m *manifest.Manifest) bool {
	if p.cfg.Now == nil {
		return true
	}
	now, r := p.cfg.Now(), &p.ripening
	if now.Sub(r.looked).Abs() < min(ripeEvery, p.cfg.Grace) {
		return false
	}
	r.looked = now
	age := now.Sub(r.asked)
	return age < 0 || age > clockAgeMax || len(p.ripe(m, r.clock.Add(age))) > 0
}

// ripe returns the next objects to delete, at a time of the store's clock.
func (p *Partition) ripe(m *manifest.Manifest, clock time.Time) []string {
	ripe := m.Ripe(clock.UnixMilli(), p.cfg.periods().Grace.Milliseconds(), len(p.deleted)+ripeKeysMax)
	deleted := slices.Sorted(slices.Values(p.deleted)) // there can be 100,000
	return slices.DeleteFunc(ripe, func(k string) bool {
		_, found := slices.BinarySearch(deleted, k)
		return found
	})
}

func (p *Partition) deleteRipe(ctx context.Context, m *manifest.Manifest) error {
	clock, err := p.cfg.Store.Now(ctx)
	if err != nil {
		return err
	}
	if p.cfg.Now != nil {
		p.ripening.clock, p.ripening.asked = clock, p.cfg.Now()
	}
	ripe := p.ripe(m, clock)
	if len(ripe) == 0 {
		return nil
	}
	if err := manifest.CheckRoot(ctx, p.cfg.Store, p.cfg.Dir.Layout); err != nil {
		return err
	}
	if err := p.w.Check(ctx); err != nil {
		return err
	}
	if err := p.cfg.Source.Confirm(ctx); err != nil {
		return err
	}
	// Objects that the bucket keeps leave the manifest, too. They become orphans.
	if err := deleteUnordered(ctx, p.cfg.Store, p.cfg.Deletes, ripe); err != nil && !errors.Is(err, objstore.ErrDeleteRefused) {
		return fmt.Errorf("delete retired objects of %s: %w", p.cfg.Dir.ID, err)
	}
	p.deleted = append(p.deleted, ripe...)
	if len(ripe) == ripeKeysMax {
		p.ripening.looked = time.Time{} // the next run goes on
	}
	return nil
}

// deleteUnordered deletes objects whose order does not matter.
func deleteUnordered(ctx context.Context, store objstore.Store, atOnce parallel.Func, keys []string) error {
	if atOnce == nil || len(keys) == 0 {
		return store.Delete(ctx, keys...)
	}
	// The first one goes alone, so that an immutable bucket has to refuse only one request.
	if err := store.Delete(ctx, keys[0]); err != nil {
		return err
	}
	return atOnce(ctx, len(keys)-1, func(ctx context.Context, i int) error { return store.Delete(ctx, keys[i+1]) })
}
