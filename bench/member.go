package main

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// kafkaConn is a minimal Kafka connection with one request in flight. It is much cheaper than a
// full client, so one process can hold thousands.
type kafkaConn struct {
	net.Conn
	buf []byte
	seq int32
}

// askTimeout limits one request. It is long because JoinGroup waits for the other members.
const askTimeout = 3 * time.Minute

var formatter = kmsg.NewRequestFormatter(kmsg.FormatterClientID("bench"))

func dialKafkaConn(addr string) (*kafkaConn, error) {
	c, err := net.DialTimeout("tcp", addr, readyTimeout)
	if err != nil {
		return nil, err
	}
	return &kafkaConn{Conn: c}, nil
}

// ask sends a request and reads its response. The caller must set the request's version.
func (w *kafkaConn) ask(req kmsg.Request) (kmsg.Response, error) {
	w.seq++
	w.buf = formatter.AppendRequest(w.buf[:0], req, w.seq)
	if err := w.SetDeadline(time.Now().Add(askTimeout)); err != nil {
		return nil, err
	}
	if _, err := w.Write(w.buf); err != nil {
		return nil, err
	}
	var length [4]byte
	if _, err := io.ReadFull(w, length[:]); err != nil {
		return nil, err
	}
	answer := make([]byte, binary.BigEndian.Uint32(length[:]))
	if _, err := io.ReadFull(w, answer); err != nil {
		return nil, err
	}
	resp := req.ResponseKind()
	body := answer[4:]
	if resp.IsFlexible() && req.Key() != int16(kmsg.ApiVersions) {
		body = body[1:] // skip the header's empty tagged fields
	}
	if err := resp.ReadFrom(body); err != nil {
		return nil, fmt.Errorf("read the answer to %s: %w", kmsg.NameForKey(req.Key()), err)
	}
	return resp, nil
}

// member is a consumer group member that uses either the classic or the consumer protocol.
type member interface {
	// step joins the group or sends one heartbeat, and returns how long to wait before the next step.
	step() (rest time.Duration, err error)
	// place returns the member's epoch or generation, or 0 while it has not joined.
	place() int32
	// count returns the number of partitions that the member owns.
	count() int
}

// classicMember speaks the classic protocol: join, sync, heartbeats.
type classicMember struct {
	*kafkaConn
	group, id  string
	every      time.Duration
	generation int32
	partitions int
	joined     bool
}

func (m *classicMember) place() int32 {
	if !m.joined {
		return 0
	}
	return m.generation
}

func (m *classicMember) count() int { return m.partitions }

func (m *classicMember) step() (time.Duration, error) {
	if !m.joined {
		return m.every, m.join()
	}
	beat := kmsg.NewPtrHeartbeatRequest()
	beat.Version, beat.Group, beat.MemberID, beat.Generation = 3, m.group, m.id, m.generation
	answer, err := m.ask(beat)
	if err != nil {
		return 0, err
	}
	switch err = kerr.ErrorForCode(answer.(*kmsg.HeartbeatResponse).ErrorCode); {
	case errors.Is(err, kerr.RebalanceInProgress):
		m.joined = false
		return 0, nil
	case err != nil:
		return 0, fmt.Errorf("heartbeat: %w", err)
	}
	return m.every, nil
}

func (m *classicMember) join() error {
	req := kmsg.NewPtrJoinGroupRequest()
	req.Version, req.Group, req.ProtocolType, req.SessionTimeoutMillis, req.RebalanceTimeoutMillis = 5, m.group, "consumer", 45_000, 120_000
	subscription := kmsg.ConsumerMemberMetadata{Version: 1, Topics: []string{groupsTopic}}
	req.Protocols = []kmsg.JoinGroupRequestProtocol{{Name: "range", Metadata: subscription.AppendTo(nil)}}
	var joined *kmsg.JoinGroupResponse
	for range 2 { // the first response may only assign a member id
		req.MemberID = m.id
		answer, err := m.ask(req)
		if err != nil {
			return err
		}
		joined = answer.(*kmsg.JoinGroupResponse)
		m.id = joined.MemberID
		if joined.ErrorCode != kerr.MemberIDRequired.Code {
			break
		}
	}
	if err := kerr.ErrorForCode(joined.ErrorCode); err != nil {
		return fmt.Errorf("join: %w", err)
	}
	sync := kmsg.NewPtrSyncGroupRequest()
	sync.Version, sync.Group, sync.MemberID, sync.Generation = 3, m.group, m.id, joined.Generation
	for i, other := range joined.Members { // only the group leader receives the member list
		some := kmsg.ConsumerMemberAssignment{Topics: []kmsg.ConsumerMemberAssignmentTopic{{Topic: groupsTopic, Partitions: []int32{int32(i)}}}}
		sync.GroupAssignment = append(sync.GroupAssignment,
			kmsg.SyncGroupRequestGroupAssignment{MemberID: other.MemberID, MemberAssignment: some.AppendTo(nil)})
	}
	answer, err := m.ask(sync)
	if err != nil {
		return err
	}
	synced := answer.(*kmsg.SyncGroupResponse)
	switch err := kerr.ErrorForCode(synced.ErrorCode); {
	case errors.Is(err, kerr.RebalanceInProgress):
		return nil // another member joined in the meantime: join again
	case err != nil:
		return fmt.Errorf("sync: %w", err)
	}
	var has kmsg.ConsumerMemberAssignment
	if err := has.ReadFrom(synced.MemberAssignment); err != nil || len(has.Topics) != 1 {
		return fmt.Errorf("member %s is assigned %q: %w", m.id, synced.MemberAssignment, err)
	}
	m.generation, m.joined, m.partitions = joined.Generation, true, len(has.Topics[0].Partitions)
	return nil
}

// consumerMember speaks the consumer protocol (KIP-848): heartbeats.
type consumerMember struct {
	*kafkaConn
	group, id string
	epoch     int32
	has       []kmsg.ConsumerGroupHeartbeatRequestTopic
	told      bool // the member has reported its owned partitions
}

func (m *consumerMember) place() int32 { return m.epoch }

func (m *consumerMember) count() (n int) {
	for _, t := range m.has {
		n += len(t.Partitions)
	}
	return n
}

func (m *consumerMember) step() (time.Duration, error) {
	req := kmsg.NewPtrConsumerGroupHeartbeatRequest()
	req.Version, req.Group, req.MemberID, req.MemberEpoch = 1, m.group, m.id, m.epoch
	switch {
	case m.epoch == 0:
		req.RebalanceTimeoutMillis, req.SubscribedTopicNames, req.Topics = 120_000, []string{groupsTopic}, []kmsg.ConsumerGroupHeartbeatRequestTopic{}
	case !m.told:
		req.Topics = m.has
	}
	answer, err := m.ask(req)
	if err != nil {
		return 0, err
	}
	got := answer.(*kmsg.ConsumerGroupHeartbeatResponse)
	if err := kerr.ErrorForCode(got.ErrorCode); err != nil {
		return 0, fmt.Errorf("heartbeat: %w", err)
	}
	m.epoch, m.told = got.MemberEpoch, got.Assignment == nil
	if m.told {
		return time.Duration(got.HeartbeatIntervalMillis) * time.Millisecond, nil
	}
	m.has = []kmsg.ConsumerGroupHeartbeatRequestTopic{}
	for _, t := range got.Assignment.Topics {
		m.has = append(m.has, kmsg.ConsumerGroupHeartbeatRequestTopic{TopicID: t.TopicID, Partitions: t.Partitions})
	}
	return 0, nil // like a real client, acknowledge a new assignment at once
}
