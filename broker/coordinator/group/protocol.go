package group

import (
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// protocol is what the members of a group speak with their coordinator. The core finds the group of
// a request and does what all groups have in common: committed offsets, records, alarms and limits.
// It leaves the rest to the protocol.
//
//	classicGroup    JoinGroup, SyncGroup: members assign partitions to each other (join.go)
//	consumerGroup   KIP-848: the coordinator assigns partitions (consumers.go)
//	streamsGroup    KIP-1071: the coordinator assigns tasks of a topology (streams.go)
//	shareGroup      KIP-932: members read the same partitions together (shares.go)
//
// A group that only has offsets is a classic group. A group may change its protocol (migrate.go).
type protocol interface {
	// kind is the group's type in the answer to ListGroups.
	kind() string

	// due carries out every deadline that has passed. rearm sets the group's alarm to the next ones.
	due(now time.Time)
	rearm()

	// canCommit returns 0 if the sender of a commit may commit now, and staleCommit if it may do so
	// for a partition. canFetch does the same for a member that fetches offsets.
	canCommit(now time.Time, req *kmsg.OffsetCommitRequest, transactional bool) int16
	staleCommit(req *kmsg.OffsetCommitRequest, topic string, partition int32) int16
	canFetch(ask kmsg.OffsetFetchRequestGroup) int16
	// expiresOffsets reports whether offsets of the group may expire in its present state. A share
	// group has none, and removes what it no longer needs.
	expiresOffsets(now time.Time) bool
	// subscribed returns the topics that members read; known is false if the coordinator cannot tell.
	subscribed() (topics map[string]bool, known bool)

	// ownKeys returns the keys of the records that a group has even without members. Offsets are not
	// among them. touchMembers marks the records of members, and all others, as changed.
	ownKeys() []recordKey
	touchMembers()
	// value returns the value of a record as it is now, nil if the group has no such record.
	value(k recordKey) []byte
	// live is about how many records the group has besides its offsets.
	live() int
	// renewable reports whether the group's records can be written again now. idle: none waits
	// for another attempt.
	renewable(idle bool) bool
	// clear removes what a group without members still keeps, and reports whether that was anything.
	clear() bool

	// charges calls fn for each member's use of memory. charge returns that of one member, or 0,
	// without its instance id and its assigned partitions. assigned is how many partitions or
	// tasks the coordinator assigned to all members.
	charges(fn func(*memoryCharge))
	charge(member string) int64
	assigned() int
	// defragment is Coordinator.Defragment for the members.
	defragment()
}

// classic, consumers, streams and shares return the group's protocol if it is that one, else nil.
func (g *group) classic() *classicGroup    { s, _ := g.protocol.(*classicGroup); return s }
func (g *group) consumers() *consumerGroup { s, _ := g.protocol.(*consumerGroup); return s }
func (g *group) streams() *streamsGroup    { s, _ := g.protocol.(*streamsGroup); return s }
func (g *group) shares() *shareGroup       { s, _ := g.protocol.(*shareGroup); return s }

// speak gives the group another protocol. The members that it had in the last one no longer count.
func (g *group) speak(p protocol, protocolType string) {
	g.protocol.charges(g.memoryBudget.free)
	g.protocol, g.protocolType = p, protocolType
}

// recorded reports whether the group has records besides its offsets.
func (g *group) recorded() bool {
	s := g.classic()
	return g.protocolType != "" || s != nil && s.generation > 0
}

// idle reports whether the group has no members, and expects none.
func (g *group) idle() bool {
	s := g.classic()
	return g.state == empty && (s == nil || len(s.members)+len(s.pending) == 0)
}
