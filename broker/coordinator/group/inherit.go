package group

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/coordinator"
	"tidewater/internal/record"
)

// On a read replica, a group that has committed no offset for a partition gets the one that it has
// on the source (Config.Inherited). A promote goes the other way: the promoted cluster has the
// source's log, and adopts what the groups committed on the replica.

// Commit is a committed offset of a group.
type Commit struct {
	Topic     string
	Partition int32
	Offset    int64
	Metadata  string
	TimeMs    int64 // of the commit, since the Unix epoch
	// Epoch is the leader epoch of the last record read, 0 or less if it is unknown. TopicID is zero
	// unless a read replica has stored it. Only Coordinator.Commits sets these two.
	Epoch   int32
	TopicID record.TopicID
}

// InheritedOffsets are the offsets that a group has on the source of a read replica.
type InheritedOffsets struct {
	// Offsets are sorted by topic and partition.
	Offsets []Commit
	// Incomplete says that the group may have more. A client that needs one of them has to try again:
	// without an offset, it would skip records or read all of them again.
	Incomplete bool
}

// WantedOffsets lists partitions by topic. nil stands for all.
type WantedOffsets map[string][]int32

// among returns the wanted offsets. Its time does not depend on the others.
func (w WantedOffsets) among(all map[topicPartition]offset) map[topicPartition]offset {
	if w == nil {
		return all
	}
	found := map[topicPartition]offset{}
	for topic, partitions := range w {
		for _, p := range partitions {
			if o, ok := all[topicPartition{topic, p}]; ok {
				found[topicPartition{topic, p}] = o
			}
		}
	}
	return found
}

// lacking returns the partitions for which an answer has no offset.
func lacking(names []topicName, answer []kmsg.OffsetFetchResponseGroupTopic) WantedOffsets {
	wanted := WantedOffsets{}
	for i, t := range answer {
		for _, p := range t.Partitions {
			if p.Offset < 0 && p.ErrorCode == 0 {
				wanted[names[i].name] = append(wanted[names[i].name], p.Partition)
			}
		}
	}
	return wanted
}

// inherit adds a group's offsets on the source to the answer of an OffsetFetch, where the group has
// none here. topics are those of the request, unless it asks for all.
func (c *Config) inherit(version int16, all bool, topics []topicName, a *kmsg.OffsetFetchResponseGroup) {
	if c.Inherited == nil || a.ErrorCode != 0 {
		return
	}
	// A request can name a group once for each partition, so none may cost all offsets of the group.
	var wanted WantedOffsets
	if !all {
		wanted = lacking(topics, a.Topics)
	}
	from := c.Inherited(a.Group, wanted)
	unknown := all && from.Incomplete
	if all {
		a.Topics, topics = c.withInherited(version, a.Topics, from.Offsets)
	}
	for i, t := range a.Topics {
		for j := range t.Partitions {
			p := &t.Partitions[j]
			if p.Offset >= 0 || p.ErrorCode != 0 {
				continue
			}
			n, found := slices.BinarySearchFunc(from.Offsets, topicPartition{topics[i].name, p.Partition}, func(o Commit, p topicPartition) int {
				return topicPartition{o.Topic, o.Partition}.compare(p)
			})
			if found {
				p.Offset, p.Metadata = from.Offsets[n].Offset, new(from.Offsets[n].Metadata)
			}
			unknown = unknown || !found && from.Incomplete
		}
	}
	if unknown {
		*a = kmsg.OffsetFetchResponseGroup{Group: a.Group, ErrorCode: kerr.CoordinatorLoadInProgress.Code}
	}
}

