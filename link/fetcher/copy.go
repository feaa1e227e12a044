package fetcher

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/internal/limit/fair"
	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// Log is the replica of a mirror partition.
type Log interface {
	Offsets() (logio.Offsets, error)
	Batches(ctx context.Context, from, limit record.Offset, bytesMax int) ([][]byte, error)
	Append(logio.AppendRequest)
}

// CopyConfig is what a Copy takes from one state of its topic.
type CopyConfig struct {
	Log           Log
	Link          string
	ConfigVersion uint64
	// SourceEpoch is the present leader epoch at the source.
	SourceEpoch record.LeaderEpoch
	// KeepsHistory: the log start does not follow the source, and a gap stops the topic.
	KeepsHistory bool
	// LocalEnd follows the last batch that a producer has written here, before a rollback.
	LocalEnd record.Offset
	// GapsBelow is the offset below which a user has accepted that records are missing.
	GapsBelow record.Offset
	// Compacted says that the source removes tombstones, after DeleteRetention.
	Compacted       bool
	DeleteRetention time.Duration
	// SinceMs is when the mirror was created, or a user last accepted a gap.
	SinceMs int64
	// Drained is called when no append waits any more. It must not block.
	Drained func()
}

// firstCopyGrace is the time in which a new mirror accepts that records or tombstones are gone.
const firstCopyGrace = time.Minute

// A StopError is a fault that no retry mends. It stops the topic.
type StopError struct{ Cause, Remedy string }

func (e *StopError) Error() string { return e.Cause + ": " + e.Remedy }

const (
	remedyDiverged = "nothing was deleted; keep this copy with 'tidewater link cutover --force', or delete the topic here and mirror it again"
	remedyGap      = "to continue without them, run 'tidewater link resume --accept-gap'"
	remedyBatch    = "if the source's records up to that batch can be deleted, do so and run 'tidewater link resume --accept-gap'; " +
		"otherwise keep this copy with 'tidewater link cutover --force'"
)

// copyState is what a Copy knows. The next Copy inherits it if the log has not changed in between.
type copyState struct {
	position
	// unchecked is the fingerprint of the log's last offset, if epochs cannot reveal a truncation.
	// The next Fetch then begins at that offset, to compare it.
	unchecked string
	// source has the source's LogStart and LastStable; -1 before its first answer.
	source logio.Offsets
	// start is where the log should begin.
	start record.Offset
	// begun: the source has answered at this position or an earlier one, so a gap is a loss.
	begun bool
	// currentMs is a time after which all records that the mirror lacks were written or cleaned.
	currentMs int64
}

// Copy fills one partition from one leader of the source. One caller passes it the source's
// answers. Err, End, Ready and Start are safe for concurrent use.
type Copy struct {
	cfg     CopyConfig
	term    record.LeaderEpoch
	waiting atomic.Int64 // appends that are not in the log yet

	mu    sync.Mutex
	state copyState
	err   error
}

// errUncommitted passes within a moment.
var errUncommitted = errors.New("the last copied records are not committed yet")

// OpenCopy starts at the end of the log. last is the partition's previous Copy, or nil.
func OpenCopy(ctx context.Context, cfg CopyConfig, last *Copy) (*Copy, error) {
	o, err := cfg.Log.Offsets()
	if err != nil {
		return nil, err
	}
	c := &Copy{cfg: cfg, term: o.Epoch}
	inherits := last != nil && last.term == o.Epoch
	if inherits {
		c.state = last.snapshot()
	}
	if !inherits || c.state.next != o.LogEnd {
		c.state = copyState{
			position: position{next: o.LogEnd, epoch: -1, ms: -1}, source: logio.Offsets{LogStart: -1, LastStable: -1},
			start: o.LogStart, begun: o.LogEnd > 0, currentMs: max(c.state.currentMs, cfg.SinceMs+firstCopyGrace.Milliseconds()),
		}
	} else if c.epochsSuffice() {
		c.state.unchecked = ""
		return c, nil
	}
	if o.HighWatermark < o.LogEnd {
		return nil, errUncommitted
	}
	if o.LogStart == o.LogEnd {
		return c, nil // no record is left that could differ from the source
	}
	// This read may need the bucket. To go on without it would hide a divergence.
	batches, err := cfg.Log.Batches(ctx, o.LogEnd-1, o.LogEnd, 1)
	if err != nil {
		return nil, fmt.Errorf("read the last copied batch: %w", err)
	}
	for _, raw := range batches {
		b := record.Batch(raw)
		if c.state.ms = b.MaxTimestamp(); b.Hole() {
			c.state.ms = b.BaseTimestamp()
		}
		if o.LogEnd > cfg.LocalEnd || b.Hole() && !b.Compacted() { // the sequence of a local batch is no epoch
			c.state.epoch = b.SourceEpoch()
		}
		if !c.epochsSuffice() {
			c.state.unchecked = c.fingerprint(b)
		}
	}
	return c, nil
}

