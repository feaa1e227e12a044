package restore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"

	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/tiering/manifest"
)

// noLimit is above every offset.
const noLimit = record.Offset(math.MaxInt64)

// tailLog is what the tail objects have of one partition. It has the extents in memory, and reads
// batches when it needs them. It has one caller at a time.
type tailLog struct {
	tails *tails
	id    record.PartitionID
	// extents are sorted by epoch, highest first, and then by offset.
	extents   []extent
	beyond    leaderMark
	openUntil map[TransactionStart]record.Offset // see extentDecoder
}

// selection is a piece whose batches were verified, with the epochs of the first and the last one.
type selection struct {
	piece
	firstEpoch, lastEpoch record.LeaderEpoch
}

// read fills data with the bytes of a piece. It does not verify them.
func (l *tailLog) read(ctx context.Context, p *piece, data []byte) error {
	t := l.tails
	if p.scratch >= 0 {
		return t.cfg.Work.read(data, p.scratch)
	}
	// A segment seemed to cover these batches, or the disk had no room for them.
	n, err := objstore.GetInto(ctx, t.cfg.Store, t.key(p.object), p.position, data, func(int) {})
	if errors.Is(err, objstore.ErrNotFound) {
		// This is no damage: the next attempt finds the records in segments.
		return fmt.Errorf("%w: the source has deleted %s meanwhile; try again", objstore.ErrUnavailable, t.key(p.object))
	}
	clear(data[n:])
	return err
}

// pick reads an extent, and returns the first run of its batches that keep accepts. The result has
// length 0 if there is none. Damage is no error here: most records are in segments, too, so pick
// only notes it in x.
func (l *tailLog) pick(ctx context.Context, x *extent, keep func(record.Batch) bool) (s selection, _ error) {
	if x.Length == 0 || x.damage != nil {
		return s, nil
	}
	release, err := l.tails.cfg.Work.reserve(ctx, x.Length)
	if err != nil {
		return s, err
	}
	defer release()
	data := make([]byte, x.Length)
	if err := l.read(ctx, &x.piece, data); err != nil {
		return s, err
	}
	batches, err := x.batches(l.id, data)
	if err != nil {
		x.damage = fmt.Errorf("read %s: %w", l.tails.key(x.object), err)
	}
	skipped := int64(0)
	for _, raw := range batches {
		b := record.Batch(raw)
		if !keep(b) {
			if s.Length > 0 {
				break
			}
			skipped += int64(len(b))
			continue
		}
		if s.Length == 0 {
			s.Base, s.firstEpoch = b.BaseOffset(), b.Epoch()
		}
		s.Next, s.lastEpoch, s.Length = b.NextOffset(), b.Epoch(), s.Length+int64(len(b))
	}
	s.object, s.position, s.scratch, s.crc = x.object, x.position+skipped, x.scratch, x.crc
	if s.scratch >= 0 {
		s.scratch += skipped
	}
	if s.Length < x.Length {
		s.crc = manifest.CRC(data[skipped:][:s.Length])
	}
	return s, nil
}

// holder returns the first intact extent that has offset o, or nil. batchBase is where the batch
// with that offset begins.
func (l *tailLog) holder(ctx context.Context, o record.Offset) (_ *extent, batchBase record.Offset, _ error) {
	for i := range l.extents {
		if x := &l.extents[i]; x.holds(o) {
			if s, err := l.pick(ctx, x, func(b record.Batch) bool { return b.NextOffset() > o }); err != nil || s.Length > 0 {
				return x, s.Base, err
			}
		}
	}
	return nil, 0, nil
}

// dropLost removes from the extents what a later leader's log does not have.
//
// Tail objects hold committed records only, and an elected leader has all committed records. So the
// high watermarks in its extents, even the first one, are above everything that earlier leaders
// stored. This is not so after 'tidewater partition unsafe-recover':
//
//	epoch 5      0 ├──────────────────────────┤ 30   lost with its disks
//	epoch 65541  0 ├────────┼─────┤ 18               a replica that had 12 records continues
//
// The records from 12 to 30 were given up. They are found by two limits: the lowest high watermark
// in the extents of any later epoch, and the end of the manifest if that has records of a later
// epoch.
func (l *tailLog) dropLost(ctx context.Context, m *manifest.Manifest) error {
	// newest is the epoch of the last record in the manifest.
	newest := record.LeaderEpoch(-1)
	for _, h := range m.Epochs {
		newest = max(newest, h.Epoch)
	}
	// lowest is among all extents so far, limit among those of higher epochs than x.
	lowest, limit := noLimit, noLimit
	for i := range l.extents {
		x := &l.extents[i]
		if i > 0 && x.Epoch < l.extents[i-1].Epoch {
			// x is the first extent of a lower epoch: the limit now includes the epoch before.
			limit = lowest
		}
		lowest = min(lowest, x.HighWatermark)
		// Epochs never decrease along a log, so all records that follow the manifest have at least its
		// newest epoch.
		end := limit
		if x.Epoch < newest {
			end = min(limit, m.End)
		}
		if err := l.cut(ctx, x, end); err != nil {
			return err
		}
	}
	return nil
}

// cut removes the batches that end above limit, and corrects the end of the extent.
func (l *tailLog) cut(ctx context.Context, x *extent, limit record.Offset) error {
	if x.Next <= limit {
		return nil
	}
	if x.Base < limit {
		switch s, err := l.pick(ctx, x, func(b record.Batch) bool { return b.NextOffset() <= limit }); {
		case err != nil:
			return err
		case s.Length > 0:
			x.piece = s.piece
			return nil
		case x.damage != nil:
			// Its batches are not known. Some may be below limit, so it stays until run needs them.
			x.Next = limit
			return nil
		}
	}
	x.Next, x.Length = x.Base, 0
	return nil
}

