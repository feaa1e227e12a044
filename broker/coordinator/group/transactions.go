package group

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/coordinator"
	"tidewater/internal/limit/shrink"
	"tidewater/internal/logio"
	"tidewater/internal/record"
	"tidewater/security/auth"
)

// Offsets that a producer commits in its transaction (TxnOffsetCommit, KIP-98) take effect with the
// transaction:
//
//	producer ─ TxnOffsetCommit ─▸ commitOpen: the producer's batch in the log ▸ committed ▸ openOffsets
//	                                                                                           │
//	transaction coordinator ─ marker ─▸ endTransaction: marker in the log ▸ committed ▸ settleOffsets
//	                                                                             ├ commit: offsets apply
//	                                                                             └ abort: dropped
//
// Until the marker is committed, the partitions are unstable: a consumer that requires stable
// offsets must wait (KIP-447). Otherwise it could read records again that the transaction has
// already processed.

// txnWrite marks a write as part of a producer's transaction: records, or the marker that ends it.
type txnWrite struct {
	producer record.Producer
	guard    logio.Guard
	end      *logio.Marker // the write has no records then
}

// builder returns the batch builder for a write. t is nil for the coordinator's own records.
func (t *txnWrite) builder() (b record.Builder, guard logio.Guard) {
	if t == nil {
		return b, guard
	}
	return record.Builder{Producer: &t.producer, Transactional: true}, t.guard
}

// newer reports whether an offset was written to the log after another one for the same partition.
func (o offset) newer(than offset) bool { return o.at > than.at }

// unsettle changes the number of open transactional offsets for a partition.
func (g *group) unsettle(p topicPartition, by int) {
	if g.unstable[p] += by; g.unstable[p] <= 0 {
		shrink.DeleteKey(&g.unstable, p, &g.deleted.unstable)
	}
}

// CommitTransactional handles a TxnOffsetCommit (Version set). The caller has taken the guard, and
// has then checked that the group's partition of __consumer_offsets is in the producer's
// transaction. The error is that of the context.
func (c *Coordinator) CommitTransactional(ctx context.Context, cl Client, req *kmsg.TxnOffsetCommitRequest, guard logio.Guard) (kmsg.Response, error) {
	return coordinator.Wait(ctx, func(done func(kmsg.Response)) {
		cl.inTurn(ctx, func(cl Client) { c.SubmitTransactional(cl, req, guard, done) })
	})
}

// SubmitTransactional is CommitTransactional for a caller that does not wait. It calls done like
// Submit.
func (c *Coordinator) SubmitTransactional(cl Client, req *kmsg.TxnOffsetCommitRequest, guard logio.Guard, done func(kmsg.Response)) {
	topics := c.cfg.committedTopics(cl, plainCommit(req))
	c.withQuota(cl, auth.Read, req.Group, func(k *core) { k.commitOpen(c.cfg.Now(), cl, req, topics, guard, done) })
}

// commitOpen writes a producer's offsets as part of its transaction. The log refuses the batch if
// the transaction ended after the guard was taken.
func (c *core) commitOpen(now time.Time, cl Client, req *kmsg.TxnOffsetCommitRequest, topics []topicName, guard logio.Guard, reply func(kmsg.Response)) {
	// checked is the answer, with a code for each partition that cannot be committed. The others are in
	// offsets.
	plain := plainCommit(req)
	checked, offsets := c.checkCommit(now, cl, plain, topics)
	code := c.canCommit(now, plain, true)
	if code == kerr.IllegalGeneration.Code && c.groups[req.Group] == nil && req.Version >= txnTopicIDVersion {
		code = kerr.GroupIDNotFound.Code
	}
	if code == 0 && c.delaysRenewal(now, req.Group, req.ProducerID, offsets) {
		code = kerr.CoordinatorLoadInProgress.Code // clients retry
	}
	var release func()
	if code == 0 && len(offsets) > 0 {
		if release = c.open.reserve(cl.payer(), req.Group, offsets); release == nil {
			code = kerr.CoordinatorLoadInProgress.Code // the user's other transactions will end
			c.warnFull(now)
		}
	}
	if setCodes(checked, code); code != 0 || len(offsets) == 0 {
		c.answer(reply, transactionalAnswer(req, checked))
		return
	}
	g := c.groupOf(req.Group, cl.payer(), now)
	records := make([]kv, len(offsets))
	for i, o := range offsets {
		records[i] = offsetRecord(g.id, o.topicPartition, o.offset)
		// Unstable from now on, not from the commit of the record: the marker may follow right behind the
		// record, before this core learns of either.
		g.unsettle(o.topicPartition, 1)
	}
	var w *write
	w = c.write(g, now, records, func(_ time.Time, code int16) {
		release()
		g.storage.set(&g.stored, cl.payer(), g.stored.bytes) // as in commit
		for i, o := range offsets {
			if code != 0 {
				g.unsettle(o.topicPartition, -1)
				continue
			}
			// settleOffsets reduces the count when the marker comes.
			o.offset.at = w.base + record.Offset(i)
			c.open.add(req.ProducerID, openOffset{g, o.topicPartition, o.offset, cl.payer()})
		}
		if setCodes(checked, commitCode(code)); code != 0 {
			c.dropUnused(g)
		}
		c.answer(reply, transactionalAnswer(req, checked))
	})
	w.refusable = true
	w.txn = &txnWrite{producer: record.Producer{ID: req.ProducerID, Epoch: req.ProducerEpoch, Sequence: -1}, guard: guard}
}

