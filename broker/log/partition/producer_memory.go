package partition

import (
	"fmt"

	"tidewater/internal/limit/fair"
	"tidewater/internal/logio"
)

// A partition remembers each producer id for a day, and a client can invent ids. So all partitions
// share a limit (Budget.LimitProducers). A client that has its share gets no further ids into
// partitions that know many. Short memory never lets an id expire earlier: a late retry of its
// batch would be stored twice.
const (
	// producerBytes is about the memory for a producer, in the live and in the stable state.
	// expectedBytes is that for an entry of firstSequences or guards.
	producerBytes, expectedBytes = 600, 80
	// producersFew is how many producers each partition accepts in any case. While memory is short, it
	// is also how many unused entries firstSequences and guards may keep.
	producersFew = 16
	// While memory is short, firstSequences forget a producer that is idle for idleExpectedMs. Its
	// other batches have arrived by then. Above pressedExpectedMax entries, they do not wait for that.
	idleExpectedMs, pressedExpectedMax = 60_000, 256
)

var errProducerMemory = fmt.Errorf("%w: reuse producers instead of creating new ones, or raise the broker's setting memory", logio.ErrTooManyProducers)

// LimitProducers sets the limit for the state of producers, in bytes. Call it before the first
// partition opens. Without it, only each partition has a limit.
func (b *Budget) LimitProducers(limit *fair.StorageLimit) { b.producers = limit }

// producerCharge is a partition's part of the limit. The log does not say which client has brought
// a producer. So growth counts for the client of the last append, or else for the zero client.
type producerCharge struct {
	total int64
	by    map[fair.Client]int64
	last  fair.Client
}

// set changes the total. A decrease relieves all clients in proportion.
func (c *producerCharge) set(limit *fair.StorageLimit, bytes int64) {
	add := func(client fair.Client, n int64) {
		if c.by == nil {
			c.by = map[fair.Client]int64{}
		}
		limit.Add(client, n)
		c.total += n
		if c.by[client] += n; c.by[client] == 0 {
			delete(c.by, client)
		}
	}
	if before := c.total; bytes < before {
		for client, n := range c.by { // each by itself: the order shows nowhere
			add(client, n*bytes/before-n)
		}
	}
	if bytes > c.total {
		add(c.last, bytes-c.total)
	}
}

// chargeProducers brings the partition's part of the limit up to date. It needs mu.
func (p *Partition) chargeProducers() {
	bytes := producerBytes*len(p.live.producers.byID) + expectedBytes*(len(p.firstSequences)+len(p.guards))
	if p.closed {
		bytes = 0
	}
	p.producerCharge.set(p.cfg.Budget.producers, int64(bytes))
}

// admitProducer refuses the first batch of a producer if its client has no room. It needs mu.
func (p *Partition) admitProducer(r *logio.AppendRequest) error {
	known, id := p.live.producers.byID, r.Batch.ProducerID()
	if id < 0 || known[id] != nil {
		return nil
	}
	p.chargeProducers()
	p.producerCharge.last = r.Client
	if !r.Internal && len(known) >= producersFew && !p.cfg.Budget.producers.Admits(r.Client, producerBytes) {
		return errProducerMemory
	}
	return nil
}

// expireProducers forgets idle producers. It needs mu.
func (p *Partition) expireProducers() {
	p.firstSequences.forget(&p.live.producers)
	if limit := p.cfg.Budget.producers; limit.Used() > limit.Max()/2 {
		// Refused batches leave these entries, and a client can send some to each of its partitions.
		if n, now := len(p.firstSequences), p.nowMs(); n > pressedExpectedMax || n > producersFew && now-p.idleDroppedMs >= idleExpectedMs {
			p.firstSequences, p.idleDroppedMs = p.firstSequences.withoutIdle(), now
		}
		p.dropUnusedGuards()
	}
	before := p.producersExpireBefore()
	p.live.producers.expire(before)
	p.stable.producers.expire(before)
	p.chargeProducers()
	p.producerCharge.last = fair.Client{}
}

// dropUnusedGuards removes the guards under which nothing was appended, unless they are few. A
// batch that is being verified is then refused, and its producer sends it again. It needs mu.
func (p *Partition) dropUnusedGuards() {
	if len(p.guards) <= producersFew {
		return
	}
	// checkLate needs the guard of a verified transaction, until its marker removes the guard.
	used := guards{}
	for id, g := range p.guards { // each by itself
		if g.began != 0 && g.term == p.lead.Term {
			used[id] = g
		}
	}
	if len(p.guards)-len(used) > producersFew {
		p.guards = used
	}
}

// producersExpireBefore returns the time of last use, in ms, below which a producer is forgotten.
func (p *Partition) producersExpireBefore() int64 {
	expiration := p.cfg.ProducerExpiration
	if p.cfg.ProducerExpirationMin != nil {
		expiration = max(expiration, p.cfg.ProducerExpirationMin())
	}
	return p.nowMs() - expiration.Milliseconds()
}
