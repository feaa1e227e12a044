package replicas

import (
	"cmp"
	"slices"
	"sync"
	"time"

	"tidewater/broker/cluster"
	"tidewater/broker/log/multiraft"
	"tidewater/internal/record"
)

// HandOverTimeout limits how long a broker that shuts down waits until others lead its partitions.
// Without the transfer, clients would have to wait for elections.
const handOverTimeout = 2 * time.Second

// HandOver transfers the leadership of all groups that this broker leads to other brokers, with
// the controller's group, in which this broker is the replica controller. It reports whether it
// led any partition.
func (ps *Set) HandOver(controller uint64) bool {
	if ps.cfg.Network == nil {
		return false
	}
	end := time.NewTimer(handOverTimeout)
	defer end.Stop()
	var led []replicaKey
	for _, h := range ps.All() {
		if h.Leadership().Leading {
			led = append(led, replicaKey{h.ID(), h.ReplicaID})
		}
	}
	// The controller's group comes last, so that the controller can store the new leaders of the
	// partitions.
	moved := ps.dirs.transfer(end.C, led) && ps.dirs.transfer(end.C, []replicaKey{{cluster.GroupID(), controller}})
	if len(led) > 0 {
		ps.cfg.Log.Info("transferred leadership to other brokers", "partitions", len(led), "all", moved)
	}
	return len(led) > 0
}

// TransferLeadership transfers the leadership of one partition to another broker, if one can lead,
// before the replica is halted.
func (ps *Set) TransferLeadership(h *Replica) {
	end := time.NewTimer(moveTransfer)
	defer end.Stop()
	ps.dirs.transfer(end.C, []replicaKey{{h.ID(), h.ReplicaID}})
}

// replicaKey identifies this broker's replica of a group.
type replicaKey struct {
	group   record.PartitionID
	replica uint64
}

// transfer transfers the leadership of groups and waits for the result. It returns false if end
// fires first.
func (ds *Dirs) transfer(end <-chan time.Time, led []replicaKey) bool {
	var moving sync.WaitGroup
	for i, own := range led {
		moving.Add(1)
		done := sync.OnceFunc(moving.Done)
		err := ds.Do(own.group, func(g *multiraft.Group) {
			if to := transferTarget(g.Members(), own.replica, i); to != 0 {
				g.Transfer(to, func(error) { done() }) // in any case clients find the leader
			} else {
				done()
			}
		})
		if err != nil {
			// The group does not run here any more.
			done()
		}
	}
	all := make(chan struct{})
	go func() { moving.Wait(); close(all) }() // ends when the groups stop, at the latest
	select {
	case <-all:
		return true
	case <-end:
		return false
	}
}

// transferTarget chooses the next leader: one of the other voters that answer. It must have the
// longest log of them, so that it can lead at once. With nth it spreads many groups over all
// brokers that qualify. It returns 0 if there is none.
func transferTarget(members []multiraft.Member, self uint64, nth int) uint64 {
	voters := slices.DeleteFunc(slices.Clone(members), func(m multiraft.Member) bool {
		return m.Replica == self || !m.Voter || !m.Active || m.Copying
	})
	if len(voters) == 0 {
		return 0
	}
	most := slices.MaxFunc(voters, func(a, b multiraft.Member) int { return cmp.Compare(a.Match, b.Match) }).Match
	voters = slices.DeleteFunc(voters, func(m multiraft.Member) bool { return m.Match < most })
	return voters[nth%len(voters)].Replica
}
