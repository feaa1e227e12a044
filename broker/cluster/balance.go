package cluster

import (
	"slices"
	"time"

	"tidewater/internal/record"
)

// balancer plans moves of partitions. Its plan depends only on the view, the sizes of partitions,
// and the time. It plans in this order, and a later step runs only if the earlier ones found
// nothing to do:
//
//	takeBack      give up moves to replicas that are lost
//	repair        replace replicas that are lost, or on brokers that drain
//	grow          add the replicas that topics lack since a restore (goals.go)
//	spreadRacks   separate replicas that share a rack
//	even…         even out the replicas, bytes and preferred leaders of brokers; this can wait
//
// Every move brings the cluster closer to a state in which the plan is empty, so the balancer never
// moves in circles.
type balancer struct {
	v   *View
	now time.Time
	// repairAfter is how long a broker may be offline before its replicas are replaced.
	repairAfter time.Duration
	// movesMax bounds the moves under way. Moves that do not replace lost replicas begin only below
	// balanceMax.
	movesMax, balanceMax int
	bytes                map[record.PartitionID]int64 // nil when unknown

	topics []*Topic // in the order in which their partitions move
	pl     *placer
	room   int
	ops    []MoveOp
	busy   map[record.PartitionID]bool // moving, or in ops
}

// plan returns the moves to take back, or else the moves to begin. canWait is true if these only
// even out the load.
func (b *balancer) plan() (ops []MoveOp, canWait bool) {
	b.pl, b.busy = b.targetLoads(), map[record.PartitionID]bool{}
	b.topics, b.room = b.v.Topics(), b.movesMax-b.v.moves
	for _, id := range b.v.Moving() {
		b.busy[id] = true
	}
	// The view shows the partitions as moving until these moves are taken back. The next plan can
	// repair them.
	if b.takeBack(); len(b.ops) > 0 {
		return b.ops, false
	}
	if b.repair(); len(b.ops) == 0 {
		b.grow()
	}
	if len(b.ops) > 0 || b.room <= 0 || !b.v.Settings().Balance {
		return b.ops, false
	}
	b.room = min(b.room, b.balanceMax-b.v.moves)
	if b.spreadRacks(); len(b.ops) > 0 {
		return b.ops, false
	}
	// Internal topics move last. A new coordinator first has to load, and its clients wait for that.
	// One user's uneven topic should not move all coordinators to one broker.
	isInternal := func(t *Topic) bool { return InternalTopic(t.Name) }
	internal := slices.DeleteFunc(slices.Clone(b.topics), func(t *Topic) bool { return !isInternal(t) })
	b.topics = append(slices.DeleteFunc(b.topics, isInternal), internal...)
	b.evenCounts()
	b.evenBytes()
	b.evenFirsts()
	return b.ops, true
}

// targetLoads returns the loads of the brokers after all current moves. With the present loads, the
// next plan would move partitions for an imbalance that is already being corrected.
func (b *balancer) targetLoads() *placer {
	pl := newPlacer(b.v)
	for id := range pl.loads {
		pl.loads[id] = Load{}
	}
	for _, t := range b.v.topics {
		if t.Followed() {
			continue
		}
		for i := range t.Partitions {
			for j, r := range t.Partitions[i].Target() {
				if _, ok := pl.loads[r.Node]; ok {
					pl.add(r.Node, j == 0)
				}
			}
		}
	}
	return pl
}

// each calls fn for every partition that does not move and has had a leader, while there is room
// for more moves. The order is that of topics, and then by partition.
func (b *balancer) each(fn func(id record.PartitionID, p *Partition)) {
	for _, t := range b.topics {
		for i := range t.Partitions {
			id := record.PartitionID{Topic: t.ID, Partition: int32(i)}
			if b.room <= 0 {
				return
			}
			if p := &t.Partitions[i]; !b.busy[id] && p.Leader != NoLeader && !t.Followed() {
				fn(id, p)
			}
		}
	}
}

// move adds a move to the plan, and updates the loads, so that later decisions include it.
func (b *balancer) move(id record.PartitionID, p *Partition, target []int32) {
	for i, n := range p.Nodes() {
		b.count(n, -1, i == 0)
	}
	for i, n := range target {
		b.count(n, 1, i == 0)
	}
	b.ops = append(b.ops, MoveOp{Partition: id, Expected: idsOf(p.Replicas), Target: target})
	b.busy[id] = true
	b.room--
}

// count changes the load of a broker by n replicas.
func (b *balancer) count(node int32, n int, first bool) {
	l, ok := b.pl.loads[node]
	if !ok {
		return
	}
	if l.Replicas += n; first {
		l.First += n
	}
	b.pl.loads[node] = l
}

// lost reports whether a replica must be replaced: it is gone, or its broker drains.
func (b *balancer) lost(r Replica) bool {
	return b.gone(r) || b.v.brokers[r.Node].Draining
}