// txnTopicIDVersion is the version of TxnOffsetCommit from which topics are named by id, and which
// has codes for a missing group and an old member epoch (KIP-1319).
const txnTopicIDVersion = 6

// plainCommit converts a TxnOffsetCommit to an OffsetCommit, so that both share their checks.
func plainCommit(req *kmsg.TxnOffsetCommitRequest) *kmsg.OffsetCommitRequest {
	plain := kmsg.NewPtrOffsetCommitRequest()
	plain.Version, plain.Group, plain.Generation = topicIDVersion-1, req.Group, -1
	if req.Version >= txnTopicIDVersion {
		plain.Version = topicIDVersion
	}
	if req.Version >= 3 {
		plain.Generation, plain.MemberID, plain.InstanceID = req.Generation, req.MemberID, req.InstanceID
	}
	for _, t := range req.Topics {
		topic := kmsg.OffsetCommitRequestTopic{Topic: t.Topic, TopicID: t.TopicID}
		for _, p := range t.Partitions {
			one := kmsg.OffsetCommitRequestTopicPartition{Partition: p.Partition, Offset: p.Offset, LeaderEpoch: -1, Metadata: p.Metadata}
			if req.Version >= 2 {
				one.LeaderEpoch = p.LeaderEpoch
			}
			topic.Partitions = append(topic.Partitions, one)
		}
		plain.Topics = append(plain.Topics, topic)
	}
	return plain
}

func transactionalAnswer(req *kmsg.TxnOffsetCommitRequest, plain *kmsg.OffsetCommitResponse) kmsg.Response {
	r := req.ResponseKind().(*kmsg.TxnOffsetCommitResponse)
	for _, t := range plain.Topics {
		topic := kmsg.TxnOffsetCommitResponseTopic{Topic: t.Topic, TopicID: t.TopicID}
		for _, p := range t.Partitions {
			if p.ErrorCode == kerr.StaleMemberEpoch.Code && req.Version < txnTopicIDVersion {
				p.ErrorCode = kerr.IllegalGeneration.Code
			}
			topic.Partitions = append(topic.Partitions, kmsg.TxnOffsetCommitResponseTopicPartition{Partition: p.Partition, ErrorCode: p.ErrorCode})
		}
		r.Topics = append(r.Topics, topic)
	}
	return r
}

// EndTransaction ends a producer's transaction in a partition of __consumer_offsets. It calls done
// when the marker is committed and the offsets have taken effect, or with an error.
func (c *Coordinator) EndTransaction(partition int32, m logio.Marker, done func(error)) {
	if !c.WithPartition(partition, func(k *core) { k.endTransaction(c.cfg.Now(), m, done) }) {
		done(logio.ErrNotAvailable)
	}
}

func (c *core) endTransaction(now time.Time, m logio.Marker, done func(error)) {
	// The marker takes the same queue as all writes. So the core learns of offsets and markers in the
	// order in which the log has them, and agrees with a core that loads the log.
	c.queue(&write{at: now, txn: &txnWrite{end: &m}, then: func(_ time.Time, code int16) {
		if code == 0 {
			c.settleOffsets(m.ProducerID, m.Commit)
		}
		c.effects = append(c.effects, coordinator.Effect{Answer: func() { done(markerError(code)) }})
	}})
}

