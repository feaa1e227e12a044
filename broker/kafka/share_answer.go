package kafka

import (
	"context"
	"errors"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
	"golang.org/x/sync/errgroup"

	"tidewater/broker/coordinator/share"
	"tidewater/internal/limit/fair"
	"tidewater/internal/logio"
	"tidewater/internal/record"
	"tidewater/security/auth"
)

// shareAnswer collects the answer to a ShareFetch or ShareAcknowledge, by partition.
type shareAnswer struct {
	s     *Server
	r     *request
	order []record.PartitionID
	parts map[record.PartitionID]*kmsg.ShareFetchResponseTopicPartition
	// failed counts the partitions that cannot be read. With one, the answer does not wait.
	failed int
	later  bool // a partition is changing its leader
}

func newShareAnswer(s *Server, r *request) *shareAnswer {
	return &shareAnswer{s: s, r: r, parts: map[record.PartitionID]*kmsg.ShareFetchResponseTopicPartition{}}
}

func (a *shareAnswer) part(id record.PartitionID) *kmsg.ShareFetchResponseTopicPartition {
	p := a.parts[id]
	if p == nil {
		one := kmsg.NewShareFetchResponseTopicPartition()
		p = &one
		p.Partition, p.Records = id.Partition, []byte{}
		a.parts[id] = p
		a.order = append(a.order, id)
	}
	return p
}

const (
	// shareFailuresMax limits the errors of reads in an answer: a small request can continue a session
	// that is full of unknown partitions. Later answers have the other errors.
	shareFailuresMax = 500
	// shareAcksAtOnce limits the goroutines of one request, shareAcksMax those of all requests.
	shareAcksAtOnce, shareAcksMax = 128, 4096
)

func (a *shareAnswer) fail(id record.PartitionID, err error) {
	if a.failed++; a.failed > shareFailuresMax {
		return
	}
	p := a.part(id)
	p.ErrorCode, p.ErrorMessage = a.s.message(a.r, err)
}

func (a *shareAnswer) give(id record.PartitionID, given []share.AcquiredRange, batches []byte) {
	p := a.part(id)
	p.Records = batches
	for _, g := range given {
		p.AcquiredRecords = append(p.AcquiredRecords, kmsg.ShareFetchResponseTopicPartitionAcquiredRecord{
			FirstOffset: int64(g.First), LastOffset: int64(g.Last), DeliveryCount: g.Count})
	}
}

// log returns a partition that the client may read.
func (a *shareAnswer) log(id record.PartitionID) (Partition, error) {
	t, err := a.s.resolveFor(a.r, auth.Read, nil, id.Topic, true)
	if err != nil {
		return nil, err
	}
	return a.s.partition(t, id.Partition)
}

// open returns the share-partition of a group.
func (a *shareAnswer) open(ctx context.Context, group string, id record.PartitionID) (*share.Partition, error) {
	log, err := a.log(id)
	if err != nil {
		return nil, err
	}
	return a.s.cfg.Shares.Open(ctx, share.Key{Group: group, PartitionID: id}, log)
}

// partitionAcks has the acknowledgements of a request for one partition.
type partitionAcks struct {
	record.PartitionID
	acks []share.Acknowledgement
}

// joined merges the acknowledgements of each partition: a request can name one a million times.
func joined(all []partitionAcks) (out []partitionAcks) {
	at := map[record.PartitionID]int{}
	for _, one := range all {
		i, known := at[one.PartitionID]
		if !known {
			at[one.PartitionID] = len(out)
			out = append(out, one)
			continue
		}
		out[i].acks = append(out[i].acks, one.acks...)
	}
	return out
}

