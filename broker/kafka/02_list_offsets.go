package kafka

import (
	"context"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/internal/logio"
	"tidewater/internal/record"
	"tidewater/security/auth"
)

// ListOffsets (key 2): v1-v11.
//
// Behaviour decided:
//   - Timestamps: >= 0 first record not older; -1 latest (end of what the
//     isolation shows); -2 earliest; -3 largest timestamp; -4 earliest on the
//     hot tier; -5 last in the bucket; -6 first not yet in the bucket. One that
//     the version does not know is UNSUPPORTED_VERSION.
//   - A search by time can read much: it needs a place (searches), and ends when
//     the client closes the connection or v10's timeout is over.
//   - Partitions that begin in the bucket are searched several at a time (helpers.go).
//   - A partition that is listed more than once is INVALID_REQUEST each time.
//   - A leader that does not know its high watermark yet answers
//     OFFSET_NOT_AVAILABLE, to older clients LEADER_NOT_AVAILABLE.
//
// Versions:
//   - v1 one offset with its timestamp; v2 isolation level; v4 leader epochs
//   - v6 flexible; v7 -3; v8 -4; v9 -5; v10 timeout; v11 -6
func (s *Server) listOffsets(ctx context.Context, r *request, m *kmsg.ListOffsetsRequest) kmsg.Response {
	resp := m.ResponseKind().(*kmsg.ListOffsetsResponse)
	ctx, cancel := context.WithTimeout(r.reading(r.from.withClient(ctx)), boundedTimeout(m.TimeoutMillis))
	defer cancel()
	listed := map[topicPartition]int{}
	for _, t := range m.Topics {
		name := string(cutName(t.Topic))
		for _, p := range t.Partitions {
			listed[topicPartition{name, p.Partition}]++
		}
	}
	var cold []offsetSearch
	for _, t := range m.Topics {
		rt := kmsg.NewListOffsetsResponseTopic()
		rt.Topic, rt.Partitions = t.Topic, make([]kmsg.ListOffsetsResponseTopicPartition, len(t.Partitions))
		name := string(cutName(t.Topic))
		for i, p := range t.Partitions {
			rt.Partitions[i].Partition = p.Partition
			q := offsetSearch{timestamp: p.Timestamp, isolation: isolation(m.IsolationLevel), answer: &rt.Partitions[i], err: errListedTwice}
			if listed[topicPartition{name, p.Partition}] == 1 {
				q.log, q.err = s.logToSearch(ctx, r, t.Topic, p)
			}
			if q.err == nil && q.byTime() && beginsInBucket(q.log) {
				cold = append(cold, q)
				continue
			}
			if q.err == nil {
				s.search(ctx, r, &q)
			}
			s.answerSearch(r, &q)
		}
		resp.Topics = append(resp.Topics, rt)
	}
	s.withHelpers(r, len(cold), func(i int, helper bool) {
		if helper {
			cold[i].run(ctx)
		} else {
			s.search(ctx, r, &cold[i])
		}
	})
	for i := range cold {
		s.answerSearch(r, &cold[i])
	}
	return resp
}

// offsetSearch is one partition of a ListOffsets, with its result.
type offsetSearch struct {
	log       Partition
	timestamp int64
	isolation logio.Isolation
	answer    *kmsg.ListOffsetsResponseTopicPartition

	found logio.FoundOffset
	err   error
}

// byTime reports whether the search has to read records.
func (q *offsetSearch) byTime() bool {
	return q.timestamp >= 0 || q.timestamp == logio.TimeMaxTimestamp
}

// searchesMax is how many searches by time run at once. Some only wait for the bucket; each can
// unpack some megabytes.
const searchesMax = 8

type topicPartition struct {
	topic     string
	partition int32
}

var errListedTwice = refuse(kerr.InvalidRequest, "the partition is in the request more than once")

// timeEarliestPending is "first offset not yet in the bucket" (KIP-1023).
const timeEarliestPending = -6

// logToSearch checks a partition of the request, and returns its log.
func (s *Server) logToSearch(ctx context.Context, r *request, topic string, p kmsg.ListOffsetsRequestTopicPartition) (Partition, error) {
	if since, ok := map[int64]int16{
		logio.TimeLatest: 1, logio.TimeEarliest: 1, logio.TimeMaxTimestamp: 7,
		logio.TimeEarliestLocal: 8, logio.TimeLatestTiered: 9, timeEarliestPending: 11,
	}[p.Timestamp]; p.Timestamp < 0 && (!ok || r.version < since) {
		return nil, refuse(kerr.UnsupportedVersion, "unknown special timestamp")
	}
	log, err := s.findFor(r, auth.Describe, topic, p.Partition)
	if err != nil {
		return nil, err
	}
	offsets, err := logio.AwaitOffsets(ctx, log)
	if err != nil {
		return nil, err
	}
	return log, checkEpoch(offsets.Epoch, p.CurrentLeaderEpoch)
}

// search runs q on the request's own goroutine. A search by time first waits for a place.
func (s *Server) search(ctx context.Context, r *request, q *offsetSearch) {
	if q.byTime() {
		r.quotaUsage.stop()
		place := s.searches.Reserve(ctx, r.from.counted.Load().client, 1)
		r.quotaUsage.start()
		if place == nil {
			q.err = ctx.Err()
			return
		}
		defer place.Release()
	}
	q.run(ctx)
}

func (q *offsetSearch) run(ctx context.Context) {
	if q.timestamp != timeEarliestPending {
		q.found, q.err = q.log.Find(ctx, q.timestamp, q.isolation)
		return
	}
	offsets, err := logio.AwaitOffsets(ctx, q.log)
	q.found, q.err = logio.FoundOffset{Offset: -1, Timestamp: -1, Epoch: -1}, err
	if offsets.Archived > 0 {
		q.found.Offset, q.found.Epoch = max(offsets.Archived, offsets.LogStart), offsets.Epoch
	}
}

func (s *Server) answerSearch(r *request, q *offsetSearch) {
	a := q.answer
	a.Offset, a.Timestamp, a.LeaderEpoch = -1, -1, -1
	if a.ErrorCode, _ = s.code(r, q.err); a.ErrorCode == kerr.OffsetNotAvailable.Code && r.version < 5 {
		a.ErrorCode = kerr.LeaderNotAvailable.Code
	}
	if q.err == nil {
		a.Offset, a.Timestamp, a.LeaderEpoch = int64(q.found.Offset), q.found.Timestamp, int32(q.found.Epoch)
	}
}

// checkEpoch compares the leader epoch a client believes in, -1 for unknown,
// with the partition's.
func checkEpoch(have record.LeaderEpoch, client int32) error {
	switch {
	case client < 0 || record.LeaderEpoch(client) == have:
		return nil
	case record.LeaderEpoch(client) < have:
		return logio.ErrFencedEpoch
	}
	return logio.ErrUnknownEpoch
}

func isolation(level int8) logio.Isolation {
	if level == int8(logio.ReadCommitted) {
		return logio.ReadCommitted
	}
	return logio.ReadUncommitted
}