// epochsSuffice reports whether the source would report a truncation. After a rollback, the log has
// no epoch. And with ZooKeeper, a leader can lose records in a power failure and keep its epoch.
func (c *Copy) epochsSuffice() bool { return c.state.epoch >= 0 && c.state.epoch != c.cfg.SourceEpoch }

// removed is the fingerprint of an offset without a record. It agrees with all others.
const removed = "removed"

// leftOut is the fingerprint of a marker or an aborted batch, of which the log has only the time.
const leftOut = "left out"

// fingerprint describes the last offset of b.
func (c *Copy) fingerprint(b record.Batch) string {
	if b.Hole() && !b.Compacted() && !c.cfg.Compacted && b.BaseTimestamp() > 0 {
		return leftOut
	}
	if b.Control() {
		if c.cfg.Compacted {
			return removed // a marker can stand for a record that one side has removed
		}
		return "marker"
	}
	for one := range new(record.Reader).Records(b) {
		if one.Offset == b.LastOffset() { // a rollback can change the timestamp
			return fmt.Sprint(crc32.ChecksumIEEE(one.Key), crc32.ChecksumIEEE(one.Value))
		}
	}
	return removed
}

func (c *Copy) snapshot() copyState {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.state
}

func (c *Copy) store(s copyState) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.state = s
}

// Position returns the FetchOffset and the LastFetchedEpoch of the next Fetch.
func (c *Copy) Position() (record.Offset, record.LeaderEpoch) {
	s := c.snapshot()
	if s.unchecked != "" {
		return s.next - 1, -1
	}
	return s.next, s.epoch
}

// Start returns the offset to which the log should be trimmed, once that is committed.
func (c *Copy) Start() record.Offset { return c.snapshot().start }

// Ready reports whether the log has taken all that was fetched.
func (c *Copy) Ready() bool { return c.waiting.Load() == 0 && c.Err() == nil }

// Err returns why the Copy has ended, or nil.
func (c *Copy) Err() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.err
}

// End ends the Copy, unless it has ended before.
func (c *Copy) End(err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.err == nil {
		c.err = err
	}
}

func (c *Copy) stop(remedy, format string, args ...any) {
	c.End(&StopError{Cause: fmt.Sprintf(format, args...), Remedy: remedy})
}

// Apply appends the answer to a Fetch at Position, which has no error code.
func (c *Copy) Apply(now time.Time, p *kmsg.FetchResponseTopicPartition) {
	if d := p.DivergingEpoch; d.EndOffset >= 0 {
		c.diverged(record.Offset(d.EndOffset))
		return
	}
	s := c.snapshot()
	if s.unchecked != "" && !c.compareLast(&s, p.RecordBatches) {
		c.stop(remedyDiverged, "the logs have diverged: the source has another record at offset %d", s.next-1)
		return
	}
	s.source = logio.Offsets{LogStart: record.Offset(p.LogStartOffset), LastStable: record.Offset(p.LastStableOffset)}
	got, err := convert(s.position, s.next <= max(s.start, s.source.LogStart), p)

	// Compaction has removed records that the mirror has never seen. That is harmless if later ones
	// replace them. But without an expired tombstone, the mirror would keep a deleted key for ever.
	behindMs := now.UnixMilli() - max(s.currentMs, s.ms)
	if c.cfg.Compacted && s.next > s.start && got.compactedEnd > c.cfg.GapsBelow && behindMs > c.cfg.DeleteRetention.Milliseconds() {
		c.stop(remedyGap, "the mirror is further behind than delete.retention.ms, and the source may have removed tombstones from offset %d on", s.next)
		return
	}
	if !s.begun {
		s.begun, s.currentMs = true, now.Add(firstCopyGrace).UnixMilli()
	}
	if !c.cfg.KeepsHistory {
		// A source that answers at an offset cannot begin after its answer.
		s.start = max(s.start, min(s.source.LogStart, got.next))
	}
	s.position = got.position
	c.store(s)
	c.append(got.batches)
	if err != nil {
		c.stop(remedyBatch, "the source cannot be copied from offset %d on: %v", got.next, err)
	}
}

