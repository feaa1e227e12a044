package partition

import (
	"context"
	"errors"
	"fmt"
	"time"

	"tidewater/broker/log/segment"
	"tidewater/internal/logio"
	"tidewater/internal/record"
	"tidewater/internal/topicconfig"
)

// Retain is one step of retention:
//   - The leader proposes the log start that retention.ms and retention.bytes require. It does not
//     wait for the commit.
//   - Every replica deletes the segments below the committed log start.
//   - For a tiered topic, every replica also deletes segments that local retention does not keep.
//     They must be below the committed archived end, so that the bucket has them.
//
// After tiering was switched off, the log begins on this disk until it is archived again.
func (p *Partition) Retain(ctx context.Context) error {
	segments := p.segments.SealedCount()
	p.mu.Lock()
	p.chargeRetained(int64(segments))
	s, lead, local := p.settings, p.lead.Ready && p.stopped == nil, p.localStart
	forgotten := p.marks.archived == 0 && p.marks.manifest > 0
	p.expireProducers()
	p.mu.Unlock()
	if lead && (forgotten || !s.Tiered && s.RemoteDeleteOnDisable) {
		p.moveLogStart(local)
	}
	var err error
	if lead && s.CleanupDelete {
		err = p.proposeLogStart(ctx, &s)
	}
	// What is archived leaves the disk although the bucket is away.
	if err = errors.Join(err, p.trimLocal(&s)); err != nil {
		return fmt.Errorf("retain %s: %w", p.Name(), err)
	}
	return nil
}

// proposeLogStart moves the log start as far as retention requires.
func (p *Partition) proposeLogStart(ctx context.Context, s *topicconfig.Settings) error {
	target, err := p.retentionTarget(ctx, s)
	if err != nil {
		return err
	}
	p.mu.Lock()
	if target > p.marks.logStart {
		p.expired = target
	}
	p.mu.Unlock()
	if s.Tiered && !s.CopyDisabled && p.bucket() != nil {
		target = p.awaitUpload(target)
	}
	p.moveLogStart(target)
	return nil
}

// uploadWaitMax limits how long retention waits for the upload of records that it gives up.
const uploadWaitMax = 2 * time.Minute

// awaitUpload lowers a target of retention to what the bucket has, and hurries the upload of the
// rest. A restore to a past time needs these records in segments. If the bucket stays behind, the
// disk must get its space, so retention does not wait again before the bucket has caught up.
func (p *Partition) awaitUpload(target record.Offset) record.Offset {
	p.mu.Lock()
	archived, moves := p.marks.archived, target > p.marks.logStart
	if target <= archived {
		p.awaitsUploadMs = 0
	} else if moves && p.awaitsUploadMs == 0 {
		p.awaitsUploadMs = p.nowMs()
	}
	waits := moves && p.awaitsUploadMs > 0 && p.nowMs()-p.awaitsUploadMs < uploadWaitMax.Milliseconds()
	p.mu.Unlock()
	if !waits {
		return target
	}
	p.Hurry(target)
	return archived
}

// Expired returns the offset below which retention on this replica has given up the records of p.
// If the log starts above it, a client may have deleted the rest.
func (p *Partition) Expired() record.Offset {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.cfg.BrokerState {
		return p.marks.logStart // only Shorten moves it, maybe under an earlier leader
	}
	return p.expired
}

// moveLogStart proposes a log start, unless one at least as high was proposed before. It does not
// pass the offset that Pin returns.
func (p *Partition) moveLogStart(target record.Offset) {
	p.mu.Lock()
	moves := target > max(p.marks.logStart, p.proposedLogStart)
	p.mu.Unlock()
	if !moves {
		// This is the usual case, and Pin is expensive.
		return
	}
	if p.cfg.Pin != nil {
		if pin, ok := p.cfg.Pin(); ok {
			target = min(target, pin)
		}
	}
	p.mu.Lock()
	target = min(target, p.highWatermark)
	moves = target > max(p.marks.logStart, p.proposedLogStart)
	if moves {
		p.proposedLogStart = target
	}
	p.mu.Unlock()
	if !moves {
		return
	}
	p.propose(command{kind: setLogStart, logStart: target}, func(err error) {
		if err != nil { // the next step tries again
			p.mu.Lock()
			p.proposedLogStart = 0
			p.mu.Unlock()
		}
	})
}

// Shorten moves the log start to before. The caller, a coordinator, has written a new copy of each
// record below before that it still needs; the copies are below kept. A tiered topic is shortened
// only when the bucket has these copies, too, since a restore needs them. Shorten does not wait.
// The caller calls it until it returns true: then the log begins at before.
func (p *Partition) Shorten(before, kept record.Offset) (done bool, err error) {
	o, err := p.Offsets()
	if err != nil || o.LogStart >= before {
		return err == nil, err
	}
	p.mu.Lock()
	tiered := p.settings.Tiered
	p.mu.Unlock()
	if !tiered || o.Archived >= kept {
		p.moveLogStart(before)
	} else {
		p.Hurry(kept) // only sealed segments go to the bucket
	}
	return false, nil
}

