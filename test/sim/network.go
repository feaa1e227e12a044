package sim

import (
	"time"

	"tidewater/broker/log/multiraft"
)

// network carries Raft messages between the brokers of one cluster. It drops, delays, reorders and
// duplicates messages, and can be cut in one or both directions.
type network struct {
	c    *cluster
	cuts [nodesMax][nodesMax]bool // from, to
	bad  bool                     // messages are often dropped, delayed or duplicated
}

// nodesMax is the exclusive upper bound of broker ids.
const nodesMax = 8

func (n *network) cut(from, to *node) bool { return n.cuts[from.id][to.id] }

// heal ends every fault of the network.
func (n *network) heal() { n.cuts, n.bad = [nodesMax][nodesMax]bool{}, false }

// wire is one process's end of the network.
type wire struct{ process *process }

// Send implements multiraft.Transport. Messages for the same broker travel together, unless a bad
// network splits them up.
func (s *wire) Send(messages []multiraft.Message) {
	n := &s.process.node.c.net
	w := n.c.w
	together := map[int32][]multiraft.Message{}
	var order []int32
	for _, m := range messages {
		if n.bad && w.rng.IntN(10) == 0 {
			n.carry(s.process.node, m.Node, []multiraft.Message{m})
			continue
		}
		if together[m.Node] == nil {
			order = append(order, m.Node)
		}
		together[m.Node] = append(together[m.Node], m)
	}
	for _, to := range order {
		n.carry(s.process.node, to, together[to])
		if n.bad && w.rng.IntN(10) == 0 {
			w.stats.Doubled++
			n.carry(s.process.node, to, together[to])
		}
	}
}

// carry delivers messages after a delay to the process that runs on the target broker at the time
// of sending.
func (n *network) carry(from *node, to int32, messages []multiraft.Message) {
	w := n.c.w
	target := n.c.nodes[to-1]
	if n.cut(from, target) || n.bad && w.rng.IntN(8) == 0 {
		w.stats.LostMessages += len(messages)
		return
	}
	delay := time.Duration(300+w.rng.IntN(1500)) * time.Microsecond
	if n.bad && w.rng.IntN(5) == 0 {
		delay = w.millis(1, 400)
	}
	proc := target.process // like a connection, messages do not survive a restart of the receiver
	if proc == nil || proc.dead {
		return
	}
	w.add(delay, event{process: proc, front: true, run: func() {
		if n.cut(from, target) || !proc.up {
			return
		}
		proc.dirs.receive(messages)
		proc.stepSoon()
	}})
}

// partition injects a random kind of network fault, and heals it after a while.
func (w *world) partition() {
	c := w.active
	net, k := &c.net, len(c.nodes)
	if k == 1 {
		return
	}
	net.heal()
	a, b := w.rng.IntN(k), w.rng.IntN(k-1)
	if p := c.leader(int32(w.rng.IntN(len(w.parts)))); p != nil && w.rng.IntN(2) == 0 {
		a = int(p.process.node.id) - 1 // prefer a leader, because clients keep writing to it
	}
	if b >= a {
		b++
	}
	one, other := c.nodes[a].id, c.nodes[b].id
	cut := func(from, to int32) { net.cuts[from][to] = true }
	kind := w.rng.IntN(6)
	switch kind {
	case 0: // one broker is isolated
		for _, n := range c.nodes {
			cut(one, n.id)
			cut(n.id, one)
		}
	case 1: // one broker cannot send
		for _, n := range c.nodes {
			cut(one, n.id)
		}
	case 2: // one broker cannot receive
		for _, n := range c.nodes {
			cut(n.id, one)
		}
	case 3: // two brokers cannot reach each other, but both reach the rest
		cut(one, other)
		cut(other, one)
	case 4: // a ring: each broker cannot receive from the next one
		for i := range c.nodes {
			cut(c.nodes[(i+1)%k].id, c.nodes[i].id)
		}
	case 5:
		net.bad = true
	}
	w.stats.Partitions++
	w.say("the network breaks: kind %d, broker %d, %d", kind, one, other)
	w.add(w.millis(200, 3000), event{front: true, run: func() {
		net.heal()
		w.say("the network is whole")
	}})
}
