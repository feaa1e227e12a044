package group

import (
	"cmp"
	"slices"
)

// retarget makes new targets for the group's epoch. While topics are missing, no member gets a
// task.
func (s *streamsGroup) retarget(p *plan) {
	members := sortedByID(s.members)
	targets := make([]tasks, len(members))
	if p.why == nil {
		targets = assignTasks(members, p, s.topology, s.standbys)
	}
	for i, m := range members {
		if !m.target.equal(targets[i]) {
			m.target = targets[i]
			s.g.memoryBudget.set(&m.charge, m.client.payer(), m.bytes())
			s.g.touch(streamsTargetKey, m.id)
		}
	}
	s.targetEpoch = s.epoch
	s.g.touch(streamsTargetEpochKey, "")
}

// thread is a member as the input of the assignor. The threads of a process share its state
// directory, so a process can have a task only once, in any role.
type thread struct {
	*streamsMember
	gets tasks
	in   *process
}

type process struct {
	threads, busy int // busy is how many tasks all of them have
	has           map[task]bool
	skippedIn     int // the last search of idlest for a task that the process has
}

func (t *thread) give(role int, one task) {
	t.gets[role] = append(t.gets[role], one)
	t.in.busy++
	t.in.has[one] = true
}

// taskAssignor assigns tasks. It is sticky, like Kafka's only assignor for streams groups: a task
// stays with its member, else it moves to a member that has a copy of its state, and else to the
// member with the fewest tasks. Copies are on other processes than the task. There are no warm-up
// tasks, because the coordinator does not know the progress of their copies.
type taskAssignor struct {
	threads []*thread
	had     map[task][]*thread // the members that had a task before, the active one first
	given   int                // number of tasks that were assigned, or will be in this call
	search  int                // counts the calls of idlest
}

// assignTasks returns a target for each member, in their order.
func assignTasks(members []*streamsMember, p *plan, t *topology, standbys int) []tasks {
	s := &taskAssignor{had: map[task][]*thread{}}
	processes := map[string]*process{}
	for _, m := range members {
		if processes[m.process] == nil {
			processes[m.process] = &process{has: map[task]bool{}}
		}
		processes[m.process].threads++
		s.threads = append(s.threads, &thread{streamsMember: m, in: processes[m.process]})
	}
	for r := range roles {
		for _, one := range s.threads {
			for _, t := range one.target[r] {
				s.had[t] = append(s.had[t], one)
			}
		}
	}
	var all, stateful []task
	for i := range t.Subtopologies {
		sub := &t.Subtopologies[i]
		for n := range p.tasks[sub.SubtopologyID] {
			all = append(all, task{subtopology: sub.SubtopologyID, partition: n})
			if len(sub.StateChangelogTopics) > 0 {
				stateful = append(stateful, all[len(all)-1])
			}
		}
	}
	s.share(activeRole, all)
	for range min(standbys, len(processes)-1) {
		s.share(standbyRole, stateful)
	}
	out := make([]tasks, len(members))
	for i, one := range s.threads {
		one.gets.sort()
		out[i] = one.gets
	}
	return out
}

// share assigns each of the tasks to one more thread.
func (s *taskAssignor) share(role int, all []task) {
	s.given += len(all)
	each, more := s.given/len(s.threads), s.given%len(s.threads) // this many threads get one more than the others
	for _, one := range s.threads {
		more -= flag(one.gets.count() > each)
	}
	keeps := func(one *thread, t task) bool {
		n := one.gets.count()
		if one.in.has[t] || n > each || n == each && more <= 0 || one.in.busy*len(s.threads) >= s.given*one.in.threads {
			return false
		}
		more -= flag(n == each)
		one.give(role, t)
		return true
	}
	// If a thread has too many tasks, it loses those of whole partitions, so that the tasks of a
	// partition in all subtopologies stay together.
	slices.SortFunc(all, func(a, b task) int { return cmp.Or(cmp.Compare(a.partition, b.partition), a.compare(b)) })
	var left []task
	for _, t := range all {
		if !slices.ContainsFunc(s.had[t], func(one *thread) bool { return keeps(one, t) }) {
			left = append(left, t)
		}
	}
	slices.SortFunc(left, task.compare)
	for _, t := range left {
		if one := s.idlest(t); one != nil {
			one.give(role, t)
		}
	}
}

// idlest returns the thread with the fewest tasks, from a process that does not have this task; nil
// if all have it. If there are several, it prefers the process with the fewest tasks.
func (s *taskAssignor) idlest(t task) (best *thread) {
	s.search++
	for _, one := range s.threads {
		// The lookup in has is slow. So it comes last, and is not repeated for the threads of a process.
		switch {
		case one.in.skippedIn == s.search:
		case best != nil && cmp.Or(one.gets.count()-best.gets.count(), one.in.busy*best.in.threads-best.in.busy*one.in.threads) >= 0:
		case one.in.has[t]:
			one.in.skippedIn = s.search
		default:
			best = one
		}
	}
	return best
}
