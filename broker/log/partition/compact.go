package partition

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"tidewater/broker/log/segment"
	"tidewater/internal/cleaner"
	"tidewater/internal/logio"
	"tidewater/internal/record"
	"tidewater/internal/topicconfig"
)

// Compaction of a topic with cleanup.policy=compact.
//
// Each replica compacts its own segments. A pass has two steps: gather learns the newest offset of
// each key in the part of the log that is new, then segment rewrites the segments without the
// records that have a newer one with the same key:
//
//	compacted before         new                      must not change yet
//	[segment] [segment]      [segment] [segment]      [segment] [active segment]
//	                         ◄─ keys gathered ─►
//	◄──────────── rewritten ───────────────────►
//
// Segments are rewritten from the oldest to the newest. So the old value of a key is gone before
// the tombstone that deleted it may go. Otherwise a crash in between could bring the old value
// back. Offsets, leader epochs and the ends of segments do not change; Join merges segments that
// have become small.

// Compaction has the limits and counters for the compaction of all partitions of a broker.
type Compaction struct {
	// KeysBytesMax limits the memory for the keys of one pass. If the keys do not fit, the next pass
	// continues.
	KeysBytesMax int64
	// Salt returns random bytes, so that nobody can choose keys that collide.
	Salt func() [16]byte
	// Pace blocks for as long as it may take to read or write so many bytes. For 0 bytes it waits a
	// moment, since another step uses the segments.
	Pace func(ctx context.Context, bytes int64) error
	// Settled returns the offset below which every replica of a partition is Settled, 0 if unknown.
	// Tombstones are removed below it only.
	Settled func(ctx context.Context, p *Partition) record.Offset

	// Counters: passes and rewritten segments; Joined segments became part of another one; Read and
	// Written count bytes of batches, Removed the bytes that compaction saved.
	Passes, Segments, Joined, Read, Written, Removed atomic.Int64
}

// compaction is one pass over one partition.
type compaction struct {
	*Compaction
	p       *Partition
	rules   cleaner.Rules
	cleaner cleaner.Cleaner
	settled record.Offset // tombstones below it may go
}

// Compact makes one pass of compaction, if one is due. Pace determines how long it takes. It has
// one caller.
func (p *Partition) Compact(ctx context.Context, c *Compaction) error {
	if !p.beginAnew() {
		return nil
	}
	defer p.endAnew()
	r := compaction{Compaction: c, p: p}
	infos := r.begin()
	if len(infos) == 0 {
		return nil
	}
	// Asking the other replicas costs a request to each. It is worth it only if there are tombstones,
	// and if this replica would allow their removal.
	if p.Settled() > 0 && slices.ContainsFunc(infos, func(in segment.Info) bool { return in.Cleaned.Tombstones > 0 }) {
		r.settled = c.Settled(ctx, p)
	}
	plan, due := cleaner.Make(r.parts(infos), &r.rules, p.nowMs())
	if !due {
		return nil
	}
	if err := r.run(ctx, infos, plan); err != nil {
		return r.failed(err)
	}
	c.Passes.Add(1)
	return nil
}

// failed returns the error to report for a pass that ended early, nil if there is nothing to
// report.
func (r *compaction) failed(err error) error {
	if r.p.isClosed() || errors.Is(err, segment.ErrCorrupt) && len(r.p.segments.Damaged()) > 0 {
		return nil // Repair reports the damage and fixes it
	}
	return fmt.Errorf("compact %s: %w", r.p.Name(), err)
}

// beginAnew reserves the right to rewrite segments; it returns false if another step has it.
func (p *Partition) beginAnew() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed || p.anew {
		return false
	}
	p.anew = true
	return true
}

func (p *Partition) endAnew() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.anew = false
}

func (p *Partition) isClosed() bool {
	p.lockForClient()
	defer p.mu.Unlock()
	return p.closed
}

