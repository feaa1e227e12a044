package group

import (
	"slices"
	"time"

	"tidewater/internal/limit/shrink"
)

// The states of a group of the consumer protocol, in addition to Empty, Stable and Dead.
const (
	assigning   state = "Assigning"   // its target is older than its members
	reconciling state = "Reconciling" // members are moving towards it
)

// consumers is the state of a group with the consumer protocol (KIP-848).
//
//	heartbeat ▸ members, subscriptions ▸ epoch ▸ targets ▸ what each member holds
//
// Each step runs if the one before it has changed something. A new member, other topics or more
// partitions raise the group's epoch. For a new epoch, an assignor makes new targets. Then each
// member moves towards its target in its own heartbeats (reconcile). A partition never has two
// members: the next one gets it only after the old one has given it up.
type consumers struct {
	epoch       int32     // increases when members, subscriptions or topics change
	targetEpoch int32     // the epoch of the targets
	restUntil   time.Time // no new targets before this time

	memoryBudget *memoryBudget // for the memory of members
	members      map[string]*consumer
	instances    map[string]*consumer // static ones
	owners       map[ref]*consumer    // including partitions that still have to be given up
	reads        map[string]int       // how many members name a topic
	named        int                  // the sum of reads
	readsBytes   int64                // the sum of readBytes
	readsCharge  memoryCharge         // of reads
	patterns     map[string]*pattern  // regular expressions that members name

	deleted struct{ members, instances, owners, reads, patterns int } // for shrink.DeleteKey

	// hash is that of the topics that are read. seen says from which version of the cluster's
	// topics it was computed.
	hash uint64
	seen uint64
	// hashPending: the epoch has no targets yet, and the hash may be that of an earlier one.
	hashPending bool
}

func newConsumers() *consumers {
	return &consumers{members: map[string]*consumer{}, instances: map[string]*consumer{}, owners: map[ref]*consumer{},
		reads: map[string]int{}, patterns: map[string]*pattern{}}
}

// state returns the state of the group, as Kafka defines it.
func (s *consumers) state() state {
	switch {
	case len(s.members) == 0:
		return empty
	case s.epoch > s.targetEpoch:
		return assigning
	}
	for _, m := range s.members { // whether there is one, not which
		if !m.settled(s.targetEpoch) {
			return reconciling
		}
	}
	return stable
}

func (s *consumers) add(m *consumer) {
	s.members[m.id] = m
	if m.instance != nil {
		s.instances[*m.instance] = m
	}
	s.subscribe(m, +1)
	s.own(m)
}

func (s *consumers) remove(m *consumer) {
	s.disown(m)
	s.subscribe(m, -1)
	s.memoryBudget.free(&m.charge)
	shrink.DeleteKey(&s.members, m.id, &s.deleted.members)
	if m.instance != nil && s.instances[*m.instance] == m {
		shrink.DeleteKey(&s.instances, *m.instance, &s.deleted.instances)
	}
}

// subscribe adds a member's subscription to the counts, or subtracts it.
func (s *consumers) subscribe(m *consumer, by int) {
	s.named += by * len(m.topics)
	for _, t := range m.topics {
		had := len(s.reads)
		if s.reads[t] += by; s.reads[t] == 0 {
			shrink.DeleteKey(&s.reads, t, &s.deleted.reads)
		}
		s.readsBytes += int64(len(s.reads)-had) * readBytes(t)
	}
	if len(m.topics) > 0 {
		who := s.readsCharge.payer
		if by > 0 {
			who = m.client.payer()
		}
		s.memoryBudget.set(&s.readsCharge, who, s.readsBytes)
	}
	if m.regex == "" {
		return
	}
	p := s.patterns[m.regex]
	if p == nil {
		p = &pattern{}
		s.patterns[m.regex] = p
	}
	if p.members += by; p.members == 0 {
		s.memoryBudget.free(&p.charge)
		shrink.DeleteKey(&s.patterns, m.regex, &s.deleted.patterns)
	}
}

// own makes a member the owner of its partitions, and counts its memory.
func (s *consumers) own(m *consumer) {
	s.memoryBudget.set(&m.charge, m.client.payer(), m.bytes())
	for _, h := range m.held {
		s.owners[h.ref] = m
	}
	for _, h := range m.revoking {
		s.owners[h.ref] = m
	}
}

func (s *consumers) disown(m *consumer) {
	for _, held := range [][]ownedPartition{m.held, m.revoking} {
		for _, h := range held {
			if s.owners[h.ref] == m {
				shrink.DeleteKey(&s.owners, h.ref, &s.deleted.owners)
			}
		}
	}
}

// reconcile moves a member towards its target. owned are the partitions in its heartbeat. told is
// false if the heartbeat has none.
//
//	Stable ──────────▸ Unrevoked: told to give partitions up, in its old epoch
//	   ▲  ◂──────────┐     │ gave them up
//	   │             └─────┤
//	   └── Unreleased ◂────┘ others still hold what it is to get
func (s *consumers) reconcile(m *consumer, owned []ref, told bool) (changed bool) {
	if m.settled(s.targetEpoch) {
		return false
	}
	keeps := func(held []ownedPartition) bool {
		return !told || slices.ContainsFunc(held, func(h ownedPartition) bool { return includes(owned, h.ref) })
	}
	epoch := m.epoch
	if m.state == memberUnrevoked {
		if keeps(m.revoking) {
			return false
		}
		epoch++ // partitions that it gave up belong to the epoch that it leaves
	}
	next := s.next(m)
	switch {
	case len(next.lost) > 0 && keeps(next.lost):
		next.state = memberUnrevoked
	default:
		epoch, next.lost = s.targetEpoch, nil
	}
	if next.state == m.state && epoch == m.epoch && len(next.gained) == 0 && len(next.lost) == 0 && len(m.revoking) == 0 && len(next.kept) == len(m.held) {
		return false
	}
	s.disown(m)
	m.enter(epoch)
	m.state, m.held, m.revoking = next.state, next.kept, next.lost
	if next.state != memberUnrevoked {
		for _, r := range next.gained {
			m.held = append(m.held, ownedPartition{r, epoch})
		}
		slices.SortFunc(m.held, func(a, b ownedPartition) int { return a.ref.compare(b.ref) })
	}
	s.own(m)
	return true
}

// step is the difference between a member's present and its next assignment.
type step struct {
	state  memberState // if there is nothing to give up
	kept   []ownedPartition
	lost   []ownedPartition
	gained []ref
}

func (s *consumers) next(m *consumer) step {
	var n step
	for _, h := range m.held {
		if includes(m.target, h.ref) {
			n.kept = append(n.kept, h)
		} else {
			n.lost = append(n.lost, h)
		}
	}
	for _, r := range m.target {
		if _, has := find(m.held, r); has {
			continue
		}
		if o := s.owners[r]; o != nil && o != m {
			n.state = memberUnreleased
		} else {
			n.gained = append(n.gained, r)
		}
	}
	return n
}
