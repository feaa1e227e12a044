package group

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"tidewater/internal/record"
)

const (
	// foreignOffsetBytes and foreignGroupBytes are about what an offset and a group take in a
	// Foreign, in addition to their texts.
	foreignOffsetBytes = 200
	foreignGroupBytes  = 1 << 10
	// lackingSlots is the size of the set of groups that lack offsets. Groups share a slot by their
	// hash, so that the set has a fixed size.
	lackingSlots = 1 << 14
)

// ForeignBudget limits the memory of several ForeignOffsets.
type ForeignBudget struct {
	BytesMax int64
	used     atomic.Int64
	// Refused counts the offsets that did not fit.
	Refused atomic.Int64
}

// Used returns what counts against BytesMax.
func (b *ForeignBudget) Used() int64 { return b.used.Load() }

// ForeignOffsets has the committed offsets in one partition of another cluster's
// __consumer_offsets. It is safe for concurrent use.
type ForeignOffsets struct {
	// LostFrom is Config.LostFrom of the other cluster; nil if it has lost nothing. Set it before use.
	LostFrom func(topic string, partition int32, epoch record.LeaderEpoch) (record.Offset, bool)
	// KeepDeleted makes Take ignore the records that delete offsets.
	KeepDeleted bool

	room  *ForeignBudget
	keeps func(topic string) bool

	mu        sync.Mutex // guards what follows
	bytes     int64
	groups    map[string]map[topicPartition]offset
	open      map[int64]map[groupPartition]offset // of transactions without a marker, by producer
	producers producerIndex                       // of open
	lacking   [lackingSlots]bool
	// These count the deletions from the inner maps of groups and open (deleteInnerKey).
	groupsDeleted map[string]int
	openDeleted   map[int64]int
}

// NewForeignOffsets returns an empty ForeignOffsets for the offsets of the topics that keeps
// accepts.
func NewForeignOffsets(room *ForeignBudget, keeps func(topic string) bool) *ForeignOffsets {
	return &ForeignOffsets{room: room, keeps: keeps, groups: map[string]map[topicPartition]offset{}, open: map[int64]map[groupPartition]offset{},
		groupsDeleted: map[string]int{}, openDeleted: map[int64]int{}}
}

// Take applies the next batch of the log.
func (f *ForeignOffsets) Take(r *record.Reader, b record.Batch) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if err := r.Reset(b, 0); err != nil {
		return err
	}
	for r.Next() {
		rec := r.Record()
		if b.Control() {
			// A control record's key is version and type; type 1 commits.
			f.end(b.ProducerID(), len(rec.Key) >= 4 && binary.BigEndian.Uint16(rec.Key[2:]) == 1)
			continue
		}
		if len(rec.Key) < 2 || !isOffset(rec.Key) {
			continue
		}
		d, err := decodeOffset(rec.Key, rec.Value)
		if err != nil {
			return fmt.Errorf("offset %d: %w", rec.Offset, err)
		}
		at := groupPartition{d.group, d.topicPartition}
		switch {
		case !f.keeps(d.topicPartition.topic), d.offset == nil && f.KeepDeleted:
		case d.offset == nil:
			f.remove(at)
			for _, producer := range f.producers.removeAll(at) {
				f.removeOpen(producer, at)
			}
		case b.Transactional():
			d.offset.at = rec.Offset
			f.putOpen(b.ProducerID(), at, *d.offset)
		default:
			d.offset.at = rec.Offset
			f.put(at, *d.offset)
		}
	}
	return r.Err()
}

func foreignBytes(at groupPartition, o offset) int64 {
	return int64(foreignOffsetBytes + len(at.group) + len(at.topicPartition.topic) + len(o.metadata))
}

// reserve takes memory for an offset of a group, or notes that the group lacks one.
func (f *ForeignOffsets) reserve(group string, bytes int64) bool {
	if f.room.used.Load()+bytes > f.room.BytesMax {
		f.room.Refused.Add(1)
		f.lacking[lackingSlot(group)] = true
		return false
	}
	f.count(bytes)
	return true
}

func (f *ForeignOffsets) count(bytes int64) {
	f.bytes += bytes
	f.room.used.Add(bytes)
}

