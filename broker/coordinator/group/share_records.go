package group

import (
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kbin"

	"tidewater/broker/coordinator/share"
)

// The versions of keys in __consumer_offsets for share groups. All except the last are Kafka's.
// Their values have version 0, flexible.
const (
	shareMemberKey      = 10 // subscription and other properties of a member
	shareEpochKey       = 11 // the group's epoch, and the hash of its topics
	shareTargetEpochKey = 12 // the epoch of the targets
	shareTargetKey      = 13 // a member's target
	shareCurrentKey     = 14 // what a member has
	// shareStateKey is the state of the group for a partition. Key and value are those that Kafka
	// writes to a topic of its own, __share_group_state, with version 0
	// (docs/decisions/0013-share-groups.md). Kafka's brokers and tools ignore this key.
	shareStateKey = 932
)

// shareOrder is the order in which Kafka can load a share group's records, and the order in which
// they are removed.
var (
	shareOrder     = []int{shareMemberKey, shareEpochKey, shareTargetKey, shareTargetEpochKey, shareCurrentKey, shareStateKey}
	shareGoneOrder = []int{shareStateKey, shareCurrentKey, shareTargetKey, shareTargetEpochKey, shareMemberKey, shareEpochKey}
)

func isShareKey(kind int) bool { return slices.Contains(shareOrder, kind) }

// stateName returns the name for a partition's record in recordKey.
func stateName(r ref) string {
	return string(binary.BigEndian.AppendUint32(r.topic[:], uint32(r.partition)))
}

const stateNameBytes = 16 + 4

func refOfName(name string) (r ref) {
	copy(r.topic[:], name)
	r.partition = int32(binary.BigEndian.Uint32([]byte(name[len(r.topic):])))
	return r
}

// value implements protocol.
func (s *shareGroup) value(k recordKey) []byte {
	b := []byte{0, 0} // the value's version
	switch m := s.members[k.name]; k.kind {
	case shareEpochKey:
		return append(kbin.AppendInt64(kbin.AppendInt32(b, s.epoch), int64(s.hash)), 0)
	case shareTargetEpochKey:
		return append(kbin.AppendInt32(b, s.targetEpoch), 0)
	case shareStateKey:
		if kept := s.kept[refOfName(k.name)]; kept != nil {
			return kept.AppendTo(nil)
		}
	case shareMemberKey:
		if m != nil {
			b = kbin.AppendCompactNullableString(b, m.rack)
			b = kbin.AppendCompactString(b, m.client.ID)
			b = kbin.AppendCompactString(b, m.client.Host)
			return append(appendStrings(b, m.topics), 0)
		}
	case shareTargetKey:
		if m != nil {
			return append(appendTopics(b, m.target, refOf, nil), 0)
		}
	case shareCurrentKey:
		if m != nil {
			b = kbin.AppendInt32(kbin.AppendInt32(b, m.epoch), m.previous)
			b = kbin.AppendInt8(b, int8(memberStable))
			return append(appendTopics(b, m.has, refOf, nil), 0)
		}
	}
	return nil
}

// shareRecord is a record of a share group. Only the fields of its kind are set. A tombstone has
// none.
type shareRecord struct {
	recordKey
	gone   bool
	epoch  int32
	hash   uint64
	member *shareMember
	kept   *share.State
	past   bool // from before a restore
}

// decodeShare decodes a record whose key has one of the versions above.
func decodeShare(key, value []byte) (group string, r *shareRecord, err error) {
	k := kbin.Reader{Src: key[2:]}
	r = &shareRecord{recordKey: recordKey{kind: int(binary.BigEndian.Uint16(key))}, gone: value == nil}
	group = k.String()
	if r.named() {
		r.name = k.String()
	} else if r.kind == shareStateKey {
		r.name = string(k.Span(stateNameBytes))
	}
	if err := k.Complete(); err != nil {
		return "", nil, fmt.Errorf("%w: key of version %d: %w", errRecord, r.kind, err)
	}
	if r.gone {
		return group, r, nil
	}
	if r.kind == shareStateKey {
		if r.kept, err = share.DecodeState(value); err != nil {
			return "", nil, fmt.Errorf("%w: group %q: %w", errRecord, group, err)
		}
		return group, r, nil
	}
	if err := valueVersion("share group", value, 0); err != nil {
		return "", nil, err
	}
	d := consumerReader{kbin.Reader{Src: value[2:]}}
	d.share(r)
	if err := d.Complete(); err != nil {
		return "", nil, fmt.Errorf("%w: value of group %q under key version %d: %w", errRecord, group, r.kind, err)
	}
	return group, r, nil
}

func (d *consumerReader) share(r *shareRecord) {
	switch r.kind {
	case shareEpochKey:
		r.epoch, r.hash = d.Int32(), uint64(d.Int64())
	case shareTargetEpochKey:
		r.epoch = d.Int32()
	case shareMemberKey:
		r.member = &shareMember{rack: d.CompactNullableString(), client: Client{ID: d.CompactString(), Host: d.CompactString()}, topics: d.strings()}
	case shareTargetKey:
		r.member = &shareMember{target: d.refs()}
	case shareCurrentKey:
		r.member = &shareMember{epoch: d.Int32(), previous: d.Int32()}
		d.Int8() // there is only one state
		r.member.has = d.refs()
	}
	d.tags(nil)
}

func (d *consumerReader) refs() (out []ref) {
	for _, h := range d.topics() {
		out = append(out, h.ref)
	}
	return out
}

// loadedShares are the newest records of a share group, by key.
type loadedShares map[recordKey]*shareRecord

// member returns what a record of this kind has about a member.
func (l loadedShares) member(kind int, id string) shareMember {
	if r := l[recordKey{kind, id}]; r != nil {
		return *r.member
	}
	return shareMember{}
}
