package fetcher

import (
	"cmp"
	"math"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/internal/record"
)

// partitionBytesMax is how much one Fetch requests of a partition.
const partitionBytesMax = 4 << 20

// sourcePartition names a partition at the source.
type sourcePartition struct {
	topic     string
	partition int32
}

// session is a fetch session (KIP-227): requests and responses name only what has changed. The zero
// value begins a new one. If the source grants none, each request names all partitions.
type session struct {
	id, epoch int32
	sent      map[sourcePartition]*feed
	names     map[[16]byte]string // by topic id
	round     int64
}

// request returns the Fetch for exactly these feeds, and may reorder them.
func (s *session) request(feeds []*feed) *kmsg.FetchRequest {
	// A feed that replaces another one needs an answer, even if nothing has changed at the source.
	if slices.ContainsFunc(feeds, func(f *feed) bool { return f.askedIn == 0 && s.sent[f.sourcePartition] != nil }) {
		s.epoch = 0
	}
	if s.epoch == 0 {
		s.sent, s.names = map[sourcePartition]*feed{}, map[[16]byte]string{}
		// The source fills its response in this order. Within a session, it rotates the order itself.
		slices.SortFunc(feeds, func(a, b *feed) int {
			return cmp.Or(cmp.Compare(a.servedIn, b.servedIn), cmp.Compare(a.topic, b.topic))
		})
	}
	req := kmsg.NewPtrFetchRequest()
	req.ReplicaID, req.IsolationLevel, req.MinBytes, req.SessionID, req.SessionEpoch = -1, 1, 1, s.id, s.epoch
	s.round++
	for _, f := range feeds {
		f.askedIn = s.round
		if next, epoch := f.Position(); s.sent[f.sourcePartition] != f || next != f.askedAt {
			s.sent[f.sourcePartition], s.names[f.topicID], f.askedAt = f, f.topic, next
			addPartition(req, f, epoch)
		}
	}
	for key, f := range s.sent {
		if f.askedIn != s.round {
			delete(s.sent, key)
			req.ForgottenTopics = append(req.ForgottenTopics,
				kmsg.FetchRequestForgottenTopic{Topic: f.topic, TopicID: f.topicID, Partitions: []int32{f.partition}})
		}
	}
	return req
}

func addPartition(req *kmsg.FetchRequest, f *feed, last record.LeaderEpoch) {
	if n := len(req.Topics); n == 0 || req.Topics[n-1].Topic != f.topic {
		req.Topics = append(req.Topics, kmsg.FetchRequestTopic{Topic: f.topic, TopicID: f.topicID})
	}
	p := kmsg.NewFetchRequestTopicPartition()
	p.Partition, p.FetchOffset, p.PartitionMaxBytes = f.partition, int64(f.askedAt), partitionBytesMax
	if f.leaderEpoch >= 0 {
		p.CurrentLeaderEpoch, p.LastFetchedEpoch = f.leaderEpoch, int32(last)
	}
	t := &req.Topics[len(req.Topics)-1]
	t.Partitions = append(t.Partitions, p)
}

// answers advances the session, and returns at most one answer for each feed of the request.
func (s *session) answers(resp *kmsg.FetchResponse) map[*feed]*kmsg.FetchResponseTopicPartition {
	if resp.SessionID != 0 {
		s.id, s.epoch = resp.SessionID, s.epoch%math.MaxInt32+1
	} else { // the source grants no session, or has closed it
		s.epoch = 0
	}
	all := map[*feed]*kmsg.FetchResponseTopicPartition{}
	for _, t := range resp.Topics {
		for i := range t.Partitions {
			if f := s.sent[sourcePartition{cmp.Or(t.Topic, s.names[t.TopicID]), t.Partitions[i].Partition}]; f != nil {
				all[f] = &t.Partitions[i]
			}
		}
	}
	return all
}