func lackingSlot(group string) uint32 { return crc32.ChecksumIEEE([]byte(group)) % lackingSlots }

func (f *ForeignOffsets) put(at groupPartition, o offset) {
	f.remove(at)
	bytes, offsets := foreignBytes(at, o), f.groups[at.group]
	if offsets == nil {
		bytes, offsets = bytes+foreignGroupBytes, map[topicPartition]offset{}
	}
	if f.reserve(at.group, bytes) {
		offsets[at.topicPartition], f.groups[at.group] = o, offsets
	}
}

func (f *ForeignOffsets) remove(at groupPartition) {
	o, ok := f.groups[at.group][at.topicPartition]
	if !ok {
		return
	}
	f.count(-foreignBytes(at, o))
	if deleteInnerKey(f.groups, at.group, at.topicPartition, f.groupsDeleted); f.groups[at.group] == nil {
		f.count(-foreignGroupBytes)
	}
}

func (f *ForeignOffsets) putOpen(producer int64, at groupPartition, o offset) {
	f.removeOpen(producer, at)
	bytes, offsets := foreignBytes(at, o), f.open[producer]
	if offsets == nil {
		bytes, offsets = bytes+foreignGroupBytes, map[groupPartition]offset{}
	}
	if f.reserve(at.group, bytes) {
		offsets[at], f.open[producer] = o, offsets
		f.producers.add(at, producer)
	}
}

func (f *ForeignOffsets) removeOpen(producer int64, at groupPartition) {
	o, ok := f.open[producer][at]
	if !ok {
		return
	}
	f.count(-foreignBytes(at, o))
	f.producers.remove(at, producer)
	if deleteInnerKey(f.open, producer, at, f.openDeleted); f.open[producer] == nil {
		f.count(-foreignGroupBytes)
	}
}

// end ends a transaction. As in a load, the newer record counts, and not the later marker.
func (f *ForeignOffsets) end(producer int64, commit bool) {
	for at, o := range f.open[producer] { // order does not matter
		f.removeOpen(producer, at)
		if commit && !f.groups[at.group][at.topicPartition].newer(o) {
			f.put(at, o)
		}
	}
}

// DropBefore removes the offsets whose records are below the log start. Their coordinator has
// written all that still count again. Call it after the records that it wrote then were taken.
func (f *ForeignOffsets) DropBefore(logStart record.Offset) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for group, offsets := range f.groups { // order does not matter
		for p, o := range offsets {
			if o.at < logStart {
				f.remove(groupPartition{group, p})
			}
		}
	}
}

// Skip drops the open transactions. Call it before records are skipped, which may end them.
func (f *ForeignOffsets) Skip() {
	f.mu.Lock()
	defer f.mu.Unlock()
	for producer := range f.open { // order does not matter
		f.end(producer, false)
	}
}

// Close returns the memory to the room. Take must not be called afterwards.
func (f *ForeignOffsets) Close() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.count(-f.bytes)
}

// Of returns the wanted offsets of a group, as its own coordinator would (Config.withinLog).
// complete is false if some may not have fit into the memory.
func (f *ForeignOffsets) Of(group string, wanted WantedOffsets) (offsets []Commit, complete bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	offsets = commitsOf(wanted.among(f.groups[group]))
	for i := 0; f.LostFrom != nil && i < len(offsets); i++ {
		o := &offsets[i]
		epoch := f.groups[group][topicPartition{o.Topic, o.Partition}].epoch
		if end, lost := f.LostFrom(o.Topic, o.Partition, record.LeaderEpoch(epoch)); lost {
			o.Offset = min(o.Offset, int64(end))
		}
	}
	return offsets, !f.lacking[lackingSlot(group)]
}

// commitsOf lists offsets by topic and partition.
func commitsOf(offsets map[topicPartition]offset) []Commit {
	list := make([]Commit, 0, len(offsets))
	for _, p := range slices.SortedFunc(maps.Keys(offsets), topicPartition.compare) {
		o := offsets[p]
		list = append(list, Commit{Topic: p.topic, Partition: p.partition, Offset: o.offset, Metadata: o.metadata, TimeMs: o.committed})
	}
	return list
}
