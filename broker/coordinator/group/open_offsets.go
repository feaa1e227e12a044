package group

import (
	"cmp"
	"maps"
	"slices"

	"tidewater/internal/limit/fair"
	"tidewater/internal/limit/shrink"
	"tidewater/internal/record"
)

// openOffsets are the offsets of transactions that have no marker yet. They belong to one core.
// Each makes its partition unstable (group.unsettle), and counts as memory of the client that
// committed it.
type openOffsets struct {
	storage    *memoryBudget // nil counts no memory
	byProducer map[int64]map[groupPartition]openOffset
	deleted    map[int64]int // for deleteInnerKey
	producers  producerIndex
	bytesBy    map[fair.Owner]int64 // with those that are being written
}

// producerIndex has the producers with an open offset for each partition, so that a tombstone need
// not pass over all transactions.
type producerIndex struct {
	of      map[groupPartition][]int64 // sorted
	deleted int                        // for shrink.DeleteKey
}

func (x *producerIndex) add(at groupPartition, producer int64) {
	if x.of == nil {
		x.of = map[groupPartition][]int64{}
	}
	if i, found := slices.BinarySearch(x.of[at], producer); !found {
		x.of[at] = slices.Insert(x.of[at], i, producer)
	}
}

func (x *producerIndex) remove(at groupPartition, producer int64) {
	list := x.of[at]
	if i, found := slices.BinarySearch(list, producer); found {
		list = slices.Delete(list, i, i+1)
	}
	if len(list) == 0 {
		shrink.DeleteKey(&x.of, at, &x.deleted)
	} else {
		x.of[at] = shrink.Slice(list)
	}
}

// removeAll removes the producers of a partition, and returns them.
func (x *producerIndex) removeAll(at groupPartition) []int64 {
	list, found := x.of[at]
	if found {
		shrink.DeleteKey(&x.of, at, &x.deleted)
	}
	return list
}

type openOffset struct {
	g              *group
	topicPartition topicPartition
	offset         offset
	payer          payer // the client that committed it, empty if it was loaded
}

// count adds an open offset to what its client has stored, or removes it if sign is -1.
func (t *openOffsets) count(o openOffset, sign int64) {
	t.charge(o.payer, sign*offsetBytes(o.g.id, o.topicPartition, o.offset))
}

func (t *openOffsets) charge(who payer, bytes int64) {
	if t.storage != nil {
		t.storage.Add(who.client(), bytes)
		t.countFor(who, bytes)
	}
}

func (t *openOffsets) countFor(who payer, bytes int64) {
	if t.bytesBy == nil {
		t.bytesBy = map[fair.Owner]int64{}
	}
	owner := who.client().Owner()
	if t.bytesBy[owner] += bytes; t.bytesBy[owner] == 0 {
		delete(t.bytesBy, owner)
	}
}

// reserve reserves memory for offsets while they are written, next to the committed ones that they
// will replace. It returns nil without room. A few of each user always fit, so that running
// applications go on in a full pool.
func (t *openOffsets) reserve(who payer, groupID string, offsets []commitOffset) (release func()) {
	const alwaysShare, alwaysBytesMin = 256, 64 << 10
	var more int64
	for _, o := range offsets {
		more += offsetBytes(groupID, o.topicPartition, o.offset)
	}
	if t.storage != nil && t.bytesBy[who.client().Owner()]+more > max(t.storage.Max()/alwaysShare, alwaysBytesMin) && !t.storage.fits(who, more) {
		return nil
	}
	t.countFor(who, more)
	unreserve := t.storage.reserve(who, more)
	return func() {
		t.countFor(who, -more)
		unreserve()
	}
}

// add adds an offset to the transaction of a producer. The producer may commit a partition any
// number of times, and only the newest offset stays.
func (t *openOffsets) add(producer int64, o openOffset) {
	if t.byProducer == nil {
		t.byProducer, t.deleted = map[int64]map[groupPartition]openOffset{}, map[int64]int{}
	}
	t.count(o, 1)
	if t.byProducer[producer] == nil {
		t.byProducer[producer] = map[groupPartition]openOffset{}
	}
	at := groupPartition{o.g.id, o.topicPartition}
	if older, known := t.byProducer[producer][at]; known {
		if older.offset.newer(o.offset) {
			older, o = o, older
		}
		t.drop(older)
	}
	t.byProducer[producer][at] = o
	t.producers.add(at, producer)
}

// groupPartition is a partition for which a group commits offsets.
type groupPartition struct {
	group          string
	topicPartition topicPartition
}

// drop makes the partition of an offset stable again, unless it has other open offsets.
func (t *openOffsets) drop(o openOffset) {
	o.g.unsettle(o.topicPartition, -1)
	t.count(o, -1)
}

// end removes the transaction of a producer, and returns its offsets. The caller drops each of
// them.
func (t *openOffsets) end(producer int64) []openOffset {
	list := slices.SortedFunc(maps.Values(t.byProducer[producer]), func(a, b openOffset) int { return cmp.Compare(a.offset.at, b.offset.at) })
	for at := range t.byProducer[producer] { // each by itself
		t.producers.remove(at, producer)
	}
	delete(t.byProducer, producer)
	delete(t.deleted, producer)
	return list
}

// forget drops the offsets of a group for a partition.
func (t *openOffsets) forget(g *group, p topicPartition) {
	if g.unstable[p] == 0 {
		return
	}
	at := groupPartition{g.id, p}
	for _, producer := range t.producers.removeAll(at) {
		if o := t.byProducer[producer][at]; o.g == g {
			t.drop(o)
			deleteInnerKey(t.byProducer, producer, at, t.deleted)
		} else { // of an earlier group with this id
			t.producers.add(at, producer)
		}
	}
}

// anyBefore reports whether a record with an open offset lies below before in the log.
func (t *openOffsets) anyBefore(before record.Offset) bool {
	for _, offsets := range t.byProducer { // whether there is one, not which
		for _, o := range offsets {
			if o.offset.at < before {
				return true
			}
		}
	}
	return false
}

// release releases the memory of all offsets. From then on none is counted.
func (t *openOffsets) release() {
	for _, list := range t.byProducer { // each by itself
		for _, o := range list {
			t.count(o, -1)
		}
	}
	t.storage = nil
}
