package replicas

import (
	"context"
	"sync"

	"tidewater/broker/log/multiraft"
	"tidewater/internal/loop"
	"tidewater/internal/record"
)

// Leaderships is a queue of changes of leadership. It keeps only the newest one of each partition,
// so it is never longer than the number of partitions.
type Leaderships struct {
	Wake chan struct{}

	mu      sync.Mutex
	changed map[record.PartitionID]multiraft.Leadership
}

func NewLeaderships() Leaderships {
	return Leaderships{Wake: make(chan struct{}, 1), changed: map[record.PartitionID]multiraft.Leadership{}}
}

func (q *Leaderships) Add(id record.PartitionID, l multiraft.Leadership) {
	q.mu.Lock()
	q.changed[id] = l
	q.mu.Unlock()
	loop.Wake(q.Wake)
}

// Take returns the changes since the last call.
func (q *Leaderships) Take() map[record.PartitionID]multiraft.Leadership {
	q.mu.Lock()
	defer q.mu.Unlock()
	taken := q.changed
	q.changed = map[record.PartitionID]multiraft.Leadership{}
	return taken
}

// Follow calls handle for each change, until ctx ends.
func (q *Leaderships) Follow(ctx context.Context, handle func(record.PartitionID, multiraft.Leadership)) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-q.Wake:
		}
		for id, l := range q.Take() {
			handle(id, l)
		}
	}
}

// turns returns the replicas of a partition in the order in which they should lead.
func (ps *Set) turns(id record.PartitionID) []uint64 {
	v := ps.view()
	if p := v.PartitionOf(id); p != nil {
		return v.Turns(p)
	}
	return nil
}
