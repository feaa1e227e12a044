package deadletters

import (
	"container/list"

	"tidewater/broker/coordinator/share"
)

// How many share-partitions write at a time: in all, for one user, and for one group. The first
// also bounds the memory, since each decompresses one batch. A step can be slow, so a user or a
// group always leaves a worker to the others.
const partitionsAtOnce, userAtOnce, groupAtOnce = 4, 3, 2

// fairQueue has the share-partitions that wait for a worker, or have one. Users take turns, and so
// do the groups of a user and the partitions of a group. It has one user at a time.
// It keeps only keys, because a share-partition can be closed long before its turn.
type fairQueue struct {
	root  queueNode
	known map[share.Key]bool
}

// queueNode is a user, a group or a share-partition in turns.
type queueNode struct {
	name    any
	parent  *queueNode
	running int

	members map[any]*list.Element
	order   list.List // of *line; the next one first
}

// add queues a share-partition that is not known yet.
func (t *fairQueue) add(user string, key share.Key) {
	t.known[key] = true
	l := &t.root
	for _, name := range []any{user, key.Group, key} {
		if l.members == nil {
			l.members = map[any]*list.Element{}
		}
		if l.members[name] == nil {
			l.members[name] = l.order.PushBack(&queueNode{name: name, parent: l})
		}
		l = l.members[name].Value.(*queueNode)
	}
}

// start returns the next share-partition that may write, or nil. The caller passes it to end.
func (t *fairQueue) start() *queueNode {
	return t.root.start(partitionsAtOnce, userAtOnce, groupAtOnce, 1)
}

// start gets the limit of l, and those of the levels below it. It passes over only members that
// run, so it does not depend on how many wait.
func (l *queueNode) start(limits ...int) (started *queueNode) {
	if l.running == limits[0] {
		return nil
	}
	if len(limits) == 1 {
		started = l
	}
	for e := l.order.Front(); e != nil && started == nil; e = e.Next() {
		if started = e.Value.(*queueNode).start(limits[1:]...); started != nil {
			l.order.MoveToBack(e)
		}
	}
	if started != nil {
		l.running++
	}
	return started
}

// end removes a share-partition that start has returned.
func (t *fairQueue) end(l *queueNode) {
	delete(t.known, l.name.(share.Key))
	for ; l != nil; l = l.parent {
		if l.running--; l.parent != nil && l.order.Len() == 0 {
			l.parent.order.Remove(l.parent.members[l.name])
			delete(l.parent.members, l.name)
		}
	}
}
