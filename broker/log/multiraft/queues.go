package multiraft

// Queues is what waits for the loops of a Host at one moment.
type Queues struct {
	// Calls, such as appends, and Messages from peers wait for the shards.
	Calls, Messages int
	// Batches of writes wait for the journal.
	Batches int
}

// Queues returns the lengths of the queues.
func (h *Host) Queues() Queues {
	q := Queues{Batches: len(h.batches)}
	for _, l := range h.loops {
		l.inbox.mu.Lock()
		q.Calls += len(l.inbox.items)
		q.Messages += len(l.inbox.messages)
		l.inbox.mu.Unlock()
	}
	return q
}
