package kafka

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"tidewater/broker/cluster"
	"tidewater/internal/limit/fair"
	"tidewater/internal/logio"
	"tidewater/internal/observe/traffic"
	"tidewater/internal/record"
	"tidewater/internal/topicconfig"
	"tidewater/security/auth"
)

// Produce (key 0): v3-v13. ApiVersions also lists v0-v2, because librdkafka stops compressing
// without them (KAFKA-18659). They are answered with UNSUPPORTED_VERSION for each partition.
//
// Behaviour decided:
//   - The whole request is checked before the first append, so a malformed request appends nothing.
//     The records stay in the buffer in which they arrived; the log gets a view of it.
//   - A partition that the request has twice is INVALID_REQUEST. Kafka silently drops all of its
//     batches except the last one.
//   - A partition gets one batch, of magic 2, without gaps and with the right CRC. The log also
//     checks the records in it, compressed or not, unless the topic trusts its producers. Otherwise
//     a batch that consumers cannot read would stop them.
//   - Batches are appended in the order of the connection's requests. The answer waits for the
//     commit as acks says, up to the timeout of the request. After that it is REQUEST_TIMED_OUT,
//     but the append continues. If the broker closes the connection, it drops the batches that it
//     has not passed to their logs yet.
//   - acks=0 has no answer. An error closes the connection, so that the client refreshes its
//     metadata.
//   - A topic's policy may refuse a batch, or replace it by a masked one (policies.go).
//   - Internal topics and control batches are refused.
//   - Before the first batch of a transaction in a partition, the transaction's coordinator is
//     asked (verify_transaction.go). Meanwhile the next request of the connection is not read, so
//     that the producer's batches keep their order.
//   - A read replica answers POLICY_VIOLATION, with a message that names the source.
//
// Versions:
//   - v1 throttle time, v2 append time, v3 transactional id and magic 2
//   - v5 log start offset; v7 zstd
//   - v8 record errors and error message; v9 flexible
//   - v10 current leader and its address, with NOT_LEADER_OR_FOLLOWER (leader.go); v12
//     transactions without AddPartitionsToTxn
//   - v13 topic ids

const (
	produceVersionMin = 3
	produceZstdMin    = 7
	produceLeaderMin  = 10
	produceIDsMin     = 13
	// produceTimeoutMax limits the timeout that a client can request.
	produceTimeoutMax = 5 * time.Minute
)

// produceCall is one Produce request. The reader creates it, the logs add their results, and the
// writer answers it. Its byte slices are views of the request.
type produceCall struct {
	transactionalID string
	acks            logio.Acks
	timeout         time.Duration
	replay          bool // the request has logio.ReplayTag
	begun           time.Time
	topics          []producedTopic
	parts           []producedPartition // of all topics, in order
	delay           time.Duration       // the longest that Config.ProduceDelay returned; the reader's
	counted         *traffic.Flow       // of the last topic for which the request was counted; the reader's
	grown           memoryCharge        // of refusals, and of the batches that masks have made much larger
	recorded        func()              // ends the admission to the audit log, nil without one; the reader's

	mu          sync.Mutex // guards what follows and parts' results
	pending     int        // appends without an answer
	abandoned   bool       // the answer is written: later results are dropped
	faultsBytes int        // see keepError
	done        chan struct{}
}

type producedTopic struct {
	name  []byte
	id    record.TopicID
	parts int // how many of produceCall.parts belong to it
}

type producedPartition struct {
	partition    int32
	records      []byte
	log          Partition // nil if the partition was refused, or its log has the records
	topic        string    // its name
	topicID      record.TopicID
	version      uint64        // of its properties
	flow         *traffic.Flow // the topic's counters; nil if it was not found
	bytes, count int32         // of the records that were passed to the log
	sentBytes    int           // of the batch before the masks; 0 if none applied
	guard        logio.Guard   // of a transactional batch
	repeated     bool          // the request had it before
	oversized    bool          // its batch exceeds batchBytesMax, and records is nil
	audited      bool          // it gets an audit event
	replayed     bool          // it is of a replay, and its topic hashes
	refusal      error         // of the topic's policy; records is only the header then
	answered     bool
	err          error
	base         record.Offset
	appendTime   int64
	logStart     record.Offset
}

// beginProduce appends the batches of a request.
func (s *Server) beginProduce(r *request, call *produceCall) {
	call.begun = time.Now()
	call.pending = len(call.parts)
	call.done = make(chan struct{})
	if call.pending == 0 {
		close(call.done)
		return
	}
	next := 0
	transactional := false
	client := r.from.counted.Load().client
	for _, t := range call.topics {
		for range t.parts {
			if s.checkPart(r, call, t, next) {
				transactional = true
			} else {
				// The log reads the records again. Right after their check they are still in the processor's
				// cache. After the check of all partitions they would not be.
				s.appendPart(call, client, r.from, next)
			}
			next++
		}
	}
	if !transactional {
		return
	}
	// Transactional batches are verified together, and appended after that.
	r.quotaUsage.stop()
	s.verifyProduced(r, call)
	r.quotaUsage.start()
	for i := range call.parts {
		s.appendPart(call, client, r.from, i)
	}
}

