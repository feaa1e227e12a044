package group

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kbin"

	"tidewater/internal/record"
)

// The versions of keys in __consumer_offsets for groups of the consumer protocol. Values have
// version 0, flexible. Kafka 4.0 wrote a group's topics under key 4. Since then the group's value
// has a hash of them.
const (
	epochKey       = 3  // the group's epoch, and the hash of its topics
	partitionsKey  = 4  // no longer written
	memberKey      = 5  // subscription and other properties of a member
	targetEpochKey = 6  // the epoch of the targets
	targetKey      = 7  // a member's target
	currentKey     = 8  // partitions and state of a member
	patternKey     = 16 // topics that match a regular expression
)

// recordKey identifies a record of a group by the version of its key, and the id of the member or
// the regular expression, if there is one.
type recordKey struct {
	kind int
	name string
}

// touch marks a record of the group as changed. persist writes it.
func (g *group) touch(kind int, name string) {
	if g.touched == nil {
		g.touched = map[recordKey]bool{}
	}
	g.touched[recordKey{kind, name}] = true
}

// rank is the order in which Kafka can load the records of a group. Tombstones come first, and a
// member's own record is the last of its records. While a classic group's record exists, it takes
// precedence over all others (restore). So it is the first one when a group becomes classic, and
// the last one to be removed when it changes to another protocol.
func (k recordKey) rank(gone bool) int {
	if isStreamsKey(k.kind) {
		return streamsRank(k.kind, gone)
	}
	order := []int{patternKey, memberKey, epochKey, targetKey, targetEpochKey, currentKey}
	if gone {
		order = []int{currentKey, targetKey, targetEpochKey, memberKey, partitionsKey, patternKey, epochKey}
	}
	if isShareKey(k.kind) {
		if order = shareOrder; gone {
			order = shareGoneOrder
		}
	}
	at := slices.Index(order, k.kind)
	switch {
	case k.kind == groupKeyVersion && gone:
		return 100
	case k.kind == groupKeyVersion:
		return -1
	case gone:
		return at
	}
	return 10 + at
}

// touchedRecord is a changed record with its present value.
type touchedRecord struct {
	recordKey
	kv
	rank int
}

// records returns the changed records in the order in which they must be written.
func (g *group) records() []touchedRecord {
	all := make([]touchedRecord, 0, len(g.touched))
	for k := range maps.Keys(g.touched) {
		r := touchedRecord{recordKey: k, kv: kv{key: k.encode(g.id), value: g.protocol.value(k)}}
		r.rank = k.rank(r.value == nil)
		all = append(all, r)
	}
	slices.SortFunc(all, func(a, b touchedRecord) int { return cmp.Or(a.rank-b.rank, cmp.Compare(a.name, b.name)) })
	return all
}

func (k recordKey) encode(group string) []byte {
	b := kbin.AppendString(kbin.AppendInt16(nil, int16(k.kind)), group)
	if k.named() {
		return kbin.AppendString(b, k.name)
	}
	return append(b, k.name...) // of shareStateKey; others have none
}

// named reports whether the record belongs to a member or a regular expression.
func (k recordKey) named() bool {
	switch k.kind {
	case memberKey, targetKey, currentKey, patternKey, streamsMemberKey, streamsTargetKey, streamsCurrentKey,
		shareMemberKey, shareTargetKey, shareCurrentKey:
		return true
	}
	return false
}

func appendPattern(b []byte, p *pattern) []byte {
	b = appendStrings(b, p.topics)
	b = kbin.AppendInt64(b, 0) // Kafka's version of the cluster's metadata: any is older
	return append(kbin.AppendInt64(b, p.at), 0)
}

func appendStrings(b []byte, s []string) []byte {
	return appendList(b, s, kbin.AppendCompactString)
}

func appendMember(b []byte, m *consumer) []byte {
	b = kbin.AppendCompactNullableString(b, m.instance)
	b = kbin.AppendCompactNullableString(b, m.rack)
	b = kbin.AppendCompactString(b, m.client.ID)
	b = kbin.AppendCompactString(b, m.client.Host)
	b = appendStrings(b, m.topics)
	b = kbin.AppendCompactNullableString(b, &m.regex)
	b = kbin.AppendInt32(b, int32(m.rebalance.Milliseconds()))
	b = kbin.AppendCompactNullableString(b, orNil(m.assignor))
	if m.classic == nil {
		return append(b, 0)
	}
	side := m.classic.appendTo([]byte{1}) // 1: not null
	b = kbin.AppendUvarint(append(b, 1, 0), uint32(len(side)))
	return append(b, side...)
}

func orNil(s string) *string {
	if s == "" {
		return nil
	}
	return &s
}

func appendCurrent(b []byte, m *consumer) []byte {
	b = kbin.AppendInt32(b, m.epoch)
	b = kbin.AppendInt32(b, m.previous)
	b = kbin.AppendInt8(b, int8(m.state))
	b = appendTopics(b, m.held, refOfHolding, ownedPartition.appendSince)
	b = appendTopics(b, m.revoking, refOfHolding, ownedPartition.appendSince)
	return append(b, 0)
}

func (h ownedPartition) appendSince(b []byte) []byte { return kbin.AppendInt32(b, h.since) }

// appendTopics writes sorted partitions by topic. With since, each topic has a tag with the epochs
// in which the member got its partitions.
func appendTopics[T any](b []byte, all []T, of func(T) ref, since func(T, []byte) []byte) []byte {
	topics := 0
	byTopic(all, of, func(record.TopicID, []T) { topics++ })
	b = kbin.AppendCompactArrayLen(b, topics)
	byTopic(all, of, func(topic record.TopicID, some []T) {
		b = kbin.AppendCompactArrayLen(append(b, topic[:]...), len(some))
		for _, v := range some {
			b = kbin.AppendInt32(b, of(v).partition)
		}
		if since == nil {
			b = append(b, 0)
			return
		}
		epochs := kbin.AppendCompactArrayLen(nil, len(some))
		for _, v := range some {
			epochs = since(v, epochs)
		}
		b = append(kbin.AppendUvarint(append(b, 1, 0), uint32(len(epochs))), epochs...)
	})
	return b
}

// consumerRecord is a record of a group of the consumer protocol. Only the fields of its kind are
// set. A tombstone has none.
type consumerRecord struct {
	recordKey
	gone    bool
	epoch   int32
	hash    uint64
	member  *consumer // for memberKey, targetKey and currentKey: the fields that the record has
	pattern *pattern
}

// decodeConsumer decodes a record whose key has one of the versions above.
func decodeConsumer(key, value []byte) (group string, r *consumerRecord, err error) {
	k := kbin.Reader{Src: key[2:]}
	r = &consumerRecord{recordKey: recordKey{kind: int(binary.BigEndian.Uint16(key))}, gone: value == nil}
	group = k.String()
	if r.named() {
		r.name = k.String()
	}
	if err := k.Complete(); err != nil {
		return "", nil, fmt.Errorf("%w: key of version %d: %w", errRecord, r.kind, err)
	}
	if r.gone || r.kind == partitionsKey {
		return group, r, nil
	}
	if err := valueVersion("consumer group", value, 0); err != nil {
		return "", nil, err
	}
	d := consumerReader{kbin.Reader{Src: value[2:]}}
	d.value(r)
	if err := d.Complete(); err != nil {
		return "", nil, fmt.Errorf("%w: value of group %q under key version %d: %w", errRecord, group, r.kind, err)
	}
	return group, r, nil
}
