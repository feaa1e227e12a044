package kafka

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/coordinator/share"
	"tidewater/internal/record"
)

// ShareAcknowledge (key 79): v1-v2 (KIP-932).
//
// Behaviour decided:
//   - It is answered when what became of the records is committed. An error of a
//     partition says that nothing of it was done, unless it is retriable: then it may
//     have been, or still be.
//   - It goes on with the member's share session, as a ShareFetch does, and can be
//     its end.
//
// Versions:
//   - v2 renewal of locks, lock duration (KIP-1222)
func (s *Server) shareAcknowledge(ctx context.Context, r *request, m *kmsg.ShareAcknowledgeRequest) kmsg.Response {
	resp := m.ResponseKind().(*kmsg.ShareAcknowledgeResponse)
	member, err := s.sharer(r, m.GroupID, m.MemberID)
	if err == nil && m.ShareSessionEpoch == share.Opening {
		err = share.ErrSessionEpoch
	}
	if err == nil {
		r.from.inSessionTurn(func() { _, err = s.cfg.Shares.Enter(member, m.ShareSessionEpoch, r.sharing(), nil, nil) })
	}
	if resp.ErrorCode, resp.ErrorMessage = s.message(r, err); err != nil {
		return resp
	}
	a := newShareAnswer(s, r)
	a.acknowledge(ctx, member, acksOf(m), m.IsRenewAck)
	if m.ShareSessionEpoch == share.Closing {
		r.from.inSessionTurn(func() { s.cfg.Shares.Leave(member) })
	}
	resp.AcquisitionLockTimeoutMillis = int32(s.cfg.Shares.Lock(member.Group).Milliseconds())
	a.acknowledged(ctx, resp)
	return resp
}

func acksOf(m *kmsg.ShareAcknowledgeRequest) (out []partitionAcks) {
	for i := range m.Topics {
		for j := range m.Topics[i].Partitions {
			p := &m.Topics[i].Partitions[j]
			one := partitionAcks{PartitionID: record.PartitionID{Topic: m.Topics[i].TopicID, Partition: p.Partition}}
			for _, b := range p.AcknowledgementBatches {
				one.acks = append(one.acks, share.Acknowledgement{First: record.Offset(b.FirstOffset),
					Last: record.Offset(b.LastOffset), Types: b.AcknowledgeTypes})
			}
			out = append(out, one)
		}
	}
	return out
}

// acknowledged puts everything into the answer to a ShareAcknowledge.
func (a *shareAnswer) acknowledged(ctx context.Context, resp *kmsg.ShareAcknowledgeResponse) {
	h, at := newLeaderHints(ctx, a.r, hintWait), map[record.TopicID]int{}
	for _, id := range a.order {
		out := kmsg.NewShareAcknowledgeResponseTopicPartition()
		out.Partition, out.ErrorCode, out.ErrorMessage = id.Partition, a.parts[id].AcknowledgeErrorCode, a.parts[id].AcknowledgeErrorMessage
		l := a.leader(h, id, out.ErrorCode)
		out.CurrentLeader.LeaderID, out.CurrentLeader.LeaderEpoch = l.node, int32(l.epoch)
		i, known := at[id.Topic]
		if !known {
			i = len(resp.Topics)
			at[id.Topic] = i
			resp.Topics = append(resp.Topics, kmsg.ShareAcknowledgeResponseTopic{TopicID: id.Topic})
		}
		resp.Topics[i].Partitions = append(resp.Topics[i].Partitions, out)
	}
	a.eachEndpoint(h, func(node int32, host string, port int32, rack *string) {
		resp.NodeEndpoints = append(resp.NodeEndpoints, kmsg.ShareAcknowledgeResponseNodeEndpoint{NodeID: node, Host: host, Port: port, Rack: rack})
	})
}