// begin returns the segments that may be compacted now, and sets the rules of the pass.
func (r *compaction) begin() []segment.Info {
	p := r.p
	p.mu.Lock()
	s, logStart, released := p.settings, p.marks.logStart, p.released
	// The last stable offset. It may be below the log start.
	end := p.live.producers.txns.firstUndecided(p.highWatermark)
	// Tiered topics are compacted in the bucket, not here, and a topic that still has an archived
	// part waits (ForgetArchive). If p.repaired is set, Repair has rewritten a segment and must put
	// it in place first.
	idle := !s.CleanupCompact || s.Tiered || p.marks.archived > 0 || p.stopped != nil || p.repaired != nil
	if !idle {
		r.cleaner.Aborted(p.live.producers.txns.aborted)
	}
	p.mu.Unlock()
	if idle || len(p.segments.Damaged()) > 0 {
		return nil
	}
	if p.cfg.Pin != nil {
		if at, ok := p.cfg.Pin(); ok {
			end = min(end, at)
		}
	}
	r.rules = compactionRules(&s)
	r.cleaner.LogStart, r.cleaner.Needed, r.cleaner.Fault = logStart, p.mayComeAgain, p.cfg.Fault.Compact
	infos := p.segmentInfos()
	// Only sealed segments are rewritten, and only those below the group's mark, below the last stable
	// offset, and below what the table has not read yet (Pin).
	for i, in := range infos {
		if !in.Sealed || in.Last > released || in.Next > end {
			return infos[:i]
		}
	}
	return infos
}

// compactionRules returns the rules that follow from a topic's settings.
func compactionRules(s *topicconfig.Settings) cleaner.Rules {
	rules := cleaner.Rules{
		DirtyRatio: s.MinCleanableDirtyRatio, MinLag: s.MinCompactionLag, MaxLag: s.MaxCompactionLag, DeleteRetention: s.DeleteRetention,
		JoinedBytesMax: min(s.SegmentBytes, segment.SegmentBytesDefault),
	}
	if s.CleanupDelete && s.Retention >= 0 {
		rules.JoinedSpan = max(s.Retention/joinedSpans, time.Millisecond)
	}
	return rules
}

// Settled returns the offset below which this replica has had only one value of each key for
// delete.retention.ms. If that is true of all replicas, tombstones below it are not needed any
// more. No consumer that is still reading has seen the deleted value, and no replica can copy a
// segment that has it.
func (p *Partition) Settled() record.Offset {
	p.mu.Lock()
	retention, now := p.settings.DeleteRetention.Milliseconds(), p.nowMs()
	// The bucket may have values that this disk has not.
	if !p.settings.CleanupCompact || p.settings.Tiered || p.marks.archived > 0 || p.stopped != nil || p.closed || p.prepared != nil {
		p.mu.Unlock()
		return 0
	}
	p.mu.Unlock()
	at := record.Offset(0)
	for _, in := range p.segmentInfos() {
		if c := in.Cleaned; c.AtMs == 0 || c.To < in.Next || now-c.AtMs < retention {
			// Not compacted at all, not to its end, or not for long enough.
			break
		}
		at = in.Next
	}
	return at
}

// mayComeAgain reports whether the batch is one of its producer's last, which the producer may send
// again. Its header must stay, or a replica that rebuilds its producer state would not recognize
// the duplicate.
func (p *Partition) mayComeAgain(b record.Batch) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	who := p.stable.producers.byID[b.ProducerID()]
	if who == nil {
		return false
	}
	for i := range who.recent {
		if who.recent[i].base == b.BaseOffset() {
			return true
		}
	}
	return false
}

func (r *compaction) parts(infos []segment.Info) []cleaner.Segment {
	parts := make([]cleaner.Segment, len(infos))
	for i := range infos {
		parts[i] = r.part(&infos[i])
	}
	return parts
}

func (r *compaction) part(in *segment.Info) cleaner.Segment {
	return cleaner.Segment{
		Base: in.Base, Next: in.Next, Bytes: in.PayloadBytes, MinTimestamp: in.MinTimestamp, MaxTimestamp: in.MaxTimestamp,
		CleanTo: in.Cleaned.To, CleanMs: in.Cleaned.AtMs, Tombstones: in.Cleaned.Tombstones, TombstonesMayGo: in.Next <= r.settled,
	}
}

// run gathers the keys of the plan and rewrites the segments that have older records with these
// keys.
func (r *compaction) run(ctx context.Context, infos []segment.Info, plan cleaner.Plan) error {
	r.cleaner.Keys = cleaner.NewKeys(r.KeysBytesMax, r.Salt())
	end, err := r.gather(ctx, infos, plan)
	if err == nil && plan.From < plan.To {
		err = r.doubt(ctx, infos, end)
	}
	if err != nil {
		return err
	}
	// A pass takes long. The topic's settings may change in the meantime, so check them for each
	// segment.
	for _, in := range infos {
		if in.Base >= end || !r.p.compacts() {
			break
		}
		if err := r.segment(ctx, in, end); err != nil {
			return err
		}
		if len(r.p.segments.Damaged()) > 0 {
			break // Repair comes first
		}
	}
	return nil
}

