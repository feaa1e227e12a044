package restore

import (
	"cmp"
	"slices"
	"sync"
	"sync/atomic"

	"tidewater/internal/record"
	"tidewater/tiering/manifest"
)

// Tail objects are sorted by time, and a restore needs their batches by partition. There may be
// gigabytes of them, so they pass through the scratch space of a Workspace:
//
//	tail objects ─┬─ heads ─► extents, in blocks by partition ─► tailLog of one partition
//	newest first  └─ batches that no segment covers ───────────► segments (tail_copy.go)
//
// Each head says how far segments covered a partition at its time. The newest objects are read
// first, so the covered batches of older ones are not downloaded. That is only a forecast. The
// manifest decides, and a tailLog reads from the bucket what the scratch space lacks.

// pendingBytesMax bounds the encoded extents in memory.
const pendingBytesMax = 8 << 20

// tails has the extents of all tail objects of an incarnation, by partition.
type tails struct {
	cfg    Config
	layout manifest.Layout
	// only are the topics whose extents are kept, nil for all.
	only map[record.TopicID]bool
	// headsOnly says that the caller needs few batches, so none is downloaded in advance.
	headsOnly bool
	// onlySaves says that the caller ends no transactions. Each object repeats all open ones, so
	// their lists could fill the disk of a running broker.
	onlySaves bool
	ran       bool // a broker of the incarnation reached the bucket
	objects   []tailObject
	// headBytes is the size of the head that was read last.
	headBytes atomic.Int64

	// mu guards the rest. After read has returned, only byID changes.
	mu           sync.Mutex
	byID         map[record.PartitionID]*partitionExtents // looked up by key; left sorts
	pendingBytes int
	newest       int64
	maxProducer  int64
	// wrote is when each broker made its newest object, by its clock, in ms since the Unix epoch.
	wrote map[int32]int64
}

// partitionExtents are the encoded extents of one partition, in any order.
type partitionExtents struct {
	topic   string
	count   int
	blocks  []block
	pending []byte // not in a block yet
	hasData bool
	// archived is the end of the newest manifest that an extent names, and manifest is its number.
	archived record.Offset
	manifest uint64
	// beyond is from the objects beyond the end of a series.
	beyond leaderMark
}

// leaderMark is a high watermark, with the epoch of the leader that reported it.
type leaderMark struct {
	epoch         record.LeaderEpoch
	highWatermark record.Offset
}

// raise replaces m if other is newer.
func (m *leaderMark) raise(other leaderMark) {
	if other.epoch > m.epoch || other.epoch == m.epoch && other.highWatermark > m.highWatermark {
		*m = other
	}
}

// newTails returns an empty set, which keeps the extents of some topics, or of all if only is nil.
func newTails(cfg Config, l manifest.Layout, only []Topic) *tails {
	t := &tails{cfg: cfg, layout: l, byID: map[record.PartitionID]*partitionExtents{}, maxProducer: -1, wrote: map[int32]int64{}}
	if only != nil {
		t.only = map[record.TopicID]bool{}
	}
	for _, topic := range only {
		t.only[topic.ID] = true
	}
	return t
}

// partition returns the entry for an extent, or nil if its topic is not kept. The caller holds mu.
func (t *tails) partition(x *manifest.Extent) *partitionExtents {
	p := t.byID[x.Partition]
	if p == nil && (t.only == nil || t.only[x.Partition.Topic]) {
		p = &partitionExtents{topic: x.Topic}
		t.byID[x.Partition] = p
	}
	return p
}

// wanted notes the manifests that a head names. It returns the extents whose batches go to the
// scratch space.
func (t *tails) wanted(head *manifest.Tail) map[*manifest.Extent]bool {
	wanted := make(map[*manifest.Extent]bool, len(head.Extents))
	room := !t.headsOnly && t.cfg.Work.takesBatches()
	t.mu.Lock()
	defer t.mu.Unlock()
	for i := range head.Extents {
		x := &head.Extents[i]
		if p := t.partition(x); p != nil {
			if x.Manifest > p.manifest {
				p.manifest, p.archived = x.Manifest, x.Archived
			}
			// The batches of a small object have arrived with its head.
			wanted[x] = room && (x.Next > p.archived || head.Data != nil)
		}
	}
	return wanted
}

