package group

import (
	"encoding/binary"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// The versions of keys in __consumer_offsets for streams groups. Values have version 0, flexible.
const (
	streamsEpochKey       = 17 // the group's epoch, hash of its topics, and settings
	streamsMemberKey      = 19 // properties of a member
	streamsTargetEpochKey = 20 // the epoch of the targets
	streamsTargetKey      = 21 // a member's target
	streamsCurrentKey     = 22 // tasks and state of a member
	streamsTopologyKey    = 23 // the application's topology
)

func isStreamsKey(kind int) bool { return kind >= streamsEpochKey && kind <= streamsTopologyKey }

// standbysSetting is the name of the only setting on which an assignment depends.
const standbysSetting = "num.standby.replicas"

// streamsRank is recordKey.rank for these records. All of them come after the tombstone of an
// earlier classic group, because Kafka does not load them for a group of another type.
func streamsRank(kind int, gone bool) int {
	if gone {
		return slices.Index([]int{streamsCurrentKey, streamsTargetKey, streamsTargetEpochKey, streamsMemberKey, streamsEpochKey, streamsTopologyKey}, kind)
	}
	return 200 + slices.Index([]int{streamsMemberKey, streamsTopologyKey, streamsEpochKey, streamsTargetKey, streamsTargetEpochKey, streamsCurrentKey}, kind)
}

// value implements protocol.
func (s *streamsGroup) value(k recordKey) []byte {
	b := []byte{0, 0} // the value's version
	switch m := s.members[k.name]; k.kind {
	case streamsEpochKey:
		return appendStreamsEpoch(b, s.streams)
	case streamsTargetEpochKey:
		return append(kbin.AppendInt32(b, s.targetEpoch), 0)
	case streamsTopologyKey:
		if s.topology != nil {
			return appendTopology(b, s.topology)
		}
	case streamsMemberKey:
		if m != nil {
			return appendStreamsMember(b, m)
		}
	case streamsTargetKey:
		if m != nil {
			return append(appendTasks(b, &m.target, false), 0)
		}
	case streamsCurrentKey:
		if m != nil {
			b = kbin.AppendInt32(kbin.AppendInt32(b, m.epoch), m.previous)
			b = kbin.AppendInt8(b, int8(m.state)+1) // Kafka counts these from 1, but those of consumers from 0
			return append(appendTasks(appendTasks(b, &m.has, true), &m.revoking, true), 0)
		}
	}
	return nil
}

func appendStreamsEpoch(b []byte, s *streams) []byte {
	b = kbin.AppendInt64(kbin.AppendInt32(b, s.epoch), int64(s.hash))
	if s.validated == noEpoch {
		b = append(b, 1)
	} else {
		b = kbin.AppendInt32(append(b, 2, 0, 4), s.validated)
	}
	settings := appendList(nil, []keyValue{{standbysSetting, strconv.Itoa(s.standbys)}}, appendPair)
	return append(kbin.AppendUvarint(append(b, 1), uint32(len(settings))), settings...)
}

func appendList[T any](b []byte, list []T, one func([]byte, T) []byte) []byte {
	b = kbin.AppendCompactArrayLen(b, len(list))
	for _, v := range list {
		b = one(b, v)
	}
	return b
}

func appendPair(b []byte, p keyValue) []byte {
	return append(kbin.AppendCompactString(kbin.AppendCompactString(b, p.key), p.value), 0)
}

func appendStreamsMember(b []byte, m *streamsMember) []byte {
	b = kbin.AppendCompactNullableString(b, nil) // no static members yet
	b = kbin.AppendCompactNullableString(b, m.rack)
	b = kbin.AppendCompactString(kbin.AppendCompactString(b, m.client.ID), m.client.Host)
	b = kbin.AppendInt32(kbin.AppendInt32(b, int32(m.rebalance.Milliseconds())), m.topology)
	b = kbin.AppendCompactString(b, m.process)
	if m.endpoint == nil {
		b = kbin.AppendInt8(b, -1)
	} else {
		b = kbin.AppendCompactString(append(b, 1), m.endpoint.host)
		b = append(kbin.AppendUint16(b, m.endpoint.port), 0)
	}
	return append(appendList(b, m.tags, appendPair), 0)
}

// appendTasks writes the tasks of the three roles. With since, active tasks have a tag with the
// epochs in which the member got them.
func appendTasks(b []byte, ts *tasks, since bool) []byte {
	for r := range ts {
		left := ts[r]
		b = appendList(b, ts.wire(r), func(b []byte, ids kmsg.TaskIDs) []byte {
			b = appendList(kbin.AppendCompactString(b, ids.SubtopologyID), ids.Partitions, kbin.AppendInt32)
			some := left[:len(ids.Partitions)]
			left = left[len(some):]
			if !since || r != activeRole {
				return append(b, 0)
			}
			epochs := appendList(nil, some, func(b []byte, t task) []byte { return kbin.AppendInt32(b, t.since) })
			return append(kbin.AppendUvarint(append(b, 1, 0), uint32(len(epochs))), epochs...)
		})
	}
	return b
}

func appendTopology(b []byte, t *topology) []byte {
	return append(appendList(kbin.AppendInt32(b, t.Epoch), t.Subtopologies, appendSubtopology), 0)
}

func appendSubtopology(b []byte, s subtopology) []byte {
	b = appendStrings(kbin.AppendCompactString(b, s.SubtopologyID), s.SourceTopics)
	b = appendStrings(b, s.SourceTopicRegex)
	b = appendList(b, s.StateChangelogTopics, appendTopicInfo)
	b = appendStrings(b, s.RepartitionSinkTopics)
	b = appendList(b, s.RepartitionSourceTopics, appendTopicInfo)
	b = appendList(b, s.CopartitionGroups, func(b []byte, g kmsg.StreamsGroupHeartbeatRequestTopologySubtopologyCopartitionGroup) []byte {
		for _, indexes := range [][]int16{g.SourceTopics, g.SourceTopicRegex, g.RepartitionSourceTopics} {
			b = appendList(b, indexes, kbin.AppendInt16)
		}
		return append(b, 0)
	})
	return append(b, 0)
}

func appendTopicInfo(b []byte, t kmsg.TopicInfo) []byte {
	b = kbin.AppendInt16(kbin.AppendInt32(kbin.AppendCompactString(b, t.Topic), t.NumPartitions), t.ReplicationFactor)
	b = appendList(b, t.Configs, func(b []byte, c kmsg.TopicInfoConfig) []byte { return appendPair(b, keyValue{c.Key, c.Value}) })
	return append(b, 0)
}

// streamsRecord is a record of a streams group. Only the fields of its kind are set. A tombstone
// has none.
type streamsRecord struct {
	recordKey
	gone   bool
	group  *streams       // for streamsEpochKey, streamsTargetEpochKey and streamsTopologyKey: the fields that the record has
	member *streamsMember // for the other keys
}

// decodeStreams decodes a record whose key has one of the versions above.
func decodeStreams(key, value []byte) (group string, r *streamsRecord, err error) {
	k := kbin.Reader{Src: key[2:]}
	r = &streamsRecord{recordKey: recordKey{kind: int(binary.BigEndian.Uint16(key))}, gone: value == nil}
	group = k.String()
	if r.named() {
		r.name = k.String()
	}
	if err := k.Complete(); err != nil {
		return "", nil, fmt.Errorf("%w: key of version %d: %w", errRecord, r.kind, err)
	}
	if r.gone {
		return group, r, nil
	}
	if err := valueVersion("streams group", value, 0); err != nil {
		return "", nil, err
	}
	d := consumerReader{kbin.Reader{Src: value[2:]}}
	d.streams(r)
	if err := d.Complete(); err != nil {
		return "", nil, fmt.Errorf("%w: value of group %q under key version %d: %w", errRecord, group, r.kind, err)
	}
	return group, r, nil
}

func (d *consumerReader) streams(r *streamsRecord) {
	switch r.kind {
	case streamsEpochKey:
		r.group = &streams{epoch: d.Int32(), hash: uint64(d.Int64()), validated: noEpoch}
		d.tags(func(tag uint32, v *consumerReader) {
			switch tag {
			case 0:
				r.group.validated = v.Int32()
			case 1:
				for _, p := range readList(v, (*consumerReader).pair) {
					if p.key == standbysSetting {
						r.group.standbys, _ = strconv.Atoi(p.value) // an invalid number counts as 0, and leads to a new epoch
					}
				}
			}
		})
		return
	case streamsTargetEpochKey:
		r.group = &streams{targetEpoch: d.Int32()}
	case streamsTopologyKey:
		r.group = &streams{topology: &topology{Epoch: d.Int32(), Subtopologies: readList(d, (*consumerReader).subtopology)}}
	case streamsMemberKey:
		r.member = d.streamsMember()
	case streamsTargetKey:
		r.member = &streamsMember{target: d.tasks()}
	case streamsCurrentKey:
		r.member = &streamsMember{epoch: d.Int32(), previous: d.Int32(), state: memberState(d.Int8() - 1)}
		r.member.has, r.member.revoking = d.tasks(), d.tasks()
	}
	d.tags(nil)
}

func readList[T any](d *consumerReader, one func(*consumerReader) T) (out []T) {
	for n := d.CompactArrayLen(); n > 0 && d.Ok(); n-- {
		out = append(out, one(d))
	}
	return out
}

func (d *consumerReader) pair() keyValue {
	p := keyValue{d.CompactString(), d.CompactString()}
	d.tags(nil)
	return p
}

func (d *consumerReader) streamsMember() *streamsMember {
	d.CompactNullableString() // a static member's instance
	m := &streamsMember{rack: d.CompactNullableString(), client: Client{ID: d.CompactString(), Host: d.CompactString()},
		rebalance: time.Duration(d.Int32()) * time.Millisecond, topology: d.Int32(), process: d.CompactString()}
	if d.Int8() > 0 {
		m.endpoint = &endpoint{d.CompactString(), d.Uint16()}
		d.tags(nil)
	}
	m.tags = readList(d, (*consumerReader).pair)
	return m
}

func (d *consumerReader) tasks() (out tasks) {
	for r := range out {
		for n := d.CompactArrayLen(); n > 0 && d.Ok(); n-- {
			name, first := d.CompactString(), len(out[r])
			for _, p := range readList(d, (*consumerReader).int32) {
				out[r] = append(out[r], task{subtopology: name, partition: p})
			}
			d.tags(func(tag uint32, v *consumerReader) {
				if epochs := readList(v, (*consumerReader).int32); tag == 0 && len(epochs) == len(out[r])-first {
					for i, e := range epochs {
						out[r][first+i].since = e
					}
				}
			})
		}
	}
	out.sort()
	return out
}

func (d *consumerReader) int32() int32 { return d.Int32() }
func (d *consumerReader) int16() int16 { return d.Int16() }

func (d *consumerReader) subtopology() (s subtopology) {
	s.SubtopologyID, s.SourceTopics, s.SourceTopicRegex = d.CompactString(), d.strings(), d.strings()
	s.StateChangelogTopics = readList(d, (*consumerReader).topicInfo)
	s.RepartitionSinkTopics = d.strings()
	s.RepartitionSourceTopics = readList(d, (*consumerReader).topicInfo)
	s.CopartitionGroups = readList(d, func(d *consumerReader) (g kmsg.StreamsGroupHeartbeatRequestTopologySubtopologyCopartitionGroup) {
		g.SourceTopics, g.SourceTopicRegex = readList(d, (*consumerReader).int16), readList(d, (*consumerReader).int16)
		g.RepartitionSourceTopics = readList(d, (*consumerReader).int16)
		d.tags(nil)
		return g
	})
	d.tags(nil)
	return s
}

func (d *consumerReader) topicInfo() kmsg.TopicInfo {
	t := kmsg.TopicInfo{Topic: d.CompactString(), NumPartitions: d.Int32(), ReplicationFactor: d.Int16()}
	for _, p := range readList(d, (*consumerReader).pair) {
		t.Configs = append(t.Configs, kmsg.TopicInfoConfig{Key: p.key, Value: p.value})
	}
	d.tags(nil)
	return t
}