// run returns the contiguous batches from an offset on that begin below limit, and where they end.
// Each step uses the first extent, highest epoch first, that has a batch which begins where the log
// ends.
func (l *tailLog) run(ctx context.Context, from, limit record.Offset) (pieces []piece, end record.Offset, _ error) {
	list, epoch := l.extents, record.LeaderEpoch(-1)
	for end = from; end < limit; {
		// A quiet partition has thousands of extents. Do not search those again that the log has passed.
		for len(list) > 0 && list[0].Next <= end {
			list = list[1:]
		}
		next, err := l.follow(ctx, list, end, limit, epoch)
		if err != nil || next.Length == 0 {
			return pieces, end, err
		}
		pieces, end, epoch = append(pieces, next.piece), next.Next, next.lastEpoch
	}
	return pieces, end, nil
}

// follow returns the batches of one extent that can follow a log which ends at end, with a batch of
// that epoch.
//
// Epochs never decrease along a log. An extent that would make them decrease is from a leader whose
// records were given up.
func (l *tailLog) follow(ctx context.Context, list []extent, end, limit record.Offset, epoch record.LeaderEpoch) (selection, error) {
	for i := range list {
		if !list[i].holds(end) {
			continue
		}
		// The extent may begin before the end of the log, because extents of different leaders overlap.
		s, err := l.pick(ctx, &list[i], func(b record.Batch) bool { return end <= b.BaseOffset() && b.BaseOffset() < limit })
		if err != nil || s.Length > 0 && s.Base == end && s.firstEpoch >= epoch {
			return s, err
		}
	}
	return selection{}, nil
}

// resume returns the offset at which the tail continues. That is the manifest's end, unless records
// were deleted before they were uploaded: then the log start may be above that end, with a gap in
// between. Or the archive has just begun again and has no segment yet: then its end may be inside a
// batch, of which clients deleted the front.
func (l *tailLog) resume(ctx context.Context, m *manifest.Manifest) (record.Offset, error) {
	begin := m.End
	if m.First() == m.End {
		if x, base, err := l.holder(ctx, m.End); err != nil {
			return 0, err
		} else if x != nil {
			begin = base
		}
	}
	if m.LogStart <= m.End {
		return begin, nil
	}
	// There is no gap. Keep the deleted records, too: the state of producers is rebuilt from them.
	if _, end, err := l.run(ctx, begin, m.LogStart+1); err != nil || end > m.LogStart {
		return begin, err
	}
	// The log start may be inside a batch, and the extent begins with a whole one.
	x, _, err := l.holder(ctx, m.LogStart)
	if x == nil {
		return m.LogStart, err
	}
	return max(m.End, x.Base), err
}

// after returns the batches that continue a manifest and begin below limit, and where they end.
func (l *tailLog) after(ctx context.Context, m *manifest.Manifest, limit record.Offset) ([]piece, record.Offset, error) {
	from, err := l.resume(ctx, m)
	if err != nil {
		return nil, 0, err
	}
	return l.run(ctx, from, limit)
}

// acked returns the highest offset that the newest leader is known to have acked, exclusive. An
// older leader may have had records that a recovery from a lost majority gave up.
func (l *tailLog) acked(m *manifest.Manifest) record.Offset {
	var newest leaderMark
	for i := range l.extents {
		newest.raise(leaderMark{l.extents[i].Epoch, l.extents[i].HighWatermark})
	}
	if l.beyond.epoch >= m.Epoch {
		newest.raise(l.beyond)
	}
	return newest.highWatermark
}

// TailEnd is where the tail objects of a partition end.
type TailEnd struct {
	Next  record.Offset      // exclusive
	Epoch record.LeaderEpoch // of its last batch
}

// TailEnds returns where the tail objects of an incarnation end, for each partition of which they
// have records. Records that a later leader's log does not have do not count. Of cfg it uses Store,
// AtOnce and Work.
func TailEnds(ctx context.Context, cfg Config, l manifest.Layout) (map[record.PartitionID]TailEnd, error) {
	t := newTails(cfg, l, nil)
	t.headsOnly = true
	if err := t.read(ctx); err != nil {
		return nil, err
	}
	ids := t.left()
	found := make([]TailEnd, len(ids))
	if err := cfg.Each(ctx, len(ids), func(ctx context.Context, i int) error {
		log, err := t.take(ids[i])
		if err == nil {
			found[i], err = log.end(ctx)
		}
		return err
	}); err != nil {
		return nil, err
	}
	ends := map[record.PartitionID]TailEnd{}
	for i, end := range found {
		if end.Next > 0 {
			ends[ids[i]] = end
		}
	}
	return ends, nil
}

// end returns where the highest intact extent ends. It changes the order of the extents.
func (l *tailLog) end(ctx context.Context) (TailEnd, error) {
	if err := l.dropLost(ctx, &manifest.Manifest{}); err != nil {
		return TailEnd{}, err
	}
	slices.SortStableFunc(l.extents, func(a, b extent) int { return cmp.Compare(b.Next, a.Next) })
	for i := range l.extents {
		if s, err := l.pick(ctx, &l.extents[i], func(record.Batch) bool { return true }); err != nil || s.Length > 0 {
			return TailEnd{Next: s.Next, Epoch: s.lastEpoch}, err
		}
	}
	return TailEnd{}, nil
}
