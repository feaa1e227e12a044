package peer

import (
	"context"
	"maps"
	"sync"

	"tidewater/broker/log/multiraft"
	"tidewater/internal/loop"
	"tidewater/internal/record"
)

// outbox is the queue of a connection, limited in bytes and Raft messages. It also has space for
// one heartbeat of each kind, which is sent first. What is being written counts until it was
// written.
type outbox struct {
	bytesMax, messagesMax int
	// wake has a token when there is something to write.
	wake chan struct{}

	mu              sync.Mutex // guards what follows
	next, spare     *batch
	bytes, messages int
	pings, pongs    beats
	room            chan struct{} // closed when there may be space; nil while nobody waits
	closed          bool
	large           map[appendID]*batch // where the appends above messagesFrameBytes are
}

// appendID identifies the entries of a MsgApp. A leader never changes its entries within a term.
type appendID struct {
	group           record.PartitionID
	to, term, index uint64
	entries         int
}

// beats are the waiting heartbeats. A newer one replaces an older one of the same kind.
type beats struct {
	set bool
	beat
}

func newOutbox(bytesMax, messagesMax int) *outbox {
	return &outbox{bytesMax: bytesMax, messagesMax: messagesMax, wake: make(chan struct{}, 1), next: &batch{}, spare: &batch{},
		large: map[appendID]*batch{}}
}

// message queues a Raft message. It returns false if there is no space. The caller calls flush
// after its last message.
func (o *outbox) message(m *multiraft.Message) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	// A message larger than bytesMax can still be sent. The queue exceeds its limit by one at most.
	size := dataBytes(m)
	if o.closed || o.messages >= o.messagesMax || !multiraft.QueueAccepts(int64(size), int64(o.bytes), int64(o.bytesMax)) {
		return false
	}
	// After a loss or an election, Raft repeats an append at each heartbeat until it is acknowledged.
	// The copies of a large one would fill the queue, and so cause further losses.
	if size > messagesFrameBytes && len(m.Entries) > 0 {
		id := appendID{m.Group, m.To, m.Term, m.Index, len(m.Entries)}
		if o.large[id] != nil {
			return true
		}
		o.large[id] = o.next
	}
	bytes := o.next.bytes
	o.next.message(m)
	o.bytes += o.next.bytes - bytes
	o.messages++
	return true
}

// flush wakes the writer if there is something to write.
func (o *outbox) flush() {
	o.mu.Lock()
	defer o.mu.Unlock()
	if !o.next.empty() {
		loop.Wake(o.wake)
	}
}

// put queues a frame. It waits until there is space, or ctx ends. With force it does not wait: that
// is for small frames of which there are few.
func (o *outbox) put(ctx context.Context, force bool, encode func([]byte) []byte) error {
	for {
		room, err := o.offer(force, encode)
		if room == nil {
			return err
		}
		select {
		case <-room:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func (o *outbox) offer(force bool, encode func([]byte) []byte) (<-chan struct{}, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.closed {
		return nil, ErrLost
	}
	if o.bytes >= o.bytesMax && !force {
		if o.room == nil {
			o.room = make(chan struct{})
		}
		return o.room, nil
	}
	bytes := o.next.bytes
	o.next.frame(encode)
	o.bytes += o.next.bytes - bytes
	loop.Wake(o.wake)
	return nil, nil
}

func (o *outbox) ping(p beat) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.pings = beats{true, p}
	loop.Wake(o.wake)
}

func (o *outbox) pong(p beat) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.pongs = beats{true, p}
	loop.Wake(o.wake)
}

// beats appends the waiting heartbeats.
func (o *outbox) beats(b []byte) []byte {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.pongs.set {
		b = o.pongs.appendTo(b, kindPong)
	}
	if o.pings.set {
		b = o.pings.appendTo(b, kindPing)
	}
	o.pings.set, o.pongs.set = false, false
	return b
}

// take returns the queued frames, nil if there are none. written returns the batch to the outbox.
func (o *outbox) take() *batch {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.next.empty() {
		return nil
	}
	b := o.next
	b.closeFrame()
	// Senders fill the other batch while the writer works on this one without the lock. There is only
	// one writer, and it calls written before it calls take again.
	o.next, o.spare = o.spare, nil
	return b
}

func (o *outbox) written(b *batch) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.bytes -= b.bytes
	o.messages -= b.messages
	maps.DeleteFunc(o.large, func(_ appendID, in *batch) bool { return in == b })
	b.reset()
	o.spare = b
	o.makeRoom()
}

func (o *outbox) makeRoom() {
	if o.room != nil {
		close(o.room)
		o.room = nil
	}
}

// close drops the queue, and refuses further frames. It returns the number of Raft messages that
// were not written.
func (o *outbox) close() int {
	o.mu.Lock()
	defer o.mu.Unlock()
	dropped := o.messages
	o.closed, o.bytes, o.messages = true, 0, 0
	o.next, o.spare = &batch{}, nil
	clear(o.large)
	o.makeRoom()
	loop.Wake(o.wake)
	return dropped
}
