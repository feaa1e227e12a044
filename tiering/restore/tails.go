package restore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"tidewater/internal/limit/parallel"
	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/tiering/manifest"
	"tidewater/tiering/remote"
)

// tails holds the extents of all tail objects of an incarnation, by partition.
type tails struct {
	layout      manifest.Layout
	byID        map[record.PartitionID][]extent // looked up by key; left sorts
	newest      int64
	maxProducer int64
	ran         bool // a broker of the incarnation reached the bucket
	// wrote is when each broker made its newest object, by its clock, in ms since the Unix epoch.
	wrote map[int32]int64
	// only are the topics whose extents are kept, nil for all.
	only map[record.TopicID]bool
}

// extent is one partition's part of one tail object.
type extent struct {
	manifest.Extent
	batches [][]byte
	damage  error // if not nil, there are no batches
	node    int32 // the broker that wrote it
	created int64 // when, by its clock, in ms since the Unix epoch
}

// holds reports whether the extent has the batch that contains offset o.
func (x *extent) holds(o record.Offset) bool {
	return x.Length > 0 && x.damage == nil && x.Base <= o && o < x.Next
}

// looksMax is how often a tail object may be listed but not found, before that is an error.
const looksMax = 4

// aheadBytesMax limits the tail objects that are read ahead at a time.
const aheadBytesMax = 64 << 20

// readTails reads all tail objects that still exist. It keeps the extents of some topics, or of all
// if only is nil. atOnce may be nil.
func readTails(ctx context.Context, store objstore.Store, l manifest.Layout, now func() time.Time, atOnce parallel.Func, only []Topic) (*tails, error) {
	t := &tails{layout: l, byID: map[record.PartitionID][]extent{}, maxProducer: -1, wrote: map[int32]int64{}}
	if only != nil {
		t.only = map[record.TopicID]bool{}
	}
	for _, topic := range only {
		t.only[topic.ID] = true
	}
	series, err := manifest.ListSeries(ctx, store, l)
	if err != nil {
		return nil, err
	}
	t.ran = len(series) > 0
	for _, s := range series {
		r := remote.NewTailReader(store, l, s, now)
		r.ReadAhead(atOnce, aheadBytesMax)
		err := t.read(ctx, r)
		if errors.Is(err, manifest.ErrCorrupt) {
			return nil, fmt.Errorf("restore: %w; %s", err, withoutTail)
		}
		if err != nil {
			return nil, fmt.Errorf("restore: %w", err)
		}
	}
	return t, nil
}

// read reads the objects of one series.
func (t *tails) read(ctx context.Context, r *remote.TailReader) error {
	missed, looks := "", 0
	for {
		tail, err := r.Next(ctx)
		if err != nil {
			return err
		}
		if tail != nil {
			t.add(tail)
			continue
		}
		// There is no object with the next number. Either the series ends here, or its broker, which may
		// still run, deleted the object because segments cover it. A list tells which.
		key, err := r.Listed(ctx)
		if err != nil || key == "" {
			return err
		}
		// The list names an object. It may be deleted before Next reads it, and then the list names a later
		// one. If it names the same one again and again, the store contradicts itself: do not end the log
		// there.
		if key != missed {
			missed, looks = key, 0
		}
		if looks++; looks == looksMax {
			return fmt.Errorf("the bucket lists %s and does not find it: %w", key, objstore.ErrUnavailable)
		}
	}
}

// withoutTail tells the operator what to do about a tail object that cannot be read at all.
const withoutTail = "if it stays so, delete the object to restore without it: each log that needs it then ends before it"

// add stores the extents of an object. Damage is no error here: most records are in segments, too,
// so it matters only if a log needs the damaged extent.
func (t *tails) add(tail *manifest.Tail) {
	t.newest = max(t.newest, tail.Created)
	t.wrote[tail.Series.Node] = max(t.wrote[tail.Series.Node], tail.Created)
	for i := range tail.Extents {
		x := &tail.Extents[i]
		batches, damage := tail.Batches(x)
		if damage != nil {
			damage = fmt.Errorf("read %s: %w", t.layout.Tail(tail.Series, tail.Number), damage)
		}
		for _, b := range batches {
			t.maxProducer = max(t.maxProducer, record.Batch(b).ProducerID())
		}
		if t.only != nil {
			if !t.only[x.Partition.Topic] {
				continue
			}
			// Copies let go of the object, of which most belongs to other topics.
			for n := range batches {
				batches[n] = slices.Clone(batches[n])
			}
		}
		t.byID[x.Partition] = append(t.byID[x.Partition], extent{*x, batches, damage, tail.Series.Node, tail.Created})
	}
}

// take removes and returns a partition's extents, sorted by epoch, highest first, and then by
// offset.
func (t *tails) take(id record.PartitionID) []extent {
	list := t.byID[id]
	delete(t.byID, id)
	slices.SortStableFunc(list, func(a, b extent) int {
		return cmp.Or(cmp.Compare(b.Epoch, a.Epoch), cmp.Compare(a.Base, b.Base))
	})
	return list
}

