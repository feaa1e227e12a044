package group

import (
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/internal/record"
	"tidewater/security/auth"
)

// topicIDVersion is the version of OffsetCommit and OffsetFetch from which
// topics are named by id (KIP-848).
const topicIDVersion = 10

func (c *Coordinator) commit(now time.Time, cl Client, req *kmsg.OffsetCommitRequest, done func(kmsg.Response)) {
	topics := c.cfg.committedTopics(cl, req)
	c.withQuota(cl, auth.Read, req.Group, func(k *core) { k.commit(now, cl, req, topics, done) })
}

// committedTopics looks up the topics of an OffsetCommit, in their order.
func (c *Config) committedTopics(cl Client, req *kmsg.OffsetCommitRequest) []topicName {
	out := make([]topicName, len(req.Topics))
	for i, t := range req.Topics {
		out[i] = c.topicOf(cl, auth.Read, req.Version, t.Topic, t.TopicID)
	}
	return out
}

// commit handles OffsetCommit, from members and from clients that assign
// partitions themselves. It is answered when its record is committed.
func (c *core) commit(now time.Time, cl Client, req *kmsg.OffsetCommitRequest, topics []topicName, reply func(kmsg.Response)) {
	r, offsets := c.checkCommit(now, cl, req, topics)
	if code := c.canCommit(now, req, false); code != 0 {
		setCodes(r, code)
		offsets = nil
	}
	if len(offsets) == 0 {
		c.answer(reply, r)
		return
	}
	c.groupOf(req.Group, cl.payer(), now).writeOffsets(c, now, cl.payer(), offsets, func(code int16) {
		setCodes(r, commitCode(code))
		c.answer(reply, r)
	})
}

// writeOffsets writes offsets of a group to the log. who is the client that accounts for them.
func (g *group) writeOffsets(c *core, now time.Time, who payer, offsets []commitOffset, then func(code int16)) {
	release := g.reserveOffsets(who, offsets)
	records := make([]kv, len(offsets))
	for i, o := range offsets {
		records[i] = offsetRecord(g.id, o.topicPartition, o.offset)
		g.committing[o.topicPartition]++
	}
	var w *write
	w = c.write(g, now, records, func(_ time.Time, code int16) {
		release()
		g.storage.set(&g.stored, who, g.stored.bytes)
		for i, o := range offsets {
			o.offset.at = w.base + record.Offset(i)
			g.committed(o.topicPartition)
			if code == 0 {
				g.keep(o.topicPartition, o.offset)
			}
		}
		if code != 0 {
			c.dropUnused(g)
		}
		then(code)
	})
	w.refusable = true
}

func commitCode(code int16) int16 {
	if code == kerr.MessageTooLarge.Code {
		return kerr.InvalidCommitOffsetSize.Code
	}
	return code
}

// setCodes sets the code of all partitions that have no error yet.
func setCodes(r *kmsg.OffsetCommitResponse, code int16) {
	for i := range r.Topics {
		for j := range r.Topics[i].Partitions {
			if p := &r.Topics[i].Partitions[j]; p.ErrorCode == 0 {
				p.ErrorCode = code
			}
		}
	}
}

// canCommit checks whether the client may commit for the group. It returns 0 or the code for the
// client.
func (c *core) canCommit(now time.Time, req *kmsg.OffsetCommitRequest, transactional bool) int16 {
	if code := c.blocked(req.Group); code != 0 {
		return code
	}
	g := c.groups[req.Group]
	switch {
	case g == nil && req.Generation < 0:
		return 0
	case g == nil:
		return kerr.IllegalGeneration.Code
	case g.state == dead:
		return kerr.CoordinatorNotAvailable.Code
	// A producer that names no member may commit for any group, as before KIP-447.
	case transactional && req.Generation < 0 && req.MemberID == "" && req.InstanceID == nil:
		return 0
	}
	return g.protocol.canCommit(now, req, transactional)
}

type commitOffset struct {
	topicPartition topicPartition
	offset         offset
}

// checkCommit prepares the answer, and returns the offsets that can be committed.
func (c *core) checkCommit(now time.Time, cl Client, req *kmsg.OffsetCommitRequest, topics []topicName) (*kmsg.OffsetCommitResponse, []commitOffset) {
	r := req.ResponseKind().(*kmsg.OffsetCommitResponse)
	var good []commitOffset
	recordBytes, added := 0, int64(0) // of good: in the log, and in memory
	g, expires := c.groups[req.Group], int64(-1)
	if req.Version <= 4 && req.RetentionTimeMillis >= 0 {
		expires = now.UnixMilli() + req.RetentionTimeMillis
	}
	mayBeMember := g != nil && c.checkIDs(req.Group, req.MemberID, nil) == nil // staleCommit hashes the id for each partition
	for i, t := range req.Topics {
		name, code := topics[i].name, topics[i].code
		partitions, known := c.cfg.partitionCount(name)
		switch {
		case c.refuses != 0:
			code = c.refuses // of all topics, also of those that do not exist
		case code == 0 && !known:
			code = kerr.UnknownTopicOrPartition.Code
		}
		out := kmsg.OffsetCommitResponseTopic{Topic: t.Topic, TopicID: t.TopicID}
		for _, p := range t.Partitions {
			o := offset{offset: p.Offset, epoch: -1, committed: now.UnixMilli(), expires: expires}
			if req.Version >= 6 {
				o.epoch = p.LeaderEpoch
			}
			if p.Metadata != nil {
				o.metadata = *p.Metadata
			}
			pcode, stale := code, int16(0)
			if mayBeMember {
				stale = g.protocol.staleCommit(req, name, p.Partition)
			}
			switch {
			case code != 0:
			case stale != 0:
				pcode = stale
			case p.Partition < 0 || p.Partition >= partitions:
				pcode = kerr.UnknownTopicOrPartition.Code
			case len(o.metadata) > c.cfg.MetadataBytesMax:
				pcode = kerr.OffsetMetadataTooLarge.Code
			case recordBytes > commitBytesMax: // the whole commit is refused below
			case !c.mayKeep(cl, req.Group, g, topicPartition{name, p.Partition}, o, added):
				pcode = kerr.GroupMaxSizeReached.Code
				c.warnFull(now)
			default:
				at := topicPartition{name, p.Partition}
				added += g.growth(req.Group, at, o)
				recordBytes += offsetRecordBytes(req.Group, at, o.metadata)
				good = append(good, commitOffset{at, c.cfg.accept(at, o)})
			}
			out.Partitions = append(out.Partitions, kmsg.OffsetCommitResponseTopicPartition{Partition: p.Partition, ErrorCode: pcode})
		}
		r.Topics = append(r.Topics, out)
	}
	if recordBytes > commitBytesMax {
		setCodes(r, kerr.InvalidCommitOffsetSize.Code)
		return r, nil
	}
	return r, good
}
