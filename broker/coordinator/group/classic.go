package group

import (
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/internal/limit/shrink"
)

// classic is the state of a group with the classic protocol. Its members assign partitions
// themselves: one of them is the leader, and assigns.
type classic struct {
	generation   int32
	protocolName string // of the generation, such as "range"
	leader       string // member id
	members      []*member
	byID         map[string]*member        // the same
	instances    map[string]*member        // the static ones, by instance id
	knows        map[string]int            // how many of them support each protocol
	missing      int                       // the index in members at which allJoined stopped
	pending      map[string]*pendingMember // by the id that they got (KIP-394)
	memoryBudget *memoryBudget             // for the memory of members
	stored       storedGeneration

	// rebalanceAt is when a rebalance continues without the members that are missing. In the first
	// rebalance of an empty group, it is when the group is checked again.
	rebalanceAt time.Time
	initial     *initialDelay
	// syncAt is when members without a SyncGroup are removed.
	syncAt time.Time
	// assigning is the last generation whose assignments were sent to the log, 0 for none.
	assigning int32

	deleted struct{ byID, instances, knows, pending int } // for shrink.DeleteKey
}

func newClassic(r *memoryBudget) *classic {
	return &classic{memoryBudget: r, pending: map[string]*pendingMember{}}
}

// pendingMember is a new member that has got an id, and has not joined with it yet.
type pendingMember struct {
	lapse  time.Time // of the id
	charge memoryCharge
}

// initialDelay lets the members of a new group arrive before its first
// generation.
type initialDelay struct {
	remaining time.Duration
	joined    bool // a member has joined since the delay was last set
}

// member is one member of a group.
type member struct {
	id        string
	instance  *string // static membership (KIP-345)
	client    Client
	session   time.Duration
	rebalance time.Duration
	protocols []kmsg.JoinGroupRequestProtocol
	// assignment is that of the current generation. It is set when the group is stable.
	assignment []byte
	// reserved is the size of the assignments that a rebalance has dropped. It counts until the next
	// ones are stored, so that other groups cannot take their memory meanwhile.
	reserved int64

	join *waitingJoin // not nil while the member waits for a generation
	sync *waitingSync // not nil while it waits for its assignment
	// joining: it was never in a generation.
	joining  bool
	deadline time.Time // of its session
	charge   memoryCharge
}

type waitingJoin struct {
	req   *kmsg.JoinGroupRequest
	reply func(kmsg.Response)
}

type waitingSync struct {
	req   *kmsg.SyncGroupRequest
	reply func(kmsg.Response)
}

func (m *member) waiting() bool { return m.join != nil || m.sync != nil }

// metadata returns the member's metadata for a protocol.
func (m *member) metadata(protocol string) []byte {
	for _, p := range m.protocols {
		if p.Name == protocol {
			return p.Metadata
		}
	}
	return nil
}

func (m *member) supports(protocol string) bool {
	return slices.ContainsFunc(m.protocols, func(p kmsg.JoinGroupRequestProtocol) bool { return p.Name == protocol })
}

// matches reports whether the member's protocols are equal to these, in the same order.
func (m *member) matches(protocols []kmsg.JoinGroupRequestProtocol) bool {
	return slices.EqualFunc(m.protocols, protocols, func(a, b kmsg.JoinGroupRequestProtocol) bool {
		return a.Name == b.Name && string(a.Metadata) == string(b.Metadata)
	})
}

// expectID records the id that a new member got. The member can join with it until it expires.
func (s *classic) expectID(id string, who payer, lapse time.Time) {
	e := &pendingMember{lapse: lapse}
	s.pending[id] = e
	s.memoryBudget.set(&e.charge, who, memberBytes+size(id))
}

// forgetID removes an id that was used or has expired.
func (s *classic) forgetID(id string) {
	if e := s.pending[id]; e != nil {
		shrink.DeleteKey(&s.pending, id, &s.deleted.pending)
		s.memoryBudget.free(&e.charge)
	}
}

