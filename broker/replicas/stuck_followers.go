package replicas

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"tidewater/broker/log/multiraft"
	"tidewater/internal/loop"
	"tidewater/internal/observe/problem"
	"tidewater/internal/record"
)

const (
	// stuckEvery is how often leaders look whether their followers advance.
	stuckEvery = 10 * time.Second
	// stuckAfter is how long a replica on a broker that answers may lack committed entries
	// without getting any before it counts as stuck, copyingAfter the same for one that is
	// being copied: large partitions take long, and the leader does not see how far the copy is.
	stuckAfter, copyingAfter = time.Minute, time.Hour
	// namesMax is how many partitions a problem names.
	namesMax = 3
)

// followers are the replicas that lack committed entries of partitions led here, with the time at
// which each last got one.
type followers struct {
	mu     sync.Mutex
	behind map[follower]followerProgress
}

type follower struct {
	id      record.PartitionID
	replica uint64
}

type followerProgress struct {
	match   record.Index
	since   time.Time
	copying bool
	lacking record.Index // committed entries, at the last look
}

// look compares the members of a group that is led here with what they had at the last look.
// Active says whether a member's broker is up.
func (f *followers) look(id record.PartitionID, members []multiraft.Member, committed record.Index, now time.Time) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, m := range members {
		key := follower{id, m.Replica}
		before, known := f.behind[key]
		switch {
		case !m.Active || m.Match >= committed: // one whose broker is down is under-replicated, not stuck
			delete(f.behind, key)
		case !known || before.match != m.Match || before.copying != m.Copying:
			f.behind[key] = followerProgress{m.Match, now, m.Copying, committed - m.Match}
		default:
			before.lacking = committed - m.Match
			f.behind[key] = before
		}
	}
}

// keep forgets the groups that are not led here any more.
func (f *followers) keep(led map[record.PartitionID]bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	maps.DeleteFunc(f.behind, func(k follower, _ followerProgress) bool { return !led[k.id] })
}

// stuck returns the followers that have not advanced for too long.
func (f *followers) stuck(now time.Time) map[follower]followerProgress {
	f.mu.Lock()
	defer f.mu.Unlock()
	out := map[follower]followerProgress{}
	for key, s := range f.behind {
		if d := now.Sub(s.since); d >= copyingAfter || d >= stuckAfter && !s.copying {
			out[key] = s
		}
	}
	return out
}

// watchFollowers looks at the followers of all partitions that are led here.
func (ps *Set) watchFollowers(ctx context.Context) error {
	return loop.Every(ctx, stuckEvery, func() {
		v, led := ps.view(), map[record.PartitionID]bool{}
		for _, h := range ps.All() {
			if !h.Leadership().Ready {
				continue
			}
			p := v.PartitionOf(h.ID())
			if p == nil {
				continue
			}
			led[h.ID()] = true
			// If the group is too busy to answer, the next look will do.
			_ = h.on.Host.Do(h.ID(), func(g *multiraft.Group) {
				members := g.Members()
				for i := range members {
					// A replica whose disk hangs answers no message of its group, though its
					// broker is up.
					node, ok := p.NodeOf(members[i].Replica)
					members[i].Active = ok && ps.up(node)
				}
				ps.followers.look(g.ID(), members, g.Committed(), time.Now())
			})
		}
		ps.followers.keep(led)
	})
}

// Problems returns the brokers whose replicas are stuck, as their leaders here know them.
func (ps *Set) Problems(now time.Time) []problem.Problem {
	v := ps.view()
	names := map[int32][]string{} // of stuck partitions, by the broker that has the replica
	since := map[int32]time.Time{}
	for f, s := range ps.followers.stuck(now) {
		t, p := v.Topic(f.id.Topic), v.PartitionOf(f.id)
		if p == nil {
			continue
		}
		if node, ok := p.NodeOf(f.replica); ok {
			names[node] = append(names[node], fmt.Sprintf("%s-%d", t.Name, f.id.Partition))
			if since[node].IsZero() || s.since.Before(since[node]) {
				since[node] = s.since
			}
		}
	}
	var out []problem.Problem
	for _, node := range slices.Sorted(maps.Keys(names)) {
		out = append(out, problem.Problem{Cause: fmt.Sprintf("replicas on broker %d lack records and have not advanced for %s: %s",
			node, now.Sub(since[node]).Round(time.Second), some(names[node])),
			Remedy: fmt.Sprintf("see the log and the other problems of broker %d, such as a full disk; if there are none, restart it. "+
				"Until then, losing one more broker can make these partitions unavailable", node)})
	}
	return out
}

// some returns the first names, and how many more there are.
func some(names []string) string {
	slices.Sort(names)
	text := fmt.Sprintf("%v", names[:min(len(names), namesMax)])
	if more := len(names) - namesMax; more > 0 {
		text += fmt.Sprintf(" and %d more partitions", more)
	}
	return text
}