// checkPart finds the log of a partition, and checks its records.
func (s *Server) checkPart(r *request, call *produceCall, t producedTopic, i int) (transactional bool) {
	p := &call.parts[i]
	if p.repeated {
		call.finish(i, logio.AppendResult{Err: refuse(kerr.InvalidRequest, fmt.Sprintf("partition %d is in the request more than once", p.partition))})
		return false
	}
	log, topic, err := s.producible(r, call.acks, t, p.partition)
	if topic.id != (record.TopicID{}) {
		p.flow = call.countRequest(s.cfg.Traffic, topic.id)
	}
	if err == nil && p.oversized {
		err = refuse(kerr.MessageTooLarge, fmt.Sprintf("the batch has more than %d bytes: send smaller batches", batchBytesMax))
	}
	if err == nil {
		err = checkRecords(r.version, p.records)
	}
	policed := err == nil && s.cfg.Policies != nil && topicconfig.MayHavePolicy(topic.whole.Configs)
	if err == nil {
		p.replayed = policed && call.replay && s.cfg.Policies.Hashes(topic.whole)
		err = s.admitProduced(r, call, p, topic.name)
	}
	if err != nil {
		if p.flow != nil {
			p.flow.Errors.Add(1)
		}
		call.finish(i, logio.AppendResult{Err: err})
		return false
	}
	p.log, p.topic, p.topicID, p.version = log, topic.name, topic.id, topic.whole.ConfigVersion
	// A policy can wait for long. A later use of topic would keep its old properties in memory.
	if policed {
		p.applyPolicy(r, topic.whole, &call.grown)
	}
	return record.Batch(p.records).Transactional()
}

// appendPart passes a partition's records to its log, unless they were refused or it has them.
func (s *Server) appendPart(call *produceCall, client fair.Client, from *conn, i int) {
	p := &call.parts[i]
	if p.log == nil {
		return
	}
	log := p.log
	p.log = nil // from now on, finish may change p at any time
	if from.readerLife.Err() != nil {
		// The broker has closed the connection. In an overload, each append of a busy client waits. The
		// rest of its request would keep its memory, and delay a shutdown by minutes.
		call.finish(i, logio.AppendResult{Err: logio.ErrClosed})
		return
	}
	s.counters.produceBytes.Add(int64(len(p.records)))
	if s.cfg.ProduceDelay != nil {
		id := record.PartitionID{Topic: p.topicID, Partition: p.partition}
		call.delay = max(call.delay, s.cfg.ProduceDelay(client.User, p.topic, id, int(record.Batch(p.records).RecordCount()), len(p.records)))
	}
	flow, bytes, records := p.flow, int32(len(p.records)), record.Batch(p.records).RecordCount()
	p.bytes, p.count = bytes, records
	log.Append(logio.AppendRequest{
		Batch:         record.Batch(p.records),
		SentBytes:     p.sentBytes,
		Refusal:       p.refusal,
		ConfigVersion: p.version,
		Acks:          call.acks,
		Client:        client,
		Guard:         p.guard,
		Waits:         from.backlog.count,
		Done: func(res logio.AppendResult) {
			s.counters.countAppend(flow, bytes, records, res.Err)
			call.finish(i, res)
		},
	})
}

// producible returns the log to append to.
func (s *Server) producible(r *request, acks logio.Acks, t producedTopic, partition int32) (log Partition, topic topicRef, err error) {
	if r.version < produceVersionMin {
		return nil, topic, refuse(kerr.UnsupportedVersion, fmt.Sprintf("Produce v%d is not supported, the oldest supported version is v%d",
			r.version, produceVersionMin))
	}
	topic, err = s.resolveFor(r, auth.Write, t.name, t.id, r.version >= produceIDsMin)
	if err != nil {
		return nil, topic, err
	}
	if acks < logio.AcksAll || acks > logio.AcksLeader {
		return nil, topic, refuse(kerr.InvalidRequiredAcks, fmt.Sprintf("acks is %d, want -1, 0 or 1", acks))
	}
	// The service for transforms stores their code in an internal topic.
	if storesCode := topic.name == cluster.TransformCodeTopic && r.who.ForTransform; !storesCode {
		if err := r.mayAppendTo(topic); err != nil {
			return nil, topic, err
		}
	}
	log, err = s.partition(topic, partition)
	return log, topic, err
}

// mayAppendTo refuses records and markers in the broker's own topics. The caller checks Write.
func (r *request) mayAppendTo(topic topicRef) error {
	// Write lets a user register schemas. Appends to the topic would bypass the registry's limits.
	if topic.name == schemasTopic && !r.may(auth.Alter, auth.Topic, schemasTopic) {
		return refuse(kerr.TopicAuthorizationFailed, "producing to "+schemasTopic+" also needs the right Alter: use the registry's API instead")
	}
	if topic.internal {
		return refuse(kerr.InvalidTopicException, fmt.Sprintf("topic %s is internal: clients cannot write to it", topic.name))
	}
	return nil
}

