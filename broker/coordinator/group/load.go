package group

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"fmt"
	"maps"
	"slices"
	"time"
	"unique"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/coordinator"
	"tidewater/internal/record"
)

// loader reads the records of a partition, the oldest first. The newest record of a key counts.
//
// Take decodes only the values of offsets. Other values can have long lists, which decode at
// 20 MB/s. So Finish decodes them, when it is clear which ones are the newest.
type loader struct {
	offsets map[string]map[topicPartition]offset
	// encoded has the newest records that are no offsets. It maps a group, and then the rest of a
	// key. So it keeps each group's id only once.
	encoded map[string]map[keyRest]encodedRecord
	meta    map[string]*kmsg.GroupMetadataValue
	metaAt  map[string]recordLocation // of meta
	// consumers are the records of groups of the consumer protocol.
	consumers map[string]loadedConsumers
	streams   map[string]loadedStreams
	shares    map[string]loadedShares
	// open are the offsets of transactions without a marker, by producer.
	open      map[int64]openRecords
	producers producerIndex // of open
	past      record.Offset // records below it are from before a restore
	// These count the deletions from the inner maps, for deleteInnerKey.
	deletedOffsets, deletedEncoded map[string]int
	deletedOpen                    map[int64]int
}

// keyRest is a key without its group's id. All keys begin with a version, the length of that id,
// and the id.
type keyRest struct {
	head [4]byte
	tail string
}

type encodedRecord struct {
	value    []byte
	position record.Offset
}

// Forget implements coordinator.State.
func (l *loader) Forget() { *l = loader{past: l.past} }

// Take implements coordinator.State.
func (l *loader) Take(r *record.Reader, b record.Batch) error {
	if l.offsets == nil {
		l.metaAt, l.deletedOffsets, l.deletedOpen = map[string]recordLocation{}, map[string]int{}, map[int64]int{}
		l.encoded, l.deletedEncoded = map[string]map[keyRest]encodedRecord{}, map[string]int{}
		l.consumers, l.streams, l.shares = map[string]loadedConsumers{}, map[string]loadedStreams{}, map[string]loadedShares{}
		l.offsets, l.meta, l.open = map[string]map[topicPartition]offset{}, map[string]*kmsg.GroupMetadataValue{}, map[int64]openRecords{}
	}
	if err := r.Reset(b, 0); err != nil {
		return err
	}
	for r.Next() {
		rec := r.Record()
		if b.Control() {
			l.marker(b.ProducerID(), rec.Key)
			continue
		}
		value := rec.Value
		if len(rec.Key) >= 2 && !isOffset(rec.Key) {
			value = nil // check only the key
		}
		d, known, err := decodeRecord(rec.Key, value)
		if err != nil {
			return fmt.Errorf("offset %d: %w", rec.Offset, err)
		}
		if d.offset != nil {
			d.offset.at, d.offset.past = rec.Offset, rec.Offset < l.past
		}
		switch {
		case !known:
		case !isOffset(rec.Key):
			l.keepEncoded(d.group, rec.Key, encodedRecord{bytes.Clone(rec.Value), rec.Offset})
		case b.Transactional():
			d.group = unique.Make(d.group).Value() // or each open offset would keep a copy of the id
			if l.open[b.ProducerID()] == nil {
				l.open[b.ProducerID()] = openRecords{}
			}
			l.open[b.ProducerID()][groupPartition{d.group, d.topicPartition}] = openRecord{d, rec.Offset}
			l.producers.add(groupPartition{d.group, d.topicPartition}, b.ProducerID())
		default:
			l.putOffset(d)
		}
	}
	return r.Err()
}

// openRecords has the newest record of an open transaction for each partition. Transactions write
// only offsets.
type openRecords map[groupPartition]openRecord

type openRecord struct {
	decodedRecord
	position record.Offset
}

// sorted returns the records in the order of the log.
func (r openRecords) sorted() []openRecord {
	return slices.SortedFunc(maps.Values(r), func(a, b openRecord) int { return cmp.Compare(a.position, b.position) })
}

// marker ends a transaction. If it committed, its offsets apply from here on.
func (l *loader) marker(producer int64, key []byte) {
	const commit = 1 // a control record's key is version and type, 16 bits each
	if len(key) >= 4 && binary.BigEndian.Uint16(key[2:]) == commit {
		for _, d := range l.open[producer].sorted() {
			if d.offset != nil && l.offsets[d.group][d.topicPartition].newer(*d.offset) {
				continue
			}
			l.putOffset(d.decodedRecord)
		}
	}
	for at := range l.open[producer] { // each by itself
		l.producers.remove(at, producer)
	}
	delete(l.open, producer)
	delete(l.deletedOpen, producer)
}

// keepEncoded keeps a record as the newest one of its key, or removes the key for a tombstone.
func (l *loader) keepEncoded(group string, key []byte, r encodedRecord) {
	rest := keyRest{head: [4]byte(key)}
	rest.tail = string(key[len(rest.head)+len(group):])
	if r.value == nil {
		deleteInnerKey(l.encoded, group, rest, l.deletedEncoded)
	} else {
		putInner(l.encoded, group, rest, r)
	}
}

// Finish implements coordinator.State.
func (l *loader) Finish() error {
	for _, group := range slices.Sorted(maps.Keys(l.encoded)) {
		records := l.encoded[group]
		byPosition := func(a, b keyRest) int { return cmp.Compare(records[a].position, records[b].position) }
		for _, rest := range slices.SortedFunc(maps.Keys(records), byPosition) { // so that each attempt reports the same error
			if err := l.decode(slices.Concat(rest.head[:], []byte(group), []byte(rest.tail)), records[rest]); err != nil {
				return err
			}
			delete(records, rest)
		}
		delete(l.encoded, group)
	}
	return nil
}