// compareLast reports whether the source's batches agree with s.unchecked, and takes their epoch.
func (c *Copy) compareLast(s *copyState, batches []byte) bool {
	b, _, _ := nextBatch(batches) // convert reports the error
	if b == nil {
		return true
	}
	ours := s.unchecked
	if s.unchecked = ""; b.NextOffset() != s.next {
		return true // compaction has removed the offset, or convert finds an overlap
	}
	s.epoch = max(b.Epoch(), -1)
	if ours == leftOut {
		return b.MaxTimestamp() == s.ms || b.MaxTimestamp() <= 0 || b.HasGaps()
	}
	theirs := c.fingerprint(b)
	return theirs == ours || theirs == removed || ours == removed
}

// heard notes that the source has reported all news of the partition.
func (c *Copy) heard(now time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if s := &c.state; c.err == nil && c.waiting.Load() == 0 && s.next == s.source.LastStable {
		s.currentMs = now.UnixMilli()
	}
}

func (c *Copy) diverged(at record.Offset) {
	c.stop(remedyDiverged, "the logs have diverged: the source was truncated to offset %d or recreated, and the mirror ends at %d", at, c.snapshot().next)
}

// OutOfRange handles the answer OFFSET_OUT_OF_RANGE. start is the source's log start after it.
func (c *Copy) OutOfRange(now time.Time, start record.Offset) {
	s := c.snapshot()
	// Only a new mirror may begin anywhere. An older one without records has found the source empty,
	// or has not reached it.
	loses := s.begun || now.Sub(time.UnixMilli(c.cfg.SinceMs)) > firstCopyGrace
	switch err := checkOffset(start); {
	case err != nil:
		c.stop(remedyDiverged, "the source cannot be copied from offset %d on: %v", s.next, err)
	case s.unchecked != "" && start >= s.next:
		s.unchecked = "" // the source has deleted that offset
		c.store(s)
	case start <= s.next:
		c.stop(remedyDiverged, "the logs have diverged: the source was truncated or recreated, and does not reach the mirror's end at offset %d", s.next)
	case c.cfg.KeepsHistory && loses && start > c.cfg.GapsBelow:
		c.stop(remedyGap, "a gap: the source has deleted offsets %d to %d before they were copied", s.next, start-1)
	default:
		gap := conversion{position: position{next: start, epoch: -1, ms: -1}, covered: s.next}
		gap.fill(start)
		if s.begun {
			// Records were lost here. A table with one row per key must notice that, as after a compaction.
			gap.batches[0] = gap.batches[0].HoleFrom(s.next)
		}
		if !s.begun || !c.cfg.KeepsHistory {
			s.start = start
		}
		s.position = gap.position
		c.store(s)
		c.append(gap.batches)
	}
}

// append does not wait for commits: if a new leader lacks a batch, it fetches the batch again.
func (c *Copy) append(batches []record.Batch) {
	client := fair.Client{User: "Link:" + c.cfg.Link}
	for _, b := range batches {
		if c.Err() != nil {
			return
		}
		base := b.BaseOffset()
		c.waiting.Add(1)
		c.cfg.Log.Append(logio.AppendRequest{
			Batch: b, Mirrored: true, Acks: logio.AcksLeader, Epoch: c.term, ConfigVersion: c.cfg.ConfigVersion, Client: client,
			Done: func(r logio.AppendResult) { c.appended(base, r.Err) },
		})
	}
}

func (c *Copy) appended(base record.Offset, err error) {
	if errors.Is(err, logio.ErrInvalidRecord) || errors.Is(err, logio.ErrTooLarge) {
		c.stop(remedyBatch, "the source's batch at offset %d cannot be stored: %v", base, err)
	} else if err != nil {
		c.End(err)
	}
	if c.waiting.Add(-1) == 0 {
		c.cfg.Drained()
	}
}