// markerError converts the code of a write back to an error. For the sender of a marker,
// ErrInvalidProducerEpoch means that the partition has the marker already. It sends the marker
// again after other errors.
func markerError(code int16) error {
	switch code {
	case 0:
		return nil
	case kerr.InvalidProducerEpoch.Code:
		return logio.ErrInvalidProducerEpoch
	case kerr.TransactionCoordinatorFenced.Code:
		return logio.ErrCoordinatorFenced
	}
	return logio.ErrNotAvailable
}

// settleOffsets applies or drops the offsets of a transaction that has ended.
func (c *core) settleOffsets(producer int64, commit bool) {
	for _, o := range c.open.end(producer) {
		c.open.drop(o)
		commit = commit || c.cfg.Fault.CountAborted
		// A plain commit may have come after the transactional one. As in a load, the newer record counts,
		// not the later marker.
		if have, ok := o.g.offsets[o.topicPartition]; commit && (!ok || !have.newer(o.offset)) {
			o.g.keep(o.topicPartition, o.offset)
		}
		c.dropUnused(o.g)
	}
}

// restoreOpen restores the open transactions from a loaded log.
func (c *core) restoreOpen(now time.Time, open map[int64]openRecords) {
	for _, producer := range slices.Sorted(maps.Keys(open)) {
		for _, d := range open[producer].sorted() {
			if d.offset == nil {
				continue
			}
			g := c.groupOf(d.group, payer{}, now)
			g.unsettle(d.topicPartition, 1)
			c.open.add(producer, openOffset{g, d.topicPartition, *d.offset, payer{}})
		}
	}
}

// fetchStable answers one group of an OffsetFetch.
//
// Another broker may have led the partition for a while, without this core's knowledge. What it
// committed is in the log, and not in this core. A plain fetch may return such an older offset. A
// fetch that requires stable offsets must not, so it is refused unless this broker still leads in
// the core's epoch.
func (c *Coordinator) fetchStable(cl Client, req *kmsg.OffsetFetchRequest, ask kmsg.OffsetFetchRequestGroup) (a kmsg.OffsetFetchResponseGroup) {
	topics := make([]topicName, len(ask.Topics))
	for i, t := range ask.Topics {
		topics[i] = c.cfg.topicOf(cl, auth.Describe, req.Version, t.Topic, t.TopicID)
	}
	s := c.with(cl, auth.Describe, ask.Group, func(k *core) {
		a = k.fetchGroup(req.Version, ask, topics)
		k.markUnstable(req, &a)
	})
	if a.ErrorCode == 0 && cl.Pending[ask.Group] {
		return kmsg.OffsetFetchResponseGroup{Group: ask.Group, ErrorCode: kerr.CoordinatorLoadInProgress.Code}
	}
	c.cfg.inherit(req.Version, ask.Topics == nil, topics, &a)
	if ask.Topics == nil { // the answer has all topics of the group: leave those that the client sees
		a.Topics = slices.DeleteFunc(a.Topics, func(t kmsg.OffsetFetchResponseGroupTopic) bool { return cl.hides(t.Topic) })
	}
	if cl.ID == ConsoleClientID {
		dropMetadata(a.Topics)
	}
	if req.RequireStable && a.ErrorCode == 0 && s.Replaced(cl.Arrived) {
		return kmsg.OffsetFetchResponseGroup{Group: ask.Group, ErrorCode: kerr.NotCoordinator.Code}
	}
	return a
}

// markUnstable replaces offsets that an open transaction may change with UNSTABLE_OFFSET_COMMIT, if
// the request requires stable offsets (KIP-447). The consumer tries again. With the old offset, it
// would process records a second time if the transaction commits.
func (c *core) markUnstable(req *kmsg.OffsetFetchRequest, a *kmsg.OffsetFetchResponseGroup) {
	g := c.groups[a.Group]
	if !req.RequireStable || g == nil || len(g.unstable) == 0 || a.ErrorCode != 0 {
		return
	}
	for i := range a.Topics {
		t := &a.Topics[i]
		name := cutTopic(t.Topic)
		if req.Version >= topicIDVersion {
			name, _ = c.cfg.topicName(t.TopicID)
		}
		for j := range t.Partitions {
			p := &t.Partitions[j]
			if p.ErrorCode == 0 && g.unstable[topicPartition{name, p.Partition}] > 0 {
				p.Offset, p.LeaderEpoch, p.Metadata, p.ErrorCode = -1, -1, kmsg.StringPtr(""), kerr.UnstableOffsetCommit.Code
			}
		}
	}
}
