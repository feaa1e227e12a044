package compact

import (
	"bytes"
	"context"
	"errors"
	"fmt"

	"tidewater/internal/cleaner"
	"tidewater/internal/record"
	"tidewater/tiering/archive"
	"tidewater/tiering/manifest"
)

// cleanerRun is one walk over a part of the log. It remembers offsets and not entries, because
// uploads, merges and retention change the manifest between its steps.
type cleanerRun struct {
	cfg     *Config
	epoch   record.LeaderEpoch
	number  uint64 // of the newest manifest that a step has seen
	rules   cleaner.Rules
	cleaner cleaner.Cleaner
	proof   abortVerifier
	// before is the manifest's state during the pass, and after the one that the pass ends with.
	before, after manifest.Compaction

	// The keys of [gathered, gatherEnd) are still to be gathered. Then [at, end) is rewritten.
	gathered, gatherEnd record.Offset
	at, end             record.Offset
	joins               bool // segments are rewritten even if nothing in them goes

	submitted *submission // its outcome is not known yet
	dropped   int         // submissions in a row that the archive has not committed

	page struct { // the last one that was read
		key     string
		entries []manifest.Entry
	}
}

// submission is a change that the archive is to commit.
type submission struct {
	*archive.Rewrite
	old     []manifest.Entry // none if it is the last one of the pass
	written int64
}

// step does the next part of the pass on the newest manifest. more is false at its end.
func (p *cleanerRun) step(ctx context.Context, m *manifest.Manifest, epoch record.LeaderEpoch) (more bool, err error) {
	if last, err := p.outcome(); last || err != nil {
		return false, err
	}
	// What the pass has learned holds only for one line of manifests. The archive may have begun
	// again, or lost its newest manifests.
	if epoch != p.epoch || m.Number < p.number || m.Compaction != p.before || p.cfg.Archive.RewriteRoom() <= 0 {
		return false, nil
	}
	p.number = m.Number
	if p.gathered < p.gatherEnd {
		return true, p.gather(ctx, m)
	}
	if len(p.proof.open) > 0 && !p.cfg.Fault.IgnoreMarkers {
		return true, p.findMarkers(ctx, m)
	}
	if len(p.proof.found) > 0 {
		p.gatherAgain()
		return true, nil
	}
	if p.at < p.end {
		return true, p.rewriteNext(ctx, m)
	}
	if p.after == p.before {
		return false, nil
	}
	r, err := p.cfg.Archive.BeginRewrite(ctx, m, epoch, nil, 0)
	if err != nil {
		return false, err
	}
	r.Compaction, p.submitted = p.after, &submission{Rewrite: r}
	r.Submit()
	return true, nil
}

// outcome applies the result of the last submission, and reports whether that has ended the pass.
// The pass moves on only after a commit. Otherwise it examines the same offsets again.
func (p *cleanerRun) outcome() (last bool, err error) {
	s, counters := p.submitted, p.cfg.Counters
	if p.submitted = nil; s == nil {
		return false, nil
	}
	if !s.Committed() {
		if p.dropped++; p.dropped == droppedMax {
			return false, fmt.Errorf("the archive has dropped %d changes in a row", p.dropped)
		}
		return false, nil
	}
	p.dropped = 0
	if len(s.old) == 0 {
		if p.after.CleanTo > p.before.CleanTo {
			counters.Passes.Add(1)
		}
		return true, nil
	}
	saved := -s.written
	for _, e := range s.old {
		saved += e.Length
	}
	counters.Segments.Add(int64(len(s.old)))
	counters.Removed.Add(max(saved, 0))
	p.at = s.old[len(s.old)-1].Next()
	return false, nil
}

// errStop ends a scan early.
var errStop = errors.New("scan ends here")

// gather learns the keys of the next segment. When the memory for keys is full, the pass covers
// only the log up to there.
func (p *cleanerRun) gather(ctx context.Context, m *manifest.Manifest) error {
	list, err := p.entriesFrom(ctx, m, p.gathered)
	if err != nil {
		return err
	}
	if len(list) == 0 || list[0].Base >= p.gatherEnd {
		p.gathered = p.gatherEnd // retention has deleted the rest
	} else if _, err = p.scan(ctx, &list[0], func(b record.Batch) error {
		if b.NextOffset() <= p.gathered {
			return nil
		}
		if err := p.proof.take(b, !p.cleaner.IsAborted(b)); err != nil {
			return err
		}
		next, err := p.cleaner.Gather(b, p.gathered)
		if err != nil {
			return err
		}
		if p.gathered = next; p.gathered < b.NextOffset() || p.gathered >= p.gatherEnd {
			p.gatherEnd = p.gathered
			return errStop
		}
		return nil
	}); err != nil && !errors.Is(err, errStop) {
		return err
	}
	if p.gathered >= p.gatherEnd {
		p.end, p.after.CleanTo = p.gatherEnd, p.gatherEnd
	}
	return nil
}

