package group

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/internal/record"
)

// The record formats of __consumer_offsets are Kafka's. A key begins with a
// version that says what it is: 0 and 1 an offset commit, 2 a classic group's
// metadata, those of consumer_records.go a consumer group's. A nil value is a
// tombstone.
const (
	offsetKeyVersion   = 1
	offsetValueVersion = 3
	groupKeyVersion    = 2
	groupValueVersion  = 3
	// The newest versions that are read: 4 is 3 with tagged fields.
	offsetValueVersionMax = 4
	groupValueVersionMax  = 4
)

// errRecord: a record of __consumer_offsets that cannot be read.
var errRecord = errors.New("record of __consumer_offsets is not readable")

// kv is one record to write; a nil value is a tombstone.
type kv struct{ key, value []byte }

// topicPartition is a partition of a topic.
type topicPartition struct {
	topic     string
	partition int32
}

// offset is one committed offset.
type offset struct {
	offset    int64
	epoch     int32 // -1 for unknown
	metadata  string
	committed int64 // milliseconds since the Unix epoch
	// expires is set by clients that name a retention (OffsetCommit up to v4),
	// else -1.
	expires int64
	// at is where its record lies: of two the later one counts, also when that of a
	// transaction comes to count after it.
	at record.Offset
	// past: it was committed before a restore, and may lie above the log's end.
	past bool
	// copied: a cluster link has stored it, and may replace it (copies.go).
	copied bool
	// origin is set on a read replica (followed.go).
	origin Origin
}

// isOffset tells keys of offset commits from others.
func isOffset(key []byte) bool { return binary.BigEndian.Uint16(key) <= offsetKeyVersion }

func offsetKey(group string, p topicPartition) []byte {
	k := kmsg.OffsetCommitKey{Version: offsetKeyVersion, Group: group, Topic: p.topic, Partition: p.partition}
	return k.AppendTo(nil)
}

func offsetRecord(group string, p topicPartition, o offset) kv {
	v := kmsg.OffsetCommitValue{Version: offsetValueVersion, Offset: o.offset, LeaderEpoch: o.epoch,
		Metadata: o.metadata, CommitTimestamp: o.committed}
	if o.origin != (Origin{}) {
		putOrigin(&v, o)
	} else if o.copied {
		v.Version = offsetValueVersionMax
		v.UnknownTags.Set(copiedTag, nil)
	} else if o.expires >= 0 { // only version 1 has a place for it, as in Kafka
		v.Version, v.ExpireTimestamp = 1, o.expires
	}
	return kv{offsetKey(group, p), v.AppendTo(nil)}
}

func groupKey(group string) []byte {
	k := kmsg.GroupMetadataKey{Version: groupKeyVersion, Group: group}
	return k.AppendTo(nil)
}

// record is the group as it will be with the given assignments, by member.
func (s *classicGroup) record(now time.Time, assignments map[string][]byte) kv {
	v := kmsg.GroupMetadataValue{Version: groupValueVersion, ProtocolType: s.g.protocolType, Generation: s.generation,
		Protocol: s.protocolOrNil(), Leader: s.leaderOrNil(), CurrentStateTimestamp: now.UnixMilli()}
	for _, m := range s.members {
		v.Members = append(v.Members, kmsg.GroupMetadataValueMember{MemberID: m.id, InstanceID: m.instance,
			ClientID: m.client.ID, ClientHost: m.client.Host,
			RebalanceTimeoutMillis: int32(m.rebalance.Milliseconds()), SessionTimeoutMillis: int32(m.session.Milliseconds()),
			Subscription: notNil(m.metadata(s.protocolName)), Assignment: notNil(assignments[m.id])})
	}
	return kv{groupKey(s.g.id), v.AppendTo(nil)}
}

// notNil: Kafka's byte fields of a group's metadata cannot be null.
func notNil(b []byte) []byte {
	if b == nil {
		return []byte{}
	}
	return b
}