// left returns the partitions that have data and were not taken, sorted.
func (t *tails) left() []record.PartitionID {
	var ids []record.PartitionID
	for id, list := range t.byID {
		if slices.ContainsFunc(list, func(x extent) bool { return x.Length > 0 }) {
			ids = append(ids, id)
		}
	}
	slices.SortFunc(ids, record.PartitionID.Compare)
	return ids
}

// TailEnd is where the tail objects of a partition end.
type TailEnd struct {
	Next  record.Offset      // exclusive
	Epoch record.LeaderEpoch // of its last batch
}

// TailEnds returns where the tail objects of an incarnation end, for each partition of which they
// have records. Records that a later leader's log does not have do not count.
func TailEnds(
	ctx context.Context, store objstore.Store, l manifest.Layout, now func() time.Time, atOnce parallel.Func,
) (map[record.PartitionID]TailEnd, error) {
	t, err := readTails(ctx, store, l, now, atOnce, nil)
	if err != nil {
		return nil, err
	}
	ends := map[record.PartitionID]TailEnd{}
	for _, id := range t.left() {
		for _, x := range withoutLost(t.take(id), &manifest.Manifest{}) {
			if n := len(x.batches); n > 0 && x.Next > ends[id].Next {
				ends[id] = TailEnd{Next: x.Next, Epoch: record.Batch(x.batches[n-1]).Epoch()}
			}
		}
	}
	return ends, nil
}

// withoutLost removes from extents what a later leader's log does not have. list is sorted by
// epoch, highest first.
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
func withoutLost(list []extent, m *manifest.Manifest) []extent {
	// newest is the epoch of the last record in the manifest.
	newest := record.LeaderEpoch(-1)
	for _, h := range m.Epochs {
		newest = max(newest, h.Epoch)
	}
	// lowest is among all extents so far, limit among those of higher epochs than x.
	lowest, limit := record.Offset(math.MaxInt64), record.Offset(math.MaxInt64)
	for i := range list {
		x := &list[i]
		if i > 0 && x.Epoch < list[i-1].Epoch {
			// x is the first extent of a lower epoch: the limit now includes the epoch before.
			limit = lowest
		}
		lowest = min(lowest, x.HighWatermark)
		// Epochs never decrease along a log, so all records that follow the manifest have at least its
		// newest epoch.
		if x.Epoch < newest {
			x.cut(min(limit, m.End))
		} else {
			x.cut(limit)
		}
	}
	return list
}

// cut removes the batches that end above limit, and corrects the end of the extent.
func (x *extent) cut(limit record.Offset) {
	if x.Next <= limit {
		return
	}
	n := len(x.batches)
	for n > 0 && record.Batch(x.batches[n-1]).NextOffset() > limit {
		n--
	}
	x.batches = x.batches[:n]
	switch {
	case n > 0:
		x.Next = record.Batch(x.batches[n-1]).NextOffset()
	// The batches of a damaged extent are not known. Some may be below limit, so it stays until run
	// needs them.
	case x.damage != nil:
		x.Next = max(x.Base, limit)
	default:
		x.Next = x.Base
	}
	if x.Next == x.Base {
		x.Length = 0
	}
}

// run returns the contiguous batches from an offset on, and where they end. Each step uses the
// first extent, highest epoch first, that has a batch which begins where the log ends.
func run(list []extent, from record.Offset) (batches [][]byte, end record.Offset) {
	end = from
	epoch := record.LeaderEpoch(-1)
	for {
		// A quiet partition has thousands of extents. Do not search those again that the log has passed.
		for len(list) > 0 && list[0].Next <= end {
			list = list[1:]
		}
		next := follow(list, end, epoch)
		if len(next) == 0 {
			return batches, end
		}
		for _, raw := range next {
			batches = append(batches, raw)
			end, epoch = record.Batch(raw).NextOffset(), record.Batch(raw).Epoch()
		}
	}
}

// follow returns the batches of one extent that can follow a log which ends at end, with a batch of
// that epoch.
//
// Epochs never decrease along a log. An extent that would make them decrease is from a leader whose
// records were given up.
func follow(list []extent, end record.Offset, epoch record.LeaderEpoch) [][]byte {
	for i := range list {
		if !list[i].holds(end) {
			continue
		}
		// The extent may begin before the end of the log, because extents of different leaders overlap.
		n := slices.IndexFunc(list[i].batches, func(raw []byte) bool { return record.Batch(raw).BaseOffset() >= end })
		if n < 0 {
			continue // end is inside the last batch
		}
		if b := record.Batch(list[i].batches[n]); b.BaseOffset() == end && b.Epoch() >= epoch {
			return list[i].batches[n:]
		}
	}
	return nil
}