func (l *loader) decode(key []byte, r encodedRecord) error {
	switch d, _, err := decodeRecord(key, r.value); {
	case err != nil:
		return fmt.Errorf("offset %d: %w", r.position, err)
	case d.consumer != nil:
		putInner(l.consumers, d.group, d.consumer.recordKey, d.consumer)
	case d.share != nil:
		d.share.past = r.position < l.past
		putInner(l.shares, d.group, d.share.recordKey, d.share)
	case d.streams != nil:
		putInner(l.streams, d.group, d.streams.recordKey, d.streams)
	default:
		l.meta[d.group], l.metaAt[d.group] = d.meta, recordLocation{r.position, len(r.value), len(d.meta.Members)}
	}
	return nil
}

func putInner[K comparable, V any, M ~map[K]V](all map[string]M, group string, key K, v V) {
	if all[group] == nil {
		all[group] = M{}
	}
	all[group][key] = v
}

// putOffset applies the record of an offset, or its tombstone.
func (l *loader) putOffset(d decodedRecord) {
	if d.offset != nil {
		putInner(l.offsets, d.group, d.topicPartition, *d.offset)
		return
	}
	deleteInnerKey(l.offsets, d.group, d.topicPartition, l.deletedOffsets)
	at := groupPartition{d.group, d.topicPartition}
	for _, producer := range l.producers.removeAll(at) {
		deleteInnerKey(l.open, producer, at, l.deletedOpen)
	}
}

// State implements coordinator.Core.
func (c *core) State() coordinator.State { return &c.load }

// Loaded implements coordinator.Core: it restores the groups from the loaded records. Members get a
// whole session for their next heartbeat.
func (c *core) Loaded(now time.Time) {
	l := c.load
	c.load, c.loading = loader{}, false
	for id, offsets := range l.offsets { // each group by itself: the order shows nowhere
		if len(offsets) > 0 {
			g, bytes := c.newGroup(id, payer{}, now), int64(0)
			for p, o := range offsets {
				bytes += offsetBytes(id, p, o)
			}
			g.offsets, g.deleted.offsets = offsets, l.deletedOffsets[id]
			g.storage.set(&g.stored, g.stored.payer, g.stored.bytes+bytes)
		}
	}
	for _, id := range slices.Sorted(maps.Keys(l.meta)) {
		g := c.groupOf(id, payer{}, now)
		c.restore(g, now, l.meta[id])
		g.classicRecord = l.metaAt[id]
		c.noteStoredGeneration(g)
	}
	c.restoreOpen(now, l.open)
	for _, id := range slices.Sorted(maps.Keys(l.consumers)) {
		c.restoreKind(id, now, l.meta[id] != nil, l.consumers[id])
	}
	for _, id := range slices.Sorted(maps.Keys(l.shares)) {
		c.restoreShares(c.groupOf(id, payer{}, now), now, l.shares[id])
	}
	for _, id := range slices.Sorted(maps.Keys(l.streams)) {
		c.restoreStreams(id, now, l.meta[id] != nil, l.streams[id])
	}
}

// restoreKind restores a group of the consumer protocol. If there is also the record of a classic
// group, the group was changing from one protocol to the other. Then its consumer records are
// removed.
func (c *core) restoreKind(id string, now time.Time, classic bool, l loadedConsumers) {
	g := c.groupOf(id, payer{}, now)
	if !classic {
		c.restoreConsumers(g, now, l)
		return
	}
	for k := range l { // a set
		g.touch(k.kind, k.name)
	}
	c.alarms.Set(g, now)
}

func (c *core) restore(g *group, now time.Time, v *kmsg.GroupMetadataValue) {
	s := g.classic()
	g.protocolType, s.generation = v.ProtocolType, v.Generation
	if v.Version >= 2 && v.CurrentStateTimestamp >= 0 {
		g.since = time.UnixMilli(v.CurrentStateTimestamp)
	}
	if len(v.Members) == 0 {
		return
	}
	g.state = stable
	if v.Protocol != nil {
		s.protocolName = *v.Protocol
	}
	for _, m := range v.Members {
		session := time.Duration(m.SessionTimeoutMillis) * time.Millisecond
		n := &member{id: m.MemberID, instance: m.InstanceID, client: Client{ID: m.ClientID, Host: m.ClientHost},
			session: session, rebalance: time.Duration(m.RebalanceTimeoutMillis) * time.Millisecond,
			protocols:  []kmsg.JoinGroupRequestProtocol{{Name: s.protocolName, Metadata: m.Subscription}},
			assignment: m.Assignment}
		if n.rebalance <= 0 {
			n.rebalance = session
		}
		s.add(n)
		s.alive(n, now)
	}
	if v.Leader != nil && s.member(*v.Leader) != nil {
		s.leader = *v.Leader
	}
}

// Resign implements coordinator.Core. Members that wait for an answer get NOT_COORDINATOR, and look
// for the new coordinator.
func (c *core) Resign() {
	c.dropped = true
	c.open.release()
	// A load or a write may end after this, and still change groups. Without rooms they count no
	// memory, since nothing would release it.
	for _, g := range c.groups {
		g.release()
		g.memoryBudget, g.storage = nil, nil
	}
	c.memoryBudget, c.storage = nil, nil
	for _, id := range slices.Sorted(maps.Keys(c.groups)) {
		if s := c.groups[id].classic(); s != nil {
			s.refuseAll(kerr.NotCoordinator.Code)
		}
	}
}
