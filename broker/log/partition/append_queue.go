package partition

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"tidewater/broker/log/multiraft"
	"tidewater/internal/limit/fair"
	"tidewater/internal/logio"
)

// Appends that wait for room.
//
// If replicas or segments are slower than the clients, an append waits here instead of being
// refused. A producer has several requests in flight. If one were refused and sent again, it would
// arrive after the later ones, out of order. For the same reason no append overtakes another one in
// the queue, and when one has waited too long, all of the client are refused.
//
// Appends also wait while the leader finds out whether it still leads.
//
// Each client has a queue of its own. If it has its share of the memory, other clients may pass it.
// If the partition itself has no room, they line up behind it.
//
//	appendInTurn ─ room? ─ yes ─► the log
//	      │ no, or others wait
//	      ▼
//	    queues ◄── serveQueues, on a timer until all are empty

const (
	// roomEvery is how often waiting appends are tried again at first. The pause grows to roomPauseMax,
	// because the attempts of a thousand partitions would fill the shard loop.
	roomEvery, roomPauseMax = 5 * time.Millisecond, 100 * time.Millisecond
	// roomMax is how long an append may wait. Clients wait longer than that for an answer.
	roomMax = 10 * time.Second
	// confirmMax replaces roomMax while the leader's term is not confirmed. By then it is, or another
	// replica leads.
	confirmMax = time.Second
)

// queuedAppend is an append that waits for room.
type queuedAppend struct {
	logio.AppendRequest
	since time.Time
}

// clientQueue has the appends of one client that wait for room, oldest first.
type clientQueue struct {
	client  fair.Client // see clientOf
	appends []queuedAppend
	// passable: the oldest append waits only because the client has its share.
	passable bool
}

// clientOf returns the client whose appends keep their order. Its rights can change while it is
// connected, so they do not count.
func clientOf(r *logio.AppendRequest) fair.Client {
	return fair.Client{Address: r.Client.Address, User: r.Client.User}
}

// queues are those of a partition that are not empty, in the order of their turns.
type queues []*clientQueue

func (qs queues) of(c fair.Client) *clientQueue {
	for _, q := range qs {
		if q.client == c {
			return q
		}
	}
	return nil
}

// passable reports whether a client can be served before those that wait.
func (qs queues) passable(c fair.Client) bool {
	for _, q := range qs {
		if !q.passable || q.client == c {
			return false
		}
	}
	return true
}

// served gives the turn to the next queue.
func (qs *queues) served(q *clientQueue) {
	i := slices.Index(*qs, q)
	if i < 0 {
		return // all were refused in the meantime
	}
	*qs = slices.Delete(*qs, i, i+1)
	if len(q.appends) > 0 {
		*qs = append(*qs, q)
	}
}

// appendInTurn appends a batch, or queues it if others wait or if it cannot be appended yet.
func (p *Partition) appendInTurn(g Group, r logio.AppendRequest) {
	if r.Internal {
		// What a coordinator writes is not part of a client's sequence of batches, so it does not queue
		// behind them.
		if later := p.appendBatch(g, r); later != nil {
			r.Done(p.refused(later))
		}
		return
	}
	// The append goes to the log at once only if that keeps the client's order and is fair: none of the
	// client's own appends waits, and no other client waits for the partition itself.
	client := clientOf(&r)
	p.mu.Lock()
	next := p.queues.passable(client)
	p.mu.Unlock()
	var later error
	if next {
		if later = p.appendBatch(g, r); later == nil {
			return
		}
	}
	// Waiting batches use memory, too. All partitions and clients share a limit for it.
	if !p.cfg.Budget.wait(p, &r) {
		r.Done(p.refusedBatch(r.Batch, errRoom))
		return
	}
	if r.Waits != nil {
		r.Waits(waitingBytes(&r))
	}
	p.mu.Lock()
	first := len(p.queues) == 0
	q := p.queues.of(client)
	if q == nil {
		q = &clientQueue{client: client, passable: errors.Is(later, errShare)}
		p.queues = append(p.queues, q)
	}
	q.appends = append(q.appends, queuedAppend{r, p.cfg.Now()})
	p.mu.Unlock()
	if first {
		// The first append that waits starts the timer. serveQueues keeps it going until none waits.
		p.cfg.After(roomEvery, p.tryQueues)
	}
}