// doubt marks the segments above end as not compacted, so that the next pass gathers their keys.
// Most are not marked as compacted anyway. But a segment below end may have been repaired with
// another replica's copy, which can bring old values back. The keys in the segments above end that
// replace these values were gathered before the repair, and would not be gathered again.
func (r *compaction) doubt(ctx context.Context, infos []segment.Info, end record.Offset) error {
	for _, in := range r.p.segmentInfos() {
		if in.Cleaned.To <= end {
			continue
		}
		if err := r.use(ctx, func() error { return r.p.segments.SetCleaned(in, segment.CompactionProgress{}) }); err != nil {
			return err
		}
		for i := range infos {
			if infos[i].First == in.First {
				infos[i].Cleaned = segment.CompactionProgress{}
			}
		}
	}
	return nil
}

// compacts reports whether the topic is still to be compacted.
func (p *Partition) compacts() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.settings.CleanupCompact && !p.settings.Tiered && p.marks.archived == 0 && p.stopped == nil
}

// errFull ends the walk in gather when the memory for keys is full.
var errFull = errors.New("no more keys fit")

// gather learns the keys from plan.From on. It returns the offset up to which it knows them all:
// plan.To, or less if they need too much memory.
func (r *compaction) gather(ctx context.Context, infos []segment.Info, plan cleaner.Plan) (record.Offset, error) {
	at := plan.From
	for _, in := range infos {
		if in.Next <= at || in.Base >= plan.To {
			continue
		}
		err := r.pieces(ctx, in, func(one *segment.CompactedRange) error {
			for _, raw := range one.Batches {
				b := record.Batch(raw)
				if b.NextOffset() <= at {
					continue
				}
				if err := r.ended(ctx); err != nil {
					return err
				}
				next, err := r.cleaner.Gather(b, at)
				if err != nil {
					return err
				}
				if at = next; next < b.NextOffset() {
					return errFull
				}
			}
			return nil
		})
		if errors.Is(err, errFull) {
			return at, nil
		}
		if err != nil {
			return at, err
		}
	}
	return at, nil
}

// pieces reads a segment at the speed that Pace allows. Retention does not remove the segment in
// the meantime.
func (r *compaction) pieces(ctx context.Context, in segment.Info, fn func(*segment.CompactedRange) error) error {
	held := r.p.hold()
	defer r.p.letGo(held)
	if in.Next <= held.next {
		return nil // retention has removed the segment before hold
	}
	return r.p.segments.Pieces(in, func(one *segment.CompactedRange) error {
		n := int64(0)
		for _, b := range one.Batches {
			n += int64(len(b))
		}
		r.Read.Add(n)
		if err := r.pause(ctx, n+1); err != nil {
			return err
		}
		return fn(one)
	})
}

// segment removes the records of one segment that are not needed any more. The keys are known up to
// end.
func (r *compaction) segment(ctx context.Context, in segment.Info, end record.Offset) error {
	// Keep retention away until the new file has replaced the old one. If retention removed the segment
	// now, a crash would leave the new file alone, and a start would take it for a part of the log.
	held := r.p.hold()
	defer r.p.letGo(held)
	part := r.part(&in)
	r.cleaner.DropTombstones = part.Expired(&r.rules, r.p.nowMs()) || r.cleaner.Fault.DropTombstones
	if r.cleaner.Keys.Len() == 0 && !r.cleaner.DropTombstones && in.Cleaned.To >= in.Next {
		// No newer keys, no tombstones to remove, and an earlier pass has compacted all of the segment.
		return nil
	}
	// Read first, write only if something goes: most old segments do not change in a pass.
	changes, err := r.changes(ctx, in)
	if err != nil {
		return err
	}
	if !changes {
		if cleaned := r.cleaned(&in, end); cleaned != in.Cleaned {
			return r.use(ctx, func() error { return r.p.segments.SetCleaned(in, cleaned) })
		}
		return nil
	}
	// changes has counted some of the tombstones, Clean counts all that stay.
	r.cleaner.Tombstones = 0
	clean := func(b record.Batch) (record.Batch, error) {
		if err := r.ended(ctx); err != nil {
			return nil, err
		}
		return r.cleaner.Clean(b)
	}
	used, err := r.rewrite(ctx, []segment.Info{in}, clean, func() segment.CompactionProgress { return r.cleaned(&in, end) })
	if err != nil || !used {
		return err
	}
	// Batches of this segment may be cached in memory. Consumers must not read removed records from
	// there.
	r.p.cfg.Budget.trimmed(r.p, in.Next)
	r.p.forget(in.Next)
	r.Segments.Add(1)
	return nil
}

