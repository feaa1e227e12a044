package group

import (
	"slices"
	"time"

	"tidewater/broker/coordinator"
	"tidewater/internal/limit/shrink"
)

// state is a group's, under Kafka's names.
type state string

const (
	empty                state = "Empty" // no members; maybe offsets
	preparingRebalance   state = "PreparingRebalance"
	completingRebalance  state = "CompletingRebalance"
	stable               state = "Stable"
	dead                 state = "Dead" // being removed
	consumerProtocolType       = "consumer"
)

// group is one consumer group. It is owned by its core.
type group struct {
	id           string
	state        state
	since        time.Time     // when state was entered
	protocolType string        // empty for a group that only commits
	protocol     protocol      // what the members speak
	memoryBudget *memoryBudget // for the memory of members
	storage      *memoryBudget // for committed offsets
	stored       memoryCharge  // of offsets
	itself       memoryCharge  // of the group without its members, which stays for a while after they left
	writer       payer         // of the last request that could write

	// touched are records that are to be written (persist), persisting the last
	// write of them that is on its way.
	touched    map[recordKey]bool
	persisting *pendingWrite

	offsets map[topicPartition]offset
	// copiesConfirmed is when a link last found the group at its source, or else when it was loaded.
	copiesConfirmed time.Time
	// committing counts the records of a place that are on their way; writes counts
	// all of the group, own those that are no offsets.
	committing  map[topicPartition]int
	writes, own int
	// renewed is the renewal in which all but the offsets was written last.
	renewed  int
	renewing bool // that write is on its way
	// classicRecord locates the last committed record of the classic protocol.
	classicRecord recordLocation
	// unstable counts the offsets by place that open transactions have committed,
	// or are about to.
	unstable map[topicPartition]int
	deleted  struct{ offsets, committing, unstable int } // for shrink.DeleteKey

	coordinator.Alarm
}

func newGroup(c *core, id string, who payer, now time.Time) *group {
	g := &group{id: id, state: empty, since: now, copiesConfirmed: now, memoryBudget: c.memoryBudget, storage: c.storage,
		offsets: map[topicPartition]offset{}, committing: map[topicPartition]int{}, unstable: map[topicPartition]int{}}
	g.protocol = &classicGroup{c, g, newClassic(c.memoryBudget)}
	g.memoryBudget.set(&g.itself, who, groupBytes+size(id))
	return g
}

// newGroup adds a group that has nothing yet. who is the client that needs it.
func (c *core) newGroup(id string, who payer, now time.Time) *group {
	g := newGroup(c, id, who, now)
	c.groups[id] = g
	return g
}

// groupOf finds a group, or makes one that has nothing yet.
func (c *core) groupOf(id string, who payer, now time.Time) *group {
	g := c.groups[id]
	if g == nil {
		g = c.newGroup(id, who, now)
	}
	return g
}

// remove removes a group from memory, unless it is removed already.
func (c *core) remove(g *group) {
	if c.groups[g.id] == g {
		g.release()
		c.alarms.Cancel(g)
		delete(c.groups, g.id)
	}
}

func (g *group) enter(s state, now time.Time) { g.state, g.since = s, now }

// places lists where the group has offsets, or will have: sorted.
func (g *group) places() []topicPartition { return g.placesIn(nil) }

// placesIn is places for some topics, or for all if topics is nil.
func (g *group) placesIn(topics map[string]bool) (all []topicPartition) {
	add := func(p topicPartition) {
		if topics == nil || topics[p.topic] {
			all = append(all, p)
		}
	}
	for p := range g.offsets {
		add(p)
	}
	for p := range g.committing {
		if _, have := g.offsets[p]; !have {
			add(p)
		}
	}
	for p := range g.unstable {
		if _, have := g.offsets[p]; !have && g.committing[p] == 0 {
			add(p)
		}
	}
	slices.SortFunc(all, topicPartition.compare)
	return all
}

// committed: a record of a place is through, or failed.
func (g *group) committed(p topicPartition) {
	if g.committing[p]--; g.committing[p] == 0 {
		shrink.DeleteKey(&g.committing, p, &g.deleted.committing)
	}
}
