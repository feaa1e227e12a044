package group

import (
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/internal/record"
)

// consumer is a member of a group of the consumer protocol (KIP-848).
type consumer struct {
	id        string
	instance  *string
	rack      *string
	client    Client
	topics    []string // subscribed by name, sorted
	regex     string   // or by this regular expression; empty for none
	rebalance time.Duration
	assignor  string // empty: any
	// classic is set if the member uses the classic protocol.
	classic *classicMetadata

	// epoch is the epoch that the member must send in its next heartbeat. It may also send previous,
	// the one before, because it may not have got the last answer.
	epoch, previous int32
	state           memberState
	held            []ownedPartition // partitions that it may read, sorted
	revoking        []ownedPartition // partitions that it has to give up, sorted
	target          []ref            // partitions that it will have, sorted

	deadlines
	charge memoryCharge
}

// memberState is the progress of a member towards its target, with the numbers of Kafka's records.
type memberState int8

const (
	memberStable     memberState = 0 // it has the target of its epoch
	memberUnrevoked  memberState = 1 // it has to give up partitions, still in its old epoch
	memberUnreleased memberState = 2 // it waits for partitions that others have
)

// staticAway is the epoch of a static member that left temporarily.
const staticAway int32 = -2

// settled reports whether the member has its target of this epoch.
func (m *consumer) settled(epoch int32) bool { return m.state == memberStable && m.epoch == epoch }

// enter moves the member to an epoch.
func (m *consumer) enter(epoch int32) {
	if epoch != m.epoch {
		m.previous, m.epoch = m.epoch, epoch
	}
}

// holds reports whether the member has all these partitions.
func (m *consumer) holds(owned []ref) bool {
	return !slices.ContainsFunc(owned, func(r ref) bool {
		_, ok := find(m.held, r)
		return !ok
	})
}

// accepts reports whether a commit with an older epoch is valid: the member had the partition in
// that epoch, and still has it.
func (m *consumer) accepts(r ref, epoch int32) bool {
	h, ok := find(m.held, r)
	if !ok {
		h, ok = find(m.revoking, r)
	}
	return ok && epoch >= h.since
}

// owned returns the partitions in a heartbeat, sorted. told is false if the heartbeat has none
// because nothing changed.
func owned(req *kmsg.ConsumerGroupHeartbeatRequest) (refs []ref, told bool) {
	for _, t := range req.Topics {
		for _, p := range t.Partitions {
			refs = append(refs, ref{record.TopicID(t.TopicID), p})
		}
	}
	slices.SortFunc(refs, ref.compare)
	return refs, req.Topics != nil
}