// add stores the extents of an object. scratch has the position of each one's batches, or -1.
func (t *tails) add(object uint32, head *manifest.Tail, scratch []int64) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.newest, t.maxProducer = max(t.newest, head.Created), max(t.maxProducer, head.MaxProducerID)
	t.wrote[head.Series.Node] = max(t.wrote[head.Series.Node], head.Created)
	for i := range head.Extents {
		x := &head.Extents[i]
		p := t.partition(x)
		if p == nil {
			continue
		}
		kept := extent{
			piece: piece{Base: x.Base, Next: x.Next, Length: x.Length, crc: x.CRC, object: object, position: head.HeadBytes + x.Position, scratch: scratch[i]},
			Epoch: x.Epoch, HighWatermark: x.HighWatermark, LastStable: x.LastStable, LogStart: x.LogStart, Open: x.Open,
		}
		if t.onlySaves {
			kept.Open = nil
		}
		before := len(p.pending)
		p.pending, p.count, p.hasData = kept.appendTo(p.pending), p.count+1, p.hasData || x.Length > 0
		t.pendingBytes += len(p.pending) - before
	}
	if t.pendingBytes < pendingBytesMax {
		return nil
	}
	// The lock stays held on purpose: other objects must not add extents while the memory is full.
	for _, p := range t.byID { // the order does not matter
		if len(p.pending) > 0 {
			b, err := t.cfg.Work.writeBlock(p.pending)
			if err != nil {
				return err
			}
			p.blocks, p.pending = append(p.blocks, b), nil
		}
	}
	t.pendingBytes = 0
	return nil
}

// addBeyond notes what an object beyond the end of its series says about the loss. Its time must
// not count: that would claim that the logs are complete up to then.
func (t *tails) addBeyond(head *manifest.Tail) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.maxProducer = max(t.maxProducer, head.MaxProducerID)
	for i := range head.Extents {
		x := &head.Extents[i]
		if p := t.partition(x); p != nil {
			p.beyond.raise(leaderMark{x.Epoch, x.HighWatermark})
		}
	}
}

// take removes and returns a partition's extents.
func (t *tails) take(id record.PartitionID) (*tailLog, error) {
	t.mu.Lock()
	p := cmp.Or(t.byID[id], &partitionExtents{})
	delete(t.byID, id)
	t.mu.Unlock()
	decoder := extentDecoder{seen: map[reportedOpen]bool{}, openUntil: map[TransactionStart]record.Offset{}}
	list := decodeAll(make([]extent, 0, p.count), p.pending, decoder.decode)
	for _, b := range p.blocks {
		encoded, err := t.cfg.Work.readBlock(b)
		if err != nil {
			return nil, err
		}
		list = decodeAll(list, encoded, decoder.decode)
	}
	slices.SortFunc(list, func(a, b extent) int {
		return cmp.Or(cmp.Compare(b.Epoch, a.Epoch), cmp.Compare(a.Base, b.Base), cmp.Compare(a.object, b.object))
	})
	return &tailLog{tails: t, id: id, extents: list, beyond: p.beyond, openUntil: decoder.openUntil}, nil
}

// left returns the partitions that have data and were not taken, sorted.
func (t *tails) left() []record.PartitionID {
	t.mu.Lock()
	defer t.mu.Unlock()
	var ids []record.PartitionID
	for id, p := range t.byID {
		if p.hasData {
			ids = append(ids, id)
		}
	}
	slices.SortFunc(ids, record.PartitionID.Compare)
	return ids
}

// topic returns the topic of a partition that is left.
func (t *tails) topic(id record.PartitionID) string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.byID[id].topic
}