// checkRecords checks everything about a client's records that can be checked without decoding
// them.
func checkRecords(version int16, records []byte) error {
	if len(records) == 0 {
		return refuse(kerr.InvalidRecord, "no record batch for this partition")
	}
	b, rest, err := record.Next(records)
	if err != nil {
		return err
	}
	if len(rest) != 0 {
		return refuse(kerr.InvalidRecord, fmt.Sprintf("%d bytes after the first record batch: a partition takes one batch per request", len(rest)))
	}
	if err := b.Check(); err != nil {
		return err
	}
	switch {
	case b.RecordCount() < 1 || b.RecordCount()-1 != b.LastOffsetDelta():
		return refuse(kerr.InvalidRecord, fmt.Sprintf("record count %d does not match last offset delta %d", b.RecordCount(), b.LastOffsetDelta()))
	case b.Control():
		return refuse(kerr.InvalidRecord, "clients cannot write control records")
	case b.Transactional() && b.ProducerID() < 0:
		return refuse(kerr.InvalidRecord, "transactional batch without a producer ID")
	case b.ProducerID() >= 0 && (b.ProducerEpoch() < 0 || b.BaseSequence() < 0):
		return refuse(kerr.InvalidRecord, fmt.Sprintf("invalid producer ID %d, epoch %d or sequence %d", b.ProducerID(), b.ProducerEpoch(), b.BaseSequence()))
	case b.Codec() == record.Zstd && version < produceZstdMin:
		return refuse(kerr.UnsupportedCompressionType, fmt.Sprintf("zstd requires Produce v%d or newer, this is v%d", produceZstdMin, version))
	}
	return nil
}

// finish stores the result of one partition.
func (p *produceCall) finish(i int, r logio.AppendResult) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.abandoned || p.parts[i].answered {
		return
	}
	part := &p.parts[i]
	part.answered = true
	part.err, part.base, part.appendTime, part.logStart = p.keepError(r.Err), r.BaseOffset, r.AppendTime, r.LogStart
	part.records = nil
	if p.pending--; p.pending == 0 {
		close(p.done)
	}
}

// release frees the memory of the request. An append that still waits refers to p, and must not
// keep the other partitions.
func (p *produceCall) release() {
	p.grown.release()
	p.mu.Lock()
	defer p.mu.Unlock()
	p.abandoned, p.topics, p.parts, p.transactionalID = true, nil, nil, ""
}

// faultsBytesMax limits the lists of refused records in one request. A batch of 90 bytes can have
// 10,000 such records.
const faultsBytesMax = 128 << 10

// keepError counts the list of records in an error. After faultsBytesMax, it returns an error that
// names only the first record. It needs mu.
func (p *produceCall) keepError(err error) error {
	refused, ok := errors.AsType[*logio.BatchError](err)
	if !ok || len(refused.Records) == 0 {
		return err
	}
	if p.faultsBytes > faultsBytesMax {
		return firstFault(refused)
	}
	p.faultsBytes += faultListBytes(refused)
	return err
}

func firstFault(refused *logio.BatchError) *logio.BatchError {
	return &logio.BatchError{Err: refused.Err, Records: []int32{refused.Records[0]}}
}

func faultListBytes(refused *logio.BatchError) int {
	n := 4 * len(refused.Records)
	for _, reason := range refused.Reasons {
		n += len(reason)
	}
	return n
}

// faultsSoFar returns the bytes of the lists of refused records, as far as they are known.
func (p *produceCall) faultsSoFar() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.faultsBytes
}

// ready reports whether all appends have their results, or the client wants none.
func (p *produceCall) ready() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.pending == 0 || p.acks == logio.AcksNone
}

// wait returns when all appends have their results, or ctx or the request's timeout ends.
func (p *produceCall) wait(ctx context.Context) {
	if !p.ready() {
		timer := time.NewTimer(time.Until(p.begun.Add(p.timeout)))
		defer timer.Stop()
		select {
		case <-p.done:
		case <-timer.C:
		case <-ctx.Done():
		}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.abandoned = true
	for i := range p.parts {
		if part := &p.parts[i]; !part.answered && p.acks != logio.AcksNone {
			part.err = refuse(kerr.RequestTimedOut, fmt.Sprintf("not committed within %v; the records may still be committed later", p.timeout))
		}
	}
}

// finishProduce answers a Produce when it is its turn.
func (c *conn) finishProduce(ctx context.Context, x *exchange) answer {
	x.produce.wait(ctx)
	if c.s.cfg.Tracer != nil {
		c.s.traceProduce(x)
	}
	if x.produce.acks != logio.AcksNone {
		c.out = c.s.appendProduceAnswer(ctx, c.out, &x.request, x.produce)
		return answer{}
	}
	for i := range x.produce.parts {
		if err := x.produce.parts[i].err; err != nil {
			x.failed = true
			c.s.log.Debug("close connection after an error with acks=0", "client", c.ip.String(), "error", err)
			return answer{cut: true}
		}
	}
	return answer{silent: true}
}