// gone reports whether a replica does not exist any more, or its broker was offline for too long.
func (b *balancer) gone(r Replica) bool {
	br := b.v.brokers[r.Node]
	// A broker with a new disk raises its ReplicaFloor: replicas with lower ids were on the old disk.
	return br == nil || r.ID < br.ReplicaFloor ||
		br.Offline && br.OfflineSinceMs > 0 && b.now.Sub(time.UnixMilli(br.OfflineSinceMs)) > b.repairAfter
}

// takeBack gives up moves whose new replica is gone. Such a move may never end, and it blocks the
// repair of its partition and takes the room of another move. After the point of no return
// (Joining) a move ends by itself (nextStep).
func (b *balancer) takeBack() {
	for _, id := range b.v.Moving() {
		p := b.v.PartitionOf(id)
		if !p.Move.Joining && slices.ContainsFunc(with(p.Replicas, p.Move.Adding), b.gone) {
			b.ops = append(b.ops, MoveOp{Partition: id, Expected: idsOf(p.Replicas)})
		}
	}
}

// live returns the number of replicas that can vote at the moment.
func (b *balancer) live(p *Partition) int {
	n := 0
	for _, r := range p.Replicas {
		if br := b.v.brokers[r.Node]; br != nil && !br.Offline && r.ID >= br.ReplicaFloor {
			n++
		}
	}
	return n
}

// repair replaces lost replicas. A change of members needs a majority of the present ones. Without
// it, only an operator can recover the partition (recover.go).
func (b *balancer) repair() {
	b.each(func(id record.PartitionID, p *Partition) {
		if !slices.ContainsFunc(p.Replicas, b.lost) || b.live(p) <= len(p.Replicas)/2 {
			return
		}
		var kept []int32
		for _, r := range p.Replicas {
			if !b.lost(r) {
				kept = append(kept, r.Node)
			}
		}
		// Each new replica takes the place of the lost one in the order of preference.
		target, changed := make([]int32, 0, len(p.Replicas)), false
		for _, r := range p.Replicas {
			to := r.Node
			if b.lost(r) {
				to = b.replacement(id, r, slices.Concat(kept, target))
			}
			if to == NoLeader {
				return // no broker can take the replica at the moment
			}
			target = append(target, to)
			changed = changed || to != r.Node || b.lost(r)
		}
		if changed {
			b.move(id, p, target)
		}
	})
}

// replacement returns a broker for a lost replica, or NoLeader if there is none. If only the disk
// was replaced, the replica stays on its broker.
func (b *balancer) replacement(id record.PartitionID, r Replica, have []int32) int32 {
	if br := b.v.brokers[r.Node]; br != nil && br.Placeable() && !slices.Contains(have, r.Node) {
		return r.Node
	}
	if to := b.pl.pick(id, have, false); to != nil && to.Placeable() {
		return to.ID
	}
	return NoLeader
}

// placeable returns the brokers that may get replicas, by id.
func (b *balancer) placeable() []*Broker {
	return slices.DeleteFunc(slices.Clone(b.pl.brokers), func(br *Broker) bool { return !br.Placeable() })
}

// healthy reports whether every replica of p can vote. Other partitions do not move just to improve
// the balance: that would reduce their chance to keep a majority.
func (b *balancer) healthy(p *Partition) bool { return b.live(p) == len(p.Replicas) }

// shared returns the number of nodes that share a rack with an earlier one in the list.
func (b *balancer) shared(nodes []int32) uint64 {
	n := uint64(0)
	for i, id := range nodes {
		n += min(b.pl.sharers(b.pl.racks[id], nodes[:i]), 1)
	}
	return n
}

// spreadRacks moves one of two replicas in the same rack to a rack without a replica of the
// partition.
func (b *balancer) spreadRacks() {
	b.each(func(id record.PartitionID, p *Partition) {
		nodes := p.Nodes()
		if b.shared(nodes) == 0 || !b.healthy(p) {
			return
		}
		// Start with the least preferred replica, and keep the first, which usually leads.
		for i := len(nodes) - 1; i > 0; i-- {
			others := slices.Delete(slices.Clone(nodes), i, i+1)
			if b.pl.sharers(b.pl.racks[nodes[i]], others) == 0 {
				continue
			}
			to := b.pl.pick(id, nodes, false)
			if to == nil || !to.Placeable() || b.pl.sharers(to.Rack, others) > 0 {
				continue
			}
			b.move(id, p, replaced(nodes, nodes[i], to.ID))
			return
		}
	})
}

// replaced returns a copy of nodes with to in the place of from.
func replaced(nodes []int32, from, to int32) []int32 {
	out := slices.Clone(nodes)
	out[slices.Index(out, from)] = to
	return out
}