// withInherited adds the partitions of inherited to the answer of allOffsets, without offsets.
func (c *Config) withInherited(version int16, own []kmsg.OffsetFetchResponseGroupTopic,
	inherited []Commit,
) (out []kmsg.OffsetFetchResponseGroupTopic, names []topicName) {
	all := map[topicPartition]kmsg.OffsetFetchResponseGroupTopicPartition{}
	for _, o := range inherited {
		all[topicPartition{o.Topic, o.Partition}] = noOffset(o.Partition, 0)
	}
	for _, t := range own {
		for _, p := range t.Partitions {
			all[topicPartition{t.Topic, p.Partition}] = p
		}
	}
	for _, p := range slices.SortedFunc(maps.Keys(all), topicPartition.compare) {
		if n := len(out); n == 0 || out[n-1].Topic != p.topic {
			t, known := kmsg.OffsetFetchResponseGroupTopic{Topic: p.topic}, true
			if version >= topicIDVersion {
				t.TopicID, known = c.topicID(p.topic)
			}
			if !known {
				continue
			}
			out, names = append(out, t), append(names, topicName{name: p.topic})
		}
		last := &out[len(out)-1]
		last.Partitions = append(last.Partitions, all[p])
	}
	return out, names
}

// Commits returns the offsets that a group has committed in this cluster, as OffsetFetch would.
// The error is a Kafka error.
func (c *Coordinator) Commits(id string) (list []Commit, err error) {
	c.With(id, func(k *core) {
		g := k.groups[id]
		if err = kerr.ErrorForCode(k.blocked(id)); err != nil || g == nil {
			return
		}
		for _, p := range slices.SortedFunc(maps.Keys(g.offsets), topicPartition.compare) {
			if o, ok := k.cfg.current(p, g.offsets[p]); ok {
				list = append(list, Commit{Topic: p.topic, Partition: p.partition, Offset: o.offset, Metadata: o.metadata, TimeMs: o.committed,
					Epoch: o.epoch, TopicID: o.origin.Topic})
			}
		}
	})
	return list, err
}

// Adopt commits the offsets that a group had on a read replica, where they are newer than those
// here and the group has no members. all is false if an offset here stays and differs. An
// offset without a time replaces none. A second call changes nothing. The error is a Kafka error or
// that of the context.
func (c *Coordinator) Adopt(ctx context.Context, id string, offsets []Commit) (all bool, err error) {
	type outcome struct {
		all  bool
		code int16
	}
	o, err := coordinator.Wait(ctx, func(done func(outcome)) {
		c.With(id, func(k *core) {
			k.adopt(c.cfg.Now(), id, offsets, func(all bool, code int16) { k.tell(func() { done(outcome{all, code}) }) })
		})
	})
	if err != nil {
		return false, err
	}
	return o.all, kerr.ErrorForCode(o.code)
}

// adopt is Adopt in the core of the group.
func (c *core) adopt(now time.Time, id string, offsets []Commit, done func(all bool, code int16)) {
	code, g := c.unavailable(id), c.groups[id]
	switch {
	case code != 0 || g == nil:
	case g.restoredAbove() || g.state == dead:
		code = kerr.CoordinatorLoadInProgress.Code
	case g.shares() != nil:
		code = kerr.GroupIDNotFound.Code
	}
	if code != 0 {
		done(false, code)
		return
	}
	g = c.groupOf(id, payer{}, now)
	// A group that still had members on the source may have run on both sides. Its members there must
	// not skip what only those on the replica have read, so it keeps the source's offsets.
	all, active := true, g.state != empty
	var adopted []commitOffset
	for _, o := range offsets {
		p := topicPartition{o.Topic, o.Partition}
		here, has := g.offsets[p]
		// The promote may have lost records that the replica served, like any restore.
		theirs := c.cfg.withinLog(p, offset{offset: o.Offset, epoch: cmp.Or(o.Epoch, -1), metadata: o.Metadata, committed: now.UnixMilli(), expires: -1})
		topic, _ := c.cfg.topicID(p.topic)
		switch partitions, known := c.cfg.partitionCount(p.topic); {
		case !known || p.partition >= partitions: // the source has deleted the topic
		case !o.TopicID.IsZero() && o.TopicID != topic: // and created it again
		case has && here.offset == theirs.offset:
		case g.unstable[p] > 0 || g.committing[p] > 0 && o.TimeMs == 0 || has && (active || o.TimeMs <= here.committed):
			all = false
		default:
			adopted = append(adopted, commitOffset{p, theirs})
		}
	}
	if len(adopted) == 0 {
		c.dropUnused(g)
		done(all, 0)
		return
	}
	g.writeOffsets(c, now, payer{}, adopted, func(code int16) { done(all, code) })
}