var (
	errRoom    = fmt.Errorf("%w: too many bytes wait for room", logio.ErrBusy)
	errPending = fmt.Errorf("%w: too many bytes are in no segment yet", logio.ErrBusy)
	// errShare is why a client waits that others may pass.
	errShare = fmt.Errorf("%w: the client has its share of the bytes that are in no segment yet", logio.ErrBusy)
)

// tryQueues runs serveQueues on the shard loop. A timer calls it.
func (p *Partition) tryQueues() {
	err := p.cfg.Host.Do(p.cfg.ID, p.serveQueues)
	switch {
	case errors.Is(err, multiraft.ErrBusy):
		// The queue of the shard loop is full. Try again later.
		p.cfg.After(roomEvery, p.tryQueues)
	case err != nil:
		// The group has stopped. It will not serve the queues again.
		p.refuseQueues(err)
	}
}

// serveQueues appends what waits, one append of each client in turn, until nothing waits or until
// the appends have to go on waiting.
func (p *Partition) serveQueues(g Group) {
	// The first passed queues are those of clients that have their share. They stay in front, and
	// the others take turns behind them. Each round serves or refuses an append, or passes one more
	// queue, so the loop ends.
	for passed, pause := 0, roomPauseMax; ; {
		p.mu.Lock()
		if passed >= len(p.queues) {
			waits := len(p.queues) > 0
			p.mu.Unlock()
			if waits {
				p.cfg.After(pause, p.tryQueues)
			}
			return
		}
		q := p.queues[passed]
		r, least := q.appends[0], p.settings.MinInsyncReplicas
		q.appends[0] = queuedAppend{} // the array must not keep the batch
		q.appends = q.appends[1:]
		p.mu.Unlock()
		// Brokers may have failed since the append was queued.
		err := p.checkInSync(r.Acks, least)
		if err != nil {
			r.Done(p.refusedBatch(r.Batch, err))
		}
		var later error
		if err == nil {
			later = p.appendBatch(g, r.AppendRequest)
		}
		if later == nil {
			pause = roomEvery
			p.cfg.Budget.waited(p, &r.AppendRequest)
			p.mu.Lock()
			p.queues.served(q)
			p.mu.Unlock()
			continue
		}
		// There is still no room. The append goes back to the front of its queue.
		pause = min(pause, max(p.cfg.Now().Sub(r.since)/4, roomEvery))
		patience := roomMax
		if errors.Is(later, errUnconfirmed) {
			patience = confirmMax
		}
		p.mu.Lock()
		q.appends = slices.Insert(q.appends, 0, r)
		q.passable = errors.Is(later, errShare)
		if !slices.Contains(p.queues, q) {
			p.queues = append(p.queues, q) // all others were refused in the meantime
		}
		p.mu.Unlock()
		switch {
		case p.cfg.Now().Sub(r.since) >= patience:
			// Those behind it are refused as well, or they would overtake it.
			q.refuse(p, later)
			p.mu.Lock()
			p.queues.served(q)
			p.mu.Unlock()
		case q.passable:
			passed++
		default:
			// The partition has no room for anybody. If others were tried now, small batches would always
			// pass large ones.
			p.cfg.After(pause, p.tryQueues)
			return
		}
	}
}

// refuseQueues refuses all waiting appends.
func (p *Partition) refuseQueues(err error) {
	p.mu.Lock()
	all := p.queues
	p.queues = nil
	p.mu.Unlock()
	for _, q := range all {
		q.refuse(p, err)
	}
}

// refuse refuses all appends of a client. Refusing only some would change their order.
func (q *clientQueue) refuse(p *Partition, err error) {
	p.mu.Lock()
	all := q.appends
	q.appends = nil
	p.mu.Unlock()
	for i := range all {
		p.cfg.Budget.waited(p, &all[i].AppendRequest)
		all[i].Done(p.refusedBatch(all[i].Batch, err))
	}
}