// acknowledge processes acknowledgements. Each partition waits until its own state is stored.
func (a *shareAnswer) acknowledge(ctx context.Context, m share.Member, all []partitionAcks, renew bool) {
	all = joined(all)
	errs := make([]error, len(all))
	var places fair.Share
	a.s.limits.shareAcks.Join(&places, a.r.from.counted.Load().client)
	defer places.Leave()
	var keeping errgroup.Group
	keeping.SetLimit(shareAcksAtOnce)
	for i, one := range all {
		log, err := a.log(one.PartitionID)
		if err != nil {
			errs[i] = err
			continue
		}
		store := func() {
			p, err := a.s.cfg.Shares.Open(ctx, share.Key{Group: m.Group, PartitionID: one.PartitionID}, log)
			if err == nil {
				err = p.Acknowledge(ctx, m.ID, one.acks, renew && a.r.version >= renewVersion)
			}
			if errors.Is(err, logio.ErrNotAvailable) {
				// The locks were those of an earlier leader, so the client must not retry.
				err = refuse(kerr.NotLeaderForPartition, "the leader has changed, and will deliver the records again")
			}
			errs[i] = err
		}
		if !places.TryTake(1) {
			store()
			continue
		}
		keeping.Go(func() error {
			defer places.Add(-1)
			store()
			return nil
		})
	}
	_ = keeping.Wait() // the errors are in errs
	for i, one := range all {
		p := a.part(one.PartitionID)
		p.AcknowledgeErrorCode, p.AcknowledgeErrorMessage = a.s.message(a.r, errs[i])
		if errs[i] != nil {
			a.failed++ // a ShareFetch must not keep the messages while it waits
		}
	}
}

// renewVersion is the first version that can renew locks.
const renewVersion = 2

func acksOfFetch(m *kmsg.ShareFetchRequest) (out []partitionAcks) {
	for i := range m.Topics {
		for j := range m.Topics[i].Partitions {
			p := &m.Topics[i].Partitions[j]
			one := partitionAcks{PartitionID: record.PartitionID{Topic: m.Topics[i].TopicID, Partition: p.Partition}}
			for _, b := range p.AcknowledgementBatches {
				one.acks = append(one.acks, share.Acknowledgement{First: record.Offset(b.FirstOffset),
					Last: record.Offset(b.LastOffset), Types: b.AcknowledgeTypes})
			}
			if len(one.acks) > 0 {
				out = append(out, one)
			}
		}
	}
	return out
}

// fetched fills in the answer to a ShareFetch.
func (a *shareAnswer) fetched(ctx context.Context, resp *kmsg.ShareFetchResponse) {
	h, at := newLeaderHints(ctx, a.r, hintWait), map[record.TopicID]int{}
	for _, id := range a.order {
		p := a.parts[id]
		l := a.leader(h, id, p.ErrorCode, p.AcknowledgeErrorCode)
		p.CurrentLeader.LeaderID, p.CurrentLeader.LeaderEpoch = l.node, int32(l.epoch)
		i, known := at[id.Topic]
		if !known {
			i = len(resp.Topics)
			at[id.Topic] = i
			resp.Topics = append(resp.Topics, kmsg.ShareFetchResponseTopic{TopicID: id.Topic})
		}
		resp.Topics[i].Partitions = append(resp.Topics[i].Partitions, *p)
	}
	a.eachEndpoint(h, func(node int32, host string, port int32, rack *string) {
		resp.NodeEndpoints = append(resp.NodeEndpoints, kmsg.ShareFetchResponseNodeEndpoint{NodeID: node, Host: host, Port: port, Rack: rack})
	})
}

// leader returns the leader to ask instead, if one of the codes says so; else node -1 and epoch -1.
func (a *shareAnswer) leader(h *leaderHints, id record.PartitionID, codes ...int16) leaderAndEpoch {
	for _, code := range codes {
		if code == kerr.NotLeaderForPartition.Code || code == kerr.FencedLeaderEpoch.Code {
			return a.s.hint(h, code, nil, id.Topic, true, id.Partition)
		}
	}
	return leaderAndEpoch{-1, -1}
}

// eachEndpoint calls fn with the address of each leader that the answer names.
func (a *shareAnswer) eachEndpoint(h *leaderHints, fn func(node int32, host string, port int32, rack *string)) {
	for _, b := range a.s.cfg.View().Brokers() {
		if !slices.Contains(h.named, b.ID) {
			continue
		}
		l := a.s.clientListener(a.r, b)
		var rack *string
		if b.Rack != "" {
			rack = &b.Rack
		}
		fn(b.ID, l.Host, l.Port, rack)
	}
}
