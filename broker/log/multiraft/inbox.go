package multiraft

import (
	"sync"
	"time"

	"tidewater/internal/record"
)

// item is one piece of work for a shard: either task or call is set. Items are values, so queueing
// one needs no allocation.
type item struct {
	nodeTask
	call func(*shard)
}

// answer is the result of a batch's flush.
type answer struct {
	batch *shardWrites // nil: the journal failed, for all batches
	err   error
}

const (
	// messagesMax and messageQueueBytesMax limit the messages from other brokers that wait at a shard,
	// independent of its tasks. The limits allow a few messages for each of ten thousand groups. If a
	// message is dropped, its group continues at the next heartbeat.
	messagesMax          = 64 << 10
	messageQueueBytesMax = 96 << 20
)

// QueueAccepts reports whether a queue of all groups has space for a message with so many bytes of
// data. Its first half accepts any size. Above that, a message may take only a part of what is
// left. So large entries cannot displace the heartbeats, votes and small entries of other groups.
func QueueAccepts(bytes, queued, queuedMax int64) bool {
	const parts = 16
	return queued < queuedMax/2 || bytes*parts <= queuedMax-queued
}

// inbox is the queue of a shard's loop: tasks and messages, both limited, and the results of
// flushes, of which there are at most batchesInFlightMax.
type inbox struct {
	max int
	// wake contains one token when there is something to process.
	wake chan struct{}
	now  func() int64 // pace's clock
	pace loopLag

	mu           sync.Mutex // guards what follows
	items        []item
	messages     []Message
	messageBytes int64 // of the entries in messages
	answers      []answer
	room         chan struct{} // closed when items are taken; nil if no caller waits
	ticks        int
	closed       bool
}

func newInbox(max int, now func() int64) *inbox {
	return &inbox{max: max, wake: make(chan struct{}, 1), now: now}
}

// put queues an item. It waits up to wait for space.
func (b *inbox) put(it item, wait time.Duration) error {
	var deadline *time.Timer
	for {
		room, err := b.offer(it)
		if room == nil {
			return err
		}
		if deadline == nil {
			if wait <= 0 {
				return ErrBusy
			}
			deadline = time.NewTimer(wait)
			defer deadline.Stop()
		}
		select {
		case <-room:
		case <-deadline.C:
			return ErrBusy
		}
	}
}

// offer queues the item. If the queue is full, it returns a channel that is closed when there may
// be space again. Calls are always accepted: they are few, and the host depends on them.
func (b *inbox) offer(it item) (<-chan struct{}, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.closed {
		return nil, ErrStopped
	}
	if len(b.items) >= b.max && it.call == nil {
		if b.room == nil {
			b.room = make(chan struct{})
		}
		return b.room, nil
	}
	b.items = append(b.items, it)
	b.come()
	b.signal()
	return nil, nil
}

// receive queues the messages for the groups that are mine. It returns how many were dropped.
func (b *inbox) receive(messages []Message, mine func(record.PartitionID) bool) (dropped int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	before := len(b.messages)
	for i := range messages {
		m := &messages[i]
		if !mine(m.Group) {
			continue
		}
		bytes := dataBytes(m.Entries)
		if b.closed || len(b.messages) >= messagesMax || !QueueAccepts(bytes, b.messageBytes, messageQueueBytesMax) {
			dropped++
			continue
		}
		b.messages = append(b.messages, *m)
		b.messageBytes += bytes
	}
	if len(b.messages) > before {
		b.come()
		b.signal()
	}
	return dropped
}

// come records since when the oldest item waits.
func (b *inbox) come() {
	if b.pace.since.Load() == 0 {
		b.pace.since.Store(b.now())
	}
}

func (b *inbox) signal() {
	select {
	case b.wake <- struct{}{}:
	default:
	}
}

func (b *inbox) answer(a answer) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.answers = append(b.answers, a)
	b.signal()
}

// tick adds a tick, unless several wait already. A loop that was blocked must not run through all
// missed ticks at once: its groups would start elections before they read their messages.
func (b *inbox) tick() {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.ticks < heartbeatTicks {
		b.ticks++
	}
	b.come()
	b.signal()
}

// close refuses new items. Items in the queue are still processed.
func (b *inbox) close() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.closed = true
	b.makeRoom() // callers that wait for space are refused
	b.signal()
}

// work is the result of one call of take.
type work struct {
	items    []item
	messages []Message
	answers  []answer
	ticks    int
	closed   bool
}

func (w *work) empty() bool {
	return len(w.items)+len(w.messages)+len(w.answers)+w.ticks == 0
}

// take returns everything in the queue; items and messages only if items is set. It reuses the
// memory of the last result.
func (b *inbox) take(last work, items bool) work {
	clear(last.items)
	clear(last.messages)
	clear(last.answers)
	b.mu.Lock()
	defer b.mu.Unlock()
	b.pace.begin(b.now(), items)
	w := work{answers: b.answers, ticks: b.ticks, closed: b.closed}
	b.answers, b.ticks = last.answers[:0], 0
	// The queue gets the empty slices of the last result, and the result those of the queue.
	if !items {
		w.items, w.messages = last.items[:0], last.messages[:0]
		return w
	}
	w.items, b.items = b.items, last.items[:0]
	w.messages, b.messages, b.messageBytes = b.messages, last.messages[:0], 0
	b.makeRoom()
	return w
}

// makeRoom wakes the callers that wait for space.
func (b *inbox) makeRoom() {
	if b.room != nil {
		close(b.room)
		b.room = nil
	}
}
