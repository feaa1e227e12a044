package sim

import (
	"time"

	"tidewater/broker/log/multiraft"
	"tidewater/broker/log/partition"
	"tidewater/internal/record"
	"tidewater/tiering/manifest"
)

// cluster is one incarnation: its brokers, the network between them, and the ledgers of its Raft
// groups.
type cluster struct {
	w        *world
	layout   manifest.Layout
	restored map[record.PartitionID]*partition.RestoredState // nil unless made by a restore
	parts    []*model                                        // world.parts when the cluster began
	nodes    []*node                                         // index is the broker id minus 1
	net      network
	ledgers  map[record.PartitionID]*ledger
	assigned map[record.PartitionID]assignment
	agreeing map[record.PartitionID]bool // groups whose members match their assignment
	hurt     *node                       // broker with lost or corrupt replicas, until rebuilt
	// joinAt is when Shape.JoinDelay ends for the replicas of that broker.
	joinAt time.Time

	handover handover
	// controller is nil until the cluster unmounts or mounts. mounted says that its topic is mounted.
	controller *realController
	mounted    bool
	unmounted  bool // another cluster has mounted its topic

	zombie bool // a newer incarnation exists, or unmounted is set
	lost   bool // all data directories are gone
	// keptOpen says that the promote which made this cluster has kept transactions open.
	keptOpen bool
	// leftPast is set when leavePast has finished.
	leftPast bool
}

func (w *world) newCluster(l manifest.Layout, restored map[record.PartitionID]*partition.RestoredState) *cluster {
	c := &cluster{w: w, layout: l, parts: w.parts, restored: restored, ledgers: map[record.PartitionID]*ledger{}}
	c.net.c = c
	for i := range w.shape.Brokers {
		c.nodes = append(c.nodes, newNode(c, int32(i+1)))
	}
	for _, id := range c.groupIDs() {
		c.ledgers[id] = newLedger(c, id)
	}
	c.assigned, c.agreeing = c.assign(), map[record.PartitionID]bool{}
	w.clusters = append(w.clusters, c)
	return c
}

// topic returns the table topic.
func (c *cluster) topic() *topic { return c.parts[0].topic }

// alone reports whether the cluster has a single broker.
func (c *cluster) alone() bool { return len(c.nodes) == 1 }

// controllerID returns the Raft group whose leader acts as the controller.
func (c *cluster) controllerID() record.PartitionID {
	return record.PartitionID{Topic: c.w.ids.controller}
}

// groupIDs returns all Raft groups of the cluster, in a fixed order.
func (c *cluster) groupIDs() []record.PartitionID {
	out := []record.PartitionID{c.controllerID()}
	for _, t := range c.parts {
		out = append(out, t.id)
	}
	for i := range c.w.shape.Idle {
		out = append(out, record.PartitionID{Topic: c.w.ids.idle, Partition: int32(i)})
	}
	return out
}

// voters returns the initial voters of every group.
func (c *cluster) voters() []uint64 {
	var out []uint64
	for _, n := range c.nodes {
		out = append(out, uint64(n.id))
	}
	return out
}

// boot starts every broker.
func (c *cluster) boot() {
	for _, n := range c.nodes {
		n.boot()
	}
}

// kill kills all processes at once.
func (c *cluster) kill() {
	for _, n := range c.nodes {
		n.kill()
	}
}

// lose kills all processes and discards all data directories.
func (c *cluster) lose() {
	c.lost = true
	c.kill()
	for _, n := range c.nodes {
		n.lost = true
	}
}

// processes returns the processes that have started and are neither dead nor paused, by broker id.
func (c *cluster) processes() []*process {
	var out []*process
	for _, n := range c.nodes {
		if proc := n.process; proc != nil && !proc.dead && proc.up && !n.paused() {
			out = append(out, proc)
		}
	}
	return out
}

// anyProcess returns a random one of processes, or nil if there is none.
func (c *cluster) anyProcess() *process {
	processes := c.processes()
	if len(processes) == 0 {
		return nil
	}
	return processes[c.w.rng.IntN(len(processes))]
}

// leader returns the ready leader with the highest term for the partition in a slot, or nil if
// there is none.
func (c *cluster) leader(part int32) *hostedReplica { return leaderOf(c.processes(), part) }

func leaderOf(processes []*process, part int32) (best *hostedReplica) {
	for _, proc := range processes {
		p := proc.parts[part]
		if lead := p.Leadership(); lead.Ready && (best == nil || lead.Term > best.Leadership().Term) {
			best = p
		}
	}
	return best
}

// reach returns this process and the processes that it can exchange messages with.
func (proc *process) reach() []*process {
	out := []*process{proc}
	for _, o := range proc.node.c.processes() {
		if o != proc && !proc.node.c.net.cut(proc.node, o.node) && !proc.node.c.net.cut(o.node, proc.node) {
			out = append(out, o)
		}
	}
	return out
}

// others returns the ids of the other reachable brokers.
func (proc *process) others() (ids []int32) {
	for _, o := range proc.reach() {
		if o != proc {
			ids = append(ids, o.node.id)
		}
	}
	return ids
}

// leads returns the controller group's term, and whether this process is its ready leader.
func (proc *process) leads() (record.LeaderEpoch, bool) {
	lead := proc.controller.Leadership()
	return record.LeaderEpoch(lead.Term), lead.Ready
}

// nodeOf returns the broker of a replica id. See replicaStep.
func nodeOf(replica uint64) (int32, bool) { return int32(replica % replicaStep), true }

// replicaStep is added to a broker's replica ids each time its disk is replaced. So a replica id
// modulo replicaStep is the broker id.
const replicaStep = 16

// leadersView returns the leader of a partition according to one process, or nil if it knows none.
func leadersView(proc *process, part int32) *node {
	if id := proc.parts[part].Leadership().Leader; id > 0 {
		return proc.node.c.nodes[id-1]
	}
	return nil
}

var _ multiraft.Transport = (*wire)(nil)