func (s *classic) member(id string) *member { return s.byID[id] }

func (s *classic) byInstance(instance string) *member { return s.instances[instance] }

func (s *classic) add(m *member) {
	if len(s.members) == 0 {
		s.leader = m.id
	}
	s.members = append(s.members, m)
	if s.byID == nil {
		s.byID, s.instances, s.knows = map[string]*member{}, map[string]*member{}, map[string]int{}
	}
	s.byID[m.id] = m
	if m.instance != nil {
		s.instances[*m.instance] = m
	}
	s.tally(m, 1)
	s.chargeStoredGeneration()
}

// tally adds a member's memory and protocols to the counts, or subtracts them.
func (s *classic) tally(m *member, by int) {
	if by > 0 {
		s.memoryBudget.set(&m.charge, m.client.payer(), m.bytes())
	} else {
		s.memoryBudget.free(&m.charge)
	}
	names := make([]string, len(m.protocols))
	for i := range names {
		names[i] = m.protocols[i].Name
	}
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		if s.knows[name] += by; s.knows[name] == 0 {
			shrink.DeleteKey(&s.knows, name, &s.deleted.knows)
		}
	}
}

// rename gives a member another id.
func (s *classic) rename(m *member, id string) {
	delete(s.byID, m.id)
	m.id = id
	s.byID[id] = m
}

// remove removes a member. If it was the leader, the oldest remaining member becomes leader.
func (s *classic) remove(m *member) {
	s.members = shrink.Slice(slices.DeleteFunc(s.members, func(o *member) bool { return o == m }))
	s.tally(m, -1)
	if len(s.members) > 0 { // the others will get its partitions
		heir := s.members[0]
		heir.reserved += m.reserved + int64(len(m.assignment))
		s.memoryBudget.set(&heir.charge, heir.client.payer(), heir.bytes())
	}
	s.chargeStoredGeneration()
	if s.byID[m.id] == m {
		shrink.DeleteKey(&s.byID, m.id, &s.deleted.byID)
	}
	if m.instance != nil && s.instances[*m.instance] == m {
		shrink.DeleteKey(&s.instances, *m.instance, &s.deleted.instances)
	}
	if s.leader == m.id {
		s.leader = ""
		if len(s.members) > 0 {
			s.leader = s.members[0].id
		}
	}
}

// allJoined reports whether all members have joined. It begins at the member that was missing in
// the last check. So during a rebalance it passes over the members about once.
func (s *classic) allJoined() bool {
	if len(s.pending) > 0 {
		return false
	}
	for range s.members {
		if s.missing >= len(s.members) {
			s.missing = 0
		}
		if s.members[s.missing].join == nil {
			return false
		}
		s.missing++
	}
	return true
}

func sameName(a, b kmsg.JoinGroupRequestProtocol) bool { return a.Name == b.Name }

// known reports whether every member supports a protocol.
func (s *classic) known(protocol string) bool { return s.knows[protocol] == len(s.members) }

// choose selects the protocol. Each member votes for the first one in its list that all members
// support. If several have the most votes, the first name wins.
func (s *classic) choose() string {
	votes := map[string]int{}
	for _, m := range s.members {
		for _, p := range m.protocols {
			if s.known(p.Name) {
				votes[p.Name]++
				break
			}
		}
	}
	best := ""
	for _, name := range slices.Sorted(maps.Keys(votes)) {
		if best == "" || votes[name] > votes[best] {
			best = name
		}
	}
	return best
}

// rebalanceTimeout returns the longest rebalance timeout of the members.
func (s *classic) rebalanceTimeout() time.Duration {
	var d time.Duration
	for _, m := range s.members {
		d = max(d, m.rebalance)
	}
	return d
}

func (s *classic) protocolOrNil() *string {
	if s.protocolName == "" {
		return nil
	}
	return &s.protocolName
}

func (s *classic) leaderOrNil() *string {
	if s.leader == "" {
		return nil
	}
	return &s.leader
}