// retentionTarget returns the log start that retention requires. Retention removes segments from
// the front of the log, so first in the bucket, then on this disk.
func (p *Partition) retentionTarget(ctx context.Context, s *topicconfig.Settings) (record.Offset, error) {
	olderThan := int64(-1)
	if s.Retention >= 0 {
		olderThan = p.nowMs() - s.Retention.Milliseconds()
	}
	if olderThan < 0 && s.RetentionBytes < 0 {
		return 0, nil
	}
	p.mu.Lock()
	o, waiting := p.offsets(), p.tail.pendingBytes
	p.mu.Unlock()
	infos := p.segmentInfos()
	local := sizes(infos)
	local.bytes += waiting
	target := o.LogStart
	if remote := p.bucket(); remote != nil && o.LogStart < o.Archived {
		room := int64(-1)
		if s.RetentionBytes >= 0 {
			room = max(s.RetentionBytes-local.above(o.Archived)-waiting, 0)
		}
		keep, err := remote.Keep(ctx, o, olderThan, room)
		if err != nil {
			return 0, fmt.Errorf("%w: ask the bucket for retention: %w", logio.ErrStorage, err)
		}
		// Something in the bucket is to be kept, so everything after it is, too.
		if target = max(target, keep); target < o.Archived {
			return target, nil
		}
	}
	return p.localTarget(infos, local.bytes, target, olderThan, s.RetentionBytes), nil
}

// localTarget goes through the segments from the front, as long as they are expired or are not
// needed to keep bytesMax bytes. It returns the end of the last one.
func (p *Partition) localTarget(infos []segment.Info, total int64, target record.Offset, olderThan, bytesMax int64) record.Offset {
	for _, in := range infos {
		expired := olderThan >= 0 && in.MaxTimestamp < olderThan
		over := bytesMax >= 0 && total-in.PayloadBytes >= bytesMax
		if in.Next <= target {
			total -= in.PayloadBytes
			continue
		}
		if !in.Sealed {
			if expired {
				p.sealExpired()
			}
			return target
		}
		if !expired && !over {
			return target
		}
		total -= in.PayloadBytes
		target = in.Next
	}
	return target
}

// segmentList is a list of segments with the sum of their bytes.
type segmentList struct {
	infos []segment.Info
	bytes int64
}

func sizes(infos []segment.Info) segmentList {
	s := segmentList{infos: infos}
	for _, in := range infos {
		s.bytes += in.PayloadBytes
	}
	return s
}

// above returns the bytes of segments that end above o.
func (s *segmentList) above(o record.Offset) int64 {
	var n int64
	for _, in := range s.infos {
		if in.Next > o {
			n += in.PayloadBytes
		}
	}
	return n
}

// localSealBytesMin is the smallest segment that is sealed for local.retention.bytes, so that a
// target near 0 does not make tiny objects.
const localSealBytesMin = 16 << 20

// trimLocal deletes segments from this disk: those below the committed log start and, for a tiered
// topic, those that local retention does not keep.
func (p *Partition) trimLocal(s *topicconfig.Settings) error {
	if !p.begin() {
		return nil
	}
	return errors.Join(p.trim(s), p.snapshotIfDue(), p.end())
}

func (p *Partition) trim(s *topicconfig.Settings) error {
	infos := p.segmentInfos()
	p.mu.Lock()
	o, lacks := p.offsets(), p.bucketLacks
	stable := p.stable.next // later entries are not in segments yet
	if at, ok := p.pinned(); ok {
		stable = min(stable, at)
	}
	p.mu.Unlock()
	target := o.LogStart
	if s.Tiered && p.bucket() != nil && !p.cfg.BrokerState {
		olderThan := int64(-1)
		if s.LocalRetention >= 0 {
			olderThan = p.nowMs() - s.LocalRetention.Milliseconds()
		}
		local := p.localTarget(p.arrivals.date(infos, p.nowMs()), sizes(infos).bytes, target, olderThan, s.LocalRetentionBytes)
		if !p.cfg.Fault.TrimBeforeArchived {
			local = min(local, o.Archived)
		}
		if lacks != nil {
			local = min(local, *lacks) // this disk may have the last copy
		}
		target = max(target, local)
		// An open segment may grow far beyond the target, and only a sealed one can go.
		if in, ok := p.segments.Active(); ok && s.LocalRetentionBytes >= 0 && in.PayloadBytes >= max(s.LocalRetentionBytes, localSealBytesMin) {
			p.Seal()
		}
	}
	// A coordinator's dropped records would otherwise stay on the disk until their segment is full.
	if in, ok := p.segments.Active(); ok && p.cfg.BrokerState && in.Base < o.LogStart && in.PayloadBytes >= localSealBytesMin {
		p.Seal()
	}
	return p.removeBefore(infos, min(target, stable))
}

// removeBefore deletes sealed segments that end at or below target, and their batches in memory.
func (p *Partition) removeBefore(infos []segment.Info, target record.Offset) error {
	first := record.Offset(-1)
	for _, in := range infos {
		if in.Sealed && in.Next <= target {
			first = in.Next
		}
	}
	if first < 0 {
		return nil
	}
	// Move localStart first, so that new reads go to the bucket. A read that is already using a segment
	// finds it gone and tries again (gather).
	p.mu.Lock()
	p.localStart = max(p.localStart, first)
	p.mu.Unlock()
	p.cfg.Budget.trimmed(p, first)
	p.forget(first)
	if err := p.segments.RemoveBefore(first); err != nil {
		return err
	}
	defer p.snapshots.changed()
	return removeSnapshots(p.cfg.FS, p.cfg.Dir, first)
}