// decodedRecord is what a record says. Exactly one of offset, meta, consumer, streams and
// share is set, none for a tombstone of the former two.
type decodedRecord struct {
	group          string
	isMeta         bool
	topicPartition topicPartition
	offset         *offset
	meta           *kmsg.GroupMetadataValue
	// consumer is a record of a group of the consumer protocol.
	consumer *consumerRecord
	streams  *streamsRecord // the same of a streams group
	share    *shareRecord   // and of a share group
}

// decodeRecord reads a record; known is false for keys of versions that this
// build does not know, which are left alone.
func decodeRecord(key, value []byte) (d decodedRecord, known bool, err error) {
	if len(key) < 2 {
		return d, false, fmt.Errorf("%w: key of %d bytes", errRecord, len(key))
	}
	switch version := binary.BigEndian.Uint16(key); version {
	case 0, 1:
		d, err = decodeOffset(key, value)
		return d, true, err
	case 2:
		d, err = decodeGroup(key, value)
		return d, true, err
	case epochKey, partitionsKey, memberKey, targetEpochKey, targetKey, currentKey, patternKey:
		d.group, d.consumer, err = decodeConsumer(key, value)
		return d, true, err
	case shareMemberKey, shareEpochKey, shareTargetEpochKey, shareTargetKey, shareCurrentKey, shareStateKey:
		d.group, d.share, err = decodeShare(key, value)
		return d, true, err
	case streamsEpochKey, streamsMemberKey, streamsTargetEpochKey, streamsTargetKey, streamsCurrentKey, streamsTopologyKey:
		d.group, d.streams, err = decodeStreams(key, value)
		return d, true, err
	}
	return d, false, nil
}

func decodeOffset(key, value []byte) (d decodedRecord, err error) {
	var k kmsg.OffsetCommitKey
	if err := k.ReadFrom(key); err != nil {
		return d, fmt.Errorf("%w: offset key: %w", errRecord, err)
	}
	d.group, d.topicPartition = k.Group, topicPartition{k.Topic, k.Partition}
	if value == nil {
		return d, nil
	}
	if err := valueVersion("offset", value, offsetValueVersionMax); err != nil {
		return d, err
	}
	var v kmsg.OffsetCommitValue
	if err := v.ReadFrom(value); err != nil {
		return d, fmt.Errorf("%w: offset value of group %q: %w", errRecord, d.group, err)
	}
	d.offset = &offset{offset: v.Offset, epoch: -1, metadata: v.Metadata, committed: v.CommitTimestamp, expires: -1}
	if v.Version >= 3 {
		d.offset.epoch = v.LeaderEpoch
	}
	if v.Version == 1 {
		d.offset.expires = v.ExpireTimestamp
	}
	readOrigin(&v, d.offset)
	v.UnknownTags.Each(func(tag uint32, _ []byte) { d.offset.copied = d.offset.copied || tag == copiedTag })
	return d, nil
}

func decodeGroup(key, value []byte) (d decodedRecord, err error) {
	var k kmsg.GroupMetadataKey
	if err := k.ReadFrom(key); err != nil {
		return d, fmt.Errorf("%w: group key: %w", errRecord, err)
	}
	d.group, d.isMeta = k.Group, true
	if value == nil {
		return d, nil
	}
	if err := valueVersion("group metadata", value, groupValueVersionMax); err != nil {
		return d, err
	}
	var v kmsg.GroupMetadataValue
	if err := v.ReadFrom(value); err != nil {
		return d, fmt.Errorf("%w: metadata of group %q: %w", errRecord, d.group, err)
	}
	// Bytes and tags point into the read buffer, and would keep all of it in memory.
	v.UnknownTags = kmsg.Tags{}
	for i := range v.Members {
		m := &v.Members[i]
		m.Subscription, m.Assignment, m.UnknownTags = bytes.Clone(m.Subscription), bytes.Clone(m.Assignment), kmsg.Tags{}
	}
	d.meta = &v
	return d, nil
}

func valueVersion(what string, value []byte, newest uint16) error {
	if len(value) < 2 {
		return fmt.Errorf("%w: %s value of %d bytes", errRecord, what, len(value))
	}
	if v := binary.BigEndian.Uint16(value); v > newest {
		return fmt.Errorf("%w: %s value has version %d, this build reads up to %d", errRecord, what, v, newest)
	}
	return nil
}
