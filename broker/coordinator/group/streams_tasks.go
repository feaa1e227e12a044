package group

import (
	"cmp"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// task is a partition of a subtopology, the unit of an application's work.
type task struct {
	subtopology string
	partition   int32
	// since is the member epoch in which a member got it. Commits with that epoch or a later one are
	// valid.
	since int32
}

func (t task) compare(o task) int {
	return cmp.Or(cmp.Compare(t.subtopology, o.subtopology), cmp.Compare(t.partition, o.partition))
}

// plain returns the task without since.
func (t task) plain() task { t.since = 0; return t }

// The roles in which a member can have a task.
const (
	activeRole  = iota // processes the records
	standbyRole        // keeps a copy of its state
	warmupRole         // builds a copy, to become active later
	roles
)

// tasks are the tasks of a member by role. Each list is sorted and has no duplicates.
type tasks [roles][]task

func (ts *tasks) has(role int, t task) bool {
	_, ok := slices.BinarySearchFunc(ts[role], t, task.compare)
	return ok
}

func (ts *tasks) find(role int, t task) (task, bool) {
	i, ok := slices.BinarySearchFunc(ts[role], t, task.compare)
	if !ok {
		return task{}, false
	}
	return ts[role][i], true
}

func (ts *tasks) count() (n int) {
	for r := range ts {
		n += len(ts[r])
	}
	return n
}

// overlap reports whether both have a task in the same role.
func (ts *tasks) overlap(o tasks) bool {
	for r := range ts {
		if slices.ContainsFunc(ts[r], func(t task) bool { return o.has(r, t) }) {
			return true
		}
	}
	return false
}

// within reports whether o has all these tasks in the same roles.
func (ts *tasks) within(o tasks) bool {
	for r := range ts {
		if slices.ContainsFunc(ts[r], func(t task) bool { return !o.has(r, t) }) {
			return false
		}
	}
	return true
}

func (ts *tasks) equal(o tasks) bool {
	for r := range ts {
		if !slices.EqualFunc(ts[r], o[r], func(a, b task) bool { return a.compare(b) == 0 }) {
			return false
		}
	}
	return true
}

func (ts *tasks) sort() {
	for r := range ts {
		slices.SortFunc(ts[r], task.compare)
		ts[r] = slices.CompactFunc(ts[r], func(a, b task) bool { return a.compare(b) == 0 })
	}
}

// ownedTasks returns the tasks in a heartbeat. told is false if the heartbeat has none because
// nothing changed.
func ownedTasks(req *kmsg.StreamsGroupHeartbeatRequest) (out tasks, told bool) {
	for r, list := range [roles][]kmsg.TaskIDs{req.ActiveTasks, req.StandbyTasks, req.WarmupTasks} {
		for _, ids := range list {
			for _, p := range ids.Partitions {
				out[r] = append(out[r], task{subtopology: ids.SubtopologyID, partition: p})
			}
		}
	}
	out.sort()
	return out, req.ActiveTasks != nil
}

// wire returns the tasks of a role in the form for clients, never nil.
func (ts *tasks) wire(role int) []kmsg.TaskIDs {
	out := []kmsg.TaskIDs{}
	for _, t := range ts[role] {
		if n := len(out); n == 0 || out[n-1].SubtopologyID != t.subtopology {
			out = append(out, kmsg.TaskIDs{SubtopologyID: t.subtopology})
		}
		last := &out[len(out)-1]
		last.Partitions = append(last.Partitions, t.partition)
	}
	return out
}

// streamsMember is a thread of a Kafka Streams application.
type streamsMember struct {
	id        string
	rack      *string
	client    Client
	rebalance time.Duration
	topology  int32 // the epoch of the topology that it has
	process   string
	endpoint  *endpoint
	tags      []keyValue // sorted

	// As in consumer: the epoch that it must send next, and the one that it may still send.
	epoch, previous int32
	state           memberState
	has             tasks
	revoking        tasks // tasks that it has to give up
	target          tasks

	deadlines
	charge memoryCharge
}

// endpoint is the address at which a member's process answers interactive queries.
type endpoint struct {
	host string
	port uint16
}

// keyValue is a setting or a tag.
type keyValue struct{ key, value string }

func (m *streamsMember) settled(epoch int32) bool { return m.state == memberStable && m.epoch == epoch }

// says reports whether two members have the same properties.
func (m *streamsMember) says(o *streamsMember) bool {
	return equal(m.rack, o.rack) && m.client.ID == o.client.ID && m.client.Host == o.client.Host && m.rebalance == o.rebalance &&
		m.topology == o.topology && m.process == o.process && slices.Equal(m.tags, o.tags) &&
		(m.endpoint == nil) == (o.endpoint == nil) && (m.endpoint == nil || *m.endpoint == *o.endpoint)
}