// rewriteNext passes over the next segment if nothing in it goes. Otherwise it replaces the
// segment, together with the following ones that change too and fit into the same object.
func (p *cleanerRun) rewriteNext(ctx context.Context, m *manifest.Manifest) error {
	list, err := p.entriesFrom(ctx, m, p.at)
	if err != nil {
		return err
	}
	if len(list) == 0 || list[0].Base >= p.end {
		p.at = p.end
		return nil
	}
	list = list[:min(len(list), runSegmentsMax)]
	n := 0
	for fit := max(p.rules.Fit(p.segments(list)), 1); n < fit && list[n].Base < p.end; n++ {
		if p.joins {
			continue
		}
		if changes, err := p.changes(ctx, &list[n]); err != nil {
			return err
		} else if !changes {
			break
		}
	}
	if n == 0 {
		p.at = list[0].Next()
		return nil
	}
	return p.rewrite(ctx, m, list[:n])
}

// prepare sets the cleaner's rules for a batch. It returns false if the batch is above the pass.
func (p *cleanerRun) prepare(b record.Batch) bool {
	p.cleaner.DropTombstones = b.NextOffset() <= p.after.Tombstones.Done
	p.cleaner.KeepMarkers = b.NextOffset() > p.after.Markers.Done
	return b.BaseOffset() < p.end
}

// changes reports whether the segment has something to remove. Most old segments do not.
func (p *cleanerRun) changes(ctx context.Context, e *manifest.Entry) (bool, error) {
	_, err := p.scan(ctx, e, func(b record.Batch) error {
		if !p.prepare(b) {
			return nil
		}
		goes, err := p.cleaner.Changes(b)
		// The header of a batch without records goes with the markers (see rewrite).
		if err == nil && (goes || b.RecordCount() == 0 && !b.Hole() && !p.cleaner.KeepMarkers) {
			return errStop
		}
		return err
	})
	if errors.Is(err, errStop) {
		return true, nil
	}
	return false, err
}

// producersMax bounds the producers that rewrite remembers. Forgetting them only keeps more
// headers.
const producersMax = 10_000

// rewrite stores what is left of neighboring segments, and submits it to the archive.
func (p *cleanerRun) rewrite(ctx context.Context, m *manifest.Manifest, old []manifest.Entry) error {
	r, err := p.cfg.Archive.BeginRewrite(ctx, m, p.epoch, old, p.cfg.unique())
	if err != nil {
		return err
	}
	r.LogStart = p.cleaner.LogStart
	out := output{cfg: p.cfg, to: r}
	// A restore compares the epoch of a marker with that of the producer's batches before it. So
	// the header of the first batch of each epoch stays for as long as markers do.
	epochs, first := map[int64]int16{}, false
	p.cleaner.Needed = func(record.Batch) bool { return first && p.cleaner.KeepMarkers }
	x, err := readIndex(ctx, p.cfg.Store, &old[0])
	if err != nil {
		return err
	}
	out.atBase = bytes.Clone(x.ProducersAtBase) // a view would keep both snapshots of the index
	for i := range old {
		x, err = p.scan(ctx, &old[i], func(b record.Batch) (err error) {
			epoch, known := epochs[b.ProducerID()]
			if first = !known || epoch != b.ProducerEpoch(); len(epochs) >= producersMax {
				clear(epochs)
			}
			epochs[b.ProducerID()] = b.ProducerEpoch()
			left := b
			if p.prepare(b) {
				if left, err = p.cleaner.Clean(b); err != nil {
					return err
				}
			}
			return out.add(ctx, b, left, m.Epochs)
		})
		if err != nil {
			return err
		}
	}
	if err := out.store(ctx, x.ProducersAtEnd, m.Epochs); err != nil {
		return err
	}
	p.submitted = &submission{Rewrite: r, old: old, written: out.written}
	r.Submit()
	return nil
}