// evenCounts moves replicas from brokers with more replicas to brokers with fewer, as far as racks
// allow. It moves only if the difference is at least two: each such move reduces the sum of the
// squared counts, so the moves end.
func (b *balancer) evenCounts() {
	var order []*Broker // by number of replicas, lowest first; nil after a move, which changes the order
	even := false
	b.each(func(id record.PartitionID, p *Partition) {
		if order == nil {
			order = b.pl.byLoad(b.placeable(), func(l Load) int { return l.Replicas })
			even = len(order) < 2 || b.replicas(order[len(order)-1])-b.replicas(order[0]) < 2
		}
		if even || !b.healthy(p) {
			return
		}
		nodes := p.Nodes()
		// Try the fullest broker that has this partition first, and the emptiest one as its destination.
		for _, from := range slices.Backward(order) {
			if !slices.Contains(nodes, from.ID) {
				continue
			}
			for _, to := range order {
				if b.replicas(from)-b.replicas(to) < 2 {
					break // the remaining destinations have even more
				}
				if target := replaced(nodes, from.ID, to.ID); !slices.Contains(nodes, to.ID) && b.shared(target) <= b.shared(nodes) {
					b.move(id, p, target)
					order = nil
					return
				}
			}
		}
	})
}

func (b *balancer) replicas(br *Broker) int { return b.pl.loads[br.ID].Replicas }

// evenFirsts balances the number of partitions that each broker should lead. It swaps the preferred
// replica with one on a broker that is preferred for at least two partitions fewer. This copies no
// data.
func (b *balancer) evenFirsts() {
	b.each(func(id record.PartitionID, p *Partition) {
		nodes := p.Nodes()
		if len(nodes) < 2 || !b.healthy(p) {
			return
		}
		first := func(n int32) int { return b.pl.loads[n].First }
		least := slices.MinFunc(nodes[1:], func(a, c int32) int { return first(a) - first(c) })
		if first(nodes[0])-first(least) >= 2 {
			target := slices.Clone(nodes)
			i := slices.Index(target, least)
			target[0], target[i] = target[i], target[0]
			b.move(id, p, target)
		}
	})
}

// bytesSlackMin is the smallest difference between disks for which evenBytes copies data.
const bytesSlackMin = 1 << 30

// evenBytes swaps a large replica on the fullest broker with a smaller one on the emptiest broker.
// So the numbers of replicas stay as evenCounts wants them, and the difference in bytes shrinks
// with each swap.
func (b *balancer) evenBytes() {
	brokers := b.placeable()
	// Swap only when nothing else moves. Sizes are measured once a minute, and moves under way would
	// make them wrong.
	if len(b.bytes) == 0 || len(brokers) < 2 || b.room < 2 || b.v.moves > 0 || len(b.ops) > 0 {
		return
	}
	held := map[int32]int64{}
	total := int64(0)
	for _, t := range b.v.topics {
		for i := range t.Partitions {
			n := b.bytes[record.PartitionID{Topic: t.ID, Partition: int32(i)}]
			for _, r := range t.Partitions[i].Replicas {
				held[r.Node] += n
				total += n
			}
		}
	}
	// The result is a sign, since a difference of bytes may overflow an int on small machines.
	byHeld := func(x, y *Broker) int {
		if held[x.ID] != held[y.ID] {
			return int(min(max(held[x.ID]-held[y.ID], -1), 1))
		}
		return int(x.ID - y.ID)
	}
	full, empty := slices.MaxFunc(brokers, byHeld), slices.MinFunc(brokers, byHeld)
	diff := held[full.ID] - held[empty.ID]
	if diff < max(bytesSlackMin, total/int64(len(brokers))/10) { // 1 GiB, or a tenth of the average broker
		return
	}
	large, small := b.onOnly(full.ID, empty.ID), b.onOnly(empty.ID, full.ID)
	for _, l := range slices.Backward(large) {
		for _, s := range small {
			// The swap changes the difference by twice the gain. A gain of diff or more would not reduce it:
			// the emptiest broker would become the fullest.
			if gain := l.bytes - s.bytes; gain <= 0 || gain >= diff {
				continue
			}
			there, back := replaced(l.p.Nodes(), full.ID, empty.ID), replaced(s.p.Nodes(), empty.ID, full.ID)
			if b.shared(there) > b.shared(l.p.Nodes()) || b.shared(back) > b.shared(s.p.Nodes()) {
				continue
			}
			b.move(l.id, l.p, there)
			b.move(s.id, s.p, back)
			return
		}
	}
}

type sizedPartition struct {
	id    record.PartitionID
	p     *Partition
	bytes int64
}

// onOnly returns the healthy partitions that have a replica on one node and not on the other,
// smallest first.
func (b *balancer) onOnly(on, not int32) []sizedPartition {
	var out []sizedPartition
	b.each(func(id record.PartitionID, p *Partition) {
		if nodes := p.Nodes(); slices.Contains(nodes, on) && !slices.Contains(nodes, not) && b.healthy(p) {
			out = append(out, sizedPartition{id, p, b.bytes[id]})
		}
	})
	slices.SortStableFunc(out, func(x, y sizedPartition) int { return int(min(max(x.bytes-y.bytes, -1), 1)) })
	return out
}