// cleaned returns how far compaction has come with a segment, after it was read to its end. AtMs is
// when all of the segment was compacted for the first time: the time for its tombstones runs from
// then on.
func (r *compaction) cleaned(in *segment.Info, end record.Offset) segment.CompactionProgress {
	c := segment.CompactionProgress{To: max(in.Cleaned.To, min(in.Next, end)), AtMs: in.Cleaned.AtMs, Tombstones: r.cleaner.Tombstones}
	if c.AtMs == 0 && c.To == in.Next {
		c.AtMs = r.p.nowMs()
	}
	return c
}

// changes reports whether the segment has something to remove. If not, the cleaner has counted its
// tombstones.
func (r *compaction) changes(ctx context.Context, in segment.Info) (bool, error) {
	r.cleaner.Tombstones = 0
	err := r.pieces(ctx, in, func(one *segment.CompactedRange) error {
		for _, b := range one.Batches {
			if err := r.ended(ctx); err != nil {
				return err
			}
			if goes, err := r.cleaner.Changes(b); err != nil {
				return err
			} else if goes {
				return errChanges
			}
		}
		return nil
	})
	if errors.Is(err, errChanges) {
		return true, nil
	}
	return false, err
}

// errChanges ends the walk in changes at the first record to remove.
var errChanges = errors.New("something goes")

// rewrite writes a run of adjacent segments to one new segment, which then replaces them. The
// function stays returns what is left of each batch, nil for nothing. used is false if the topic is
// not compacted any more.
func (r *compaction) rewrite(ctx context.Context, run []segment.Info, stays func(record.Batch) (record.Batch, error),
	cleaned func() segment.CompactionProgress,
) (used bool, err error) {
	made, err := r.p.segments.Rewrite(run, func(add func(*segment.CompactedRange) error) (segment.CompactionProgress, error) {
		var left compactionBuffer
		original, copied := sizes(run).bytes, int64(0)
		// What is left of small batches is collected until it is worth a write.
		flush := func() error {
			if copied += left.bytes; r.p.cfg.CheckRewrite != nil {
				if err := r.p.cfg.CheckRewrite(original, copied); err != nil {
					return err
				}
			}
			r.Written.Add(left.bytes)
			if err := r.pause(ctx, left.bytes+1); err != nil {
				return err
			}
			if one := left.take(); one != nil {
				return add(one)
			}
			return nil
		}
		before, err := r.Written.Load(), error(nil)
		for i := 0; i < len(run) && err == nil; i++ {
			err = r.pieces(ctx, run[i], func(one *segment.CompactedRange) error {
				if err := left.addPiece(one, stays); err != nil || left.bytes < copyBytesGoal {
					return err
				}
				return flush()
			})
			r.Removed.Add(run[i].PayloadBytes)
		}
		if err == nil {
			err = flush()
		}
		r.Removed.Add(before - r.Written.Load())
		return cleaned(), err
	})
	if err != nil {
		return false, err
	}
	if !r.p.compacts() {
		// The topic has become a tiered one, for example. Its segments stay as they are.
		return false, r.p.segments.Forget(made)
	}
	return true, r.use(ctx, func() error { return r.p.segments.Use(made) })
}

// pause calls Pace. It ends the pass if the partition was closed: its directory may belong to a new
// replica by now.
func (r *compaction) pause(ctx context.Context, bytes int64) error {
	if err := r.Pace(ctx, bytes); err != nil {
		return err
	}
	return r.ended(ctx)
}

// ended returns an error if the pass must end. It precedes each batch, because a batch of 6 kB can
// take a second, and the pass keeps the file of a deleted topic on the disk meanwhile.
func (r *compaction) ended(ctx context.Context) error {
	if r.p.isClosed() {
		return fmt.Errorf("%w: %s", logio.ErrClosed, r.p.Name())
	}
	return ctx.Err()
}

// use runs a short step that needs the segments for itself. It waits until no other step uses them.
func (r *compaction) use(ctx context.Context, step func() error) error {
	for !r.p.begin() {
		if err := r.pause(ctx, 0); err != nil {
			return err
		}
	}
	return errors.Join(step(), r.p.end())
}
