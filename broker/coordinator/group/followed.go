package group

import (
	"encoding/binary"

	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/internal/record"
)

// The offsets of a read replica stay while its source replaces a topic, or goes back to a past
// time. The replica may be down when that happens. So each commit on a replica stores which log it
// refers to, and each read compares that with the log that the topic's name stands for now:
//
//	another topic id      the group has no offset
//	another incarnation   the offset is lowered to where the two logs begin to differ
//
// This does not depend on leader epochs, which some clients do not commit.

// Origin identifies a log of a read replica's source. It is zero for all other logs.
type Origin struct {
	Topic       record.TopicID
	Incarnation uint32
}

// FollowedLog is a partition of the source as a broker of a read replica knows it.
type FollowedLog struct {
	Origin
	// Epoch is the leader epoch that this broker would show to clients.
	Epoch record.LeaderEpoch
	// SharedEnd returns the first offset at which the log of an older incarnation may have other
	// records. ok is false if that is not known.
	SharedEnd func(incarnation uint32) (end record.Offset, ok bool)
}

// followed returns the log of a partition if a read replica follows it.
func (c *Config) followed(at topicPartition) (FollowedLog, bool) {
	if c.Followed == nil {
		return FollowedLog{}, false
	}
	return c.Followed(at.topic, at.partition)
}

// accept returns an offset that a client commits as it is stored.
func (c *Config) accept(at topicPartition, o offset) offset {
	log, _ := c.followed(at)
	o.origin = log.Origin
	return c.withinLog(at, o)
}

// current returns a stored offset as it applies to the log now. ok is false if it belongs to an
// earlier topic of the same name.
func (c *Config) current(at topicPartition, o offset) (_ offset, ok bool) {
	log, followed := c.followed(at)
	switch {
	case !followed:
	case o.origin.Topic != log.Topic:
		return o, false
	case o.origin.Incarnation < log.Incarnation:
		// The epoch goes, too. The new log may use the same one for other records.
		if end, known := log.SharedEnd(o.origin.Incarnation); known {
			o.offset, o.epoch = min(o.offset, int64(end)), -1
		}
	}
	return c.withinLog(at, o), true
}

// originTag is the tagged field of an offset's value with the incarnation (4 bytes) and, as version
// 4 has no place for it, the time of expiry (8 bytes). It is far above Kafka's own tags. The
// topic's id is in Kafka's field for it.
const (
	originTag      = 10_000
	originTagBytes = 12
)

// putOrigin adds the origin of an offset to its value.
func putOrigin(v *kmsg.OffsetCommitValue, o offset) {
	v.Version, v.TopicID = offsetValueVersionMax, o.origin.Topic
	v.UnknownTags.Set(originTag, binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint32(nil, o.origin.Incarnation), uint64(o.expires)))
}

// readOrigin undoes putOrigin.
func readOrigin(v *kmsg.OffsetCommitValue, o *offset) {
	v.UnknownTags.Each(func(tag uint32, value []byte) {
		if tag == originTag && len(value) == originTagBytes {
			o.origin, o.expires = Origin{v.TopicID, binary.BigEndian.Uint32(value)}, int64(binary.BigEndian.Uint64(value[4:]))
		}
	})
}
