package group

import (
	"log/slog"
	"slices"
	"time"
)

// The memory for partitions that the broker assigns.
//
// A group needs memory for each partition that its members read, so a small heartbeat can cost as
// much as the cluster has partitions. A member is refused if there is not enough memory for what
// its subscription adds to the group (addedBytes). If topics grow later, the members keep their
// partitions, and get new targets when there is memory (mayAssign).

// assignedBytes is about the memory for a partition or task that a member has: in its target, in
// its assignment, and in the index of owners.
const assignedBytes = 100

// assignmentBytes includes partitions that have left the target: a member can keep them for days.
func (m *consumer) assignmentBytes() int64 {
	return assignedBytes * int64(max(len(m.target), len(m.held)+len(m.revoking)))
}

func (m *streamsMember) assignmentBytes() int64 {
	return assignedBytes * int64(max(m.target.count(), m.has.count()+m.revoking.count()))
}

// surplus returns how many tasks the members have beyond twice their targets. A standby task does
// not wait for its old member, so each new target can add a copy.
func (s *streams) surplus() (n int) {
	for _, m := range s.members { // a sum
		n += m.has.count() + m.revoking.count() - 2*m.target.count()
	}
	return max(n, 0)
}

// assignmentBytes includes the last assignment, which a member keeps until its next heartbeat.
func (m *shareMember) assignmentBytes() int64 {
	const refBytes = 32 // with the unused capacity of the list
	return max(assignedBytes*int64(len(m.target)), refBytes*int64(len(m.has)+len(m.target)))
}

// surplus returns how many partitions the members have beyond twice their targets.
func (s *shares) surplus() (n int) {
	for _, m := range s.members { // a sum
		n += len(m.has) - 2*len(m.target)
	}
	return max(n, 0)
}

// surplus returns how many partitions the members have beyond twice their targets. The partitions
// of a recreated topic do not wait until a member has given up the old ones.
func (s *consumers) surplus() (n int) {
	for _, m := range s.members { // a sum
		n += len(m.held) + len(m.revoking) - 2*len(m.target)
	}
	return max(n, 0)
}

// readTopicBytes is about the memory for an entry of consumers.reads.
const readTopicBytes = 48

// readBytes also counts the entry's key, which can be the string of a former subscription.
func readBytes(topic string) int64 { return readTopicBytes + int64(len(topic)) }

// addedBytes returns about how much memory the partitions take that a subscription adds to those
// that the group reads already; g is nil for a new group. expression is a regular expression for
// topics, or nil.
func (c *Config) addedBytes(cl Client, g *group, names []string, expression *string) int64 {
	reads := func(string) bool { return false }
	switch {
	case len(names) == 0 && expression == nil: // as in most heartbeats
		return 0
	case g != nil && g.consumers() != nil:
		s := g.consumers()
		matched := map[string]bool{}
		for _, p := range s.patterns { // a set
			for _, t := range p.topics {
				matched[t] = true
			}
		}
		reads = func(name string) bool { return s.reads[name] > 0 || matched[name] }
	case g != nil && g.shares() != nil:
		read := g.shares().reads()
		reads = func(name string) bool { return read[name] }
	}
	known := g != nil && g.consumers() != nil && expression != nil && g.consumers().patterns[*expression] != nil
	var matchBytes int64
	if found := cl.match; found != nil && expression != nil && *expression == found.expression && !known {
		names, matchBytes = slices.Concat(names, found.topics), size(found.topics...)
	}
	added := map[string]bool{}
	for _, name := range names {
		if !reads(name) {
			added[name] = true
		}
	}
	for topic := range added {
		matchBytes += readBytes(topic)
	}
	return matchBytes + assignedBytes*int64(partitionsIn(c.Topics, added))
}

// partitionsIn returns how many partitions topics have together.
func partitionsIn(topics Topics, names map[string]bool) (n int) {
	if topics == nil {
		return 0
	}
	for name := range names { // a sum
		_, partitions, _ := topics.ByName(name)
		n += int(partitions)
	}
	return n
}

// mayAssign reports whether there is memory for new targets with this number of partitions. If not,
// it logs that. Targets that are not larger than the last ones are always possible.
func (g *group) mayAssign(now time.Time, log *slog.Logger, cl Client, partitions int) bool {
	if g.memoryBudget.fits(cl.payer(), assignedBytes*int64(partitions-g.protocol.assigned())) {
		return true
	}
	if g.memoryBudget.warn(now) {
		log.Warn("new partitions of a group are not assigned yet: "+
			"the members of all groups take more than their share of memory; stop members that are not needed, or raise 'memory'",
			"group", g.id, "partitions", partitions)
	}
	return false
}

// wants returns how many partitions the members of a share group get together: each partition has a
// reader, and each reader has a partition of each of its topics.
func (s *shares) wants(topics Topics) (n int) {
	if topics == nil {
		return 0
	}
	readers := map[string]int{}
	for _, m := range s.members {
		for _, t := range m.topics {
			readers[t]++
		}
	}
	for name, count := range readers { // a sum
		if _, partitions, _ := topics.ByName(name); partitions > 0 {
			n += max(int(partitions), count)
		}
	}
	return n
}

// count returns how many tasks a topology has with the existing topics, including copies standby
// tasks of each task with state.
func (p *plan) count(t *topology, copies int) (n int) {
	for i := range t.Subtopologies {
		s, each := &t.Subtopologies[i], 1
		if len(s.StateChangelogTopics) > 0 {
			each += copies
		}
		n += each * int(p.tasks[s.SubtopologyID])
	}
	return n
}

// copies returns how many standby tasks a task can have: a process can have a task only once.
func (s *streams) copies() int {
	processes := map[string]bool{}
	for _, m := range s.members {
		processes[m.process] = true
	}
	return max(min(s.standbys, len(processes)-1), 0)
}
