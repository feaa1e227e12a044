package group

import (
	"slices"
	"time"
)

// streamsProtocolType is the protocol type of streams groups.
const streamsProtocolType = "streams"

// notReady is the state of a streams group whose topics are missing, or do not fit its topology.
const notReady state = "NotReady"

// noEpoch stands for a missing epoch of a topology.
const noEpoch int32 = -1

// streams is the state of a group with the streams protocol (KIP-1071). The members are the threads
// of one Kafka Streams application. They get tasks, each of which is a partition of a subtopology.
//
//	heartbeat ▸ members, topology ▸ plan ▸ epoch ▸ targets ▸ what each member has
//
// It works like a consumer group (consumers), with one more step, the plan: it says which topics
// the topology needs, with how many partitions, and so how many tasks there are. While topics are
// missing, or have the wrong number of partitions, no member has a task.
type streams struct {
	epoch       int32 // increases when members, the topology, its topics or settings change
	targetEpoch int32 // the epoch of the targets

	members  map[string]*streamsMember
	topology *topology // from the first member; it never changes
	// validated is the topology's epoch if all its topics exist, else noEpoch.
	validated int32
	hash      uint64 // of the topology's topics
	standbys  int    // number of standby tasks for which the targets were made

	// The fields below are not in the log. plan is the topology applied to the topics of the cluster at
	// the version seen.
	plan *plan
	seen uint64
	// readers has the first subtopology that reads each topic. It is nil until a commit needs it.
	readers map[string]string
	// delayed is how long a new group waits for more members before its first targets.
	delayed time.Time
	// restUntil is the end of the pause after the last targets; see assignRest.
	restUntil time.Time
	// endpoints increases when the assignments change. Members that answer interactive queries need it.
	endpoints int32
	// shutdown is the member that requested the end of the whole application.
	shutdown    string
	description description

	deletedMembers int // for shrink.DeleteKey
}

// newStreams returns a state without members. endpoints begins with the time. So after a change of
// coordinators, members do not take the old coordinator's list for the newest one.
func newStreams(now time.Time) *streams {
	return &streams{members: map[string]*streamsMember{}, validated: noEpoch, endpoints: int32(now.Unix() & 0x3fffffff)}
}

// state returns the state of the group, as Kafka defines it.
func (s *streams) state() state {
	switch {
	case len(s.members) == 0:
		return empty
	case s.topology == nil || s.topology.Epoch != s.validated:
		return notReady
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

// reconcile moves a member towards a target, with the steps of consumers.reconcile. owned are the
// tasks in its heartbeat. told is false if the heartbeat has none.
func (s *streams) reconcile(m *streamsMember, epoch int32, target, owned tasks, told bool) (changed bool) {
	if m.settled(epoch) {
		return false
	}
	at := m.epoch
	if m.state == memberUnrevoked {
		if !told || m.revoking.overlap(owned) {
			return false
		}
		at++ // tasks that it gave up belong to the epoch that it leaves
	}
	next := s.next(m, target)
	if next.lost.count() > 0 && (!told || next.lost.overlap(owned)) {
		next.state = memberUnrevoked
	} else {
		at, next.lost = epoch, tasks{}
	}
	if next.state == m.state && at == m.epoch && next.gained.count() == 0 && next.lost.equal(m.revoking) && next.kept.equal(m.has) {
		return false
	}
	if at != m.epoch {
		m.previous, m.epoch = m.epoch, at
	}
	m.state, m.has, m.revoking = next.state, next.kept, next.lost
	if next.state != memberUnrevoked {
		for r := range next.gained {
			for _, t := range next.gained[r] {
				t.since = at
				m.has[r] = append(m.has[r], t)
			}
			slices.SortFunc(m.has[r], task.compare)
		}
	}
	return true
}

// streamsStep is the difference between a member's present and its next tasks.
type streamsStep struct {
	state              memberState // if there is nothing to give up
	kept, lost, gained tasks
}

// next compares a member's tasks with a target. An active task has one member at a time. A process
// can have a task only once, in any role, because its threads share the directory of the task.
func (s *streams) next(m *streamsMember, target tasks) (n streamsStep) {
	for r := range m.has {
		for _, t := range m.has[r] {
			if target.has(r, t) {
				n.kept[r] = append(n.kept[r], t)
			} else {
				n.lost[r] = append(n.lost[r], t)
			}
		}
	}
	if target.within(m.has) {
		return n
	}
	inProcess, active := s.taken(m)
	for r := range target {
		for _, t := range target[r] {
			switch {
			case m.has.has(r, t):
			case inProcess[t.plain()], r == activeRole && active[t.plain()]:
				n.state = memberUnreleased
			default:
				n.gained[r] = append(n.gained[r], t)
			}
		}
	}
	return n
}

// taken returns the tasks that a member cannot get yet because another member has them, or still
// has to give them up. It cannot get those of its own process in any role, and active ones as
// active.
func (s *streams) taken(m *streamsMember) (inProcess, active map[task]bool) {
	inProcess, active = map[task]bool{}, map[task]bool{}
	for _, o := range s.members { // sets
		if o == m {
			continue
		}
		set, excluding := active, activeRole+1
		if o.process == m.process { // once for each member, because the id may be long
			set, excluding = inProcess, roles
		}
		for r := range excluding {
			for _, t := range slices.Concat(o.has[r], o.revoking[r]) {
				set[t.plain()] = true
			}
		}
	}
	return inProcess, active
}

// readTopics returns the topics that tasks read. The group commits offsets for these.
func (s *streams) readTopics() map[string]bool {
	out := map[string]bool{}
	if s.topology != nil {
		for i := range s.topology.Subtopologies {
			for _, name := range sources(&s.topology.Subtopologies[i]) {
				out[name] = true
			}
		}
	}
	return out
}
