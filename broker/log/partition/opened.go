package partition

import (
	"cmp"
	"slices"
	"sync/atomic"

	"tidewater/internal/limit/shrink"
	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// transactionStarts has the start times of transactions that are open, or were until recently. The
// log does not have the start time before the marker; the leader learns it from the coordinator
// (guards). The archive stores it in the bucket. After a restore it shows which of a producer's
// transactions lacks its marker.
type transactionStarts struct {
	open map[int64]logio.OpenTransaction // by producer id
	// ended have a marker that the bucket may lack.
	ended []endedTransaction
}

type endedTransaction struct {
	logio.OpenTransaction
	marker record.Offset
}

// endedTransactionsMax limits the transactions that wait for the bucket. If the oldest are missing,
// a restore may have to infer which transaction is open.
const endedTransactionsMax = 10_000

// endedTransactionsAllMax is the same limit for all partitions of a broker, some 10 MB. At this
// limit, each partition keeps only its newest ones.
const endedTransactionsAllMax = 200_000

func (o *transactionStarts) begin(t logio.OpenTransaction) {
	if o.open == nil {
		o.open = map[int64]logio.OpenTransaction{}
	}
	o.open[t.ProducerID] = t
}

// end notes the marker of a producer's transaction. all counts the ended transactions of the whole
// broker.
func (o *transactionStarts) end(producer int64, marker record.Offset, all *atomic.Int64) {
	t, ok := o.open[producer]
	if !ok {
		return
	}
	delete(o.open, producer)
	if n := len(o.ended); n == endedTransactionsMax || all.Load() >= endedTransactionsAllMax {
		if n == 0 {
			return // other partitions use all of it
		}
		o.ended = shrink.Slice(slices.Delete(o.ended, 0, (n+1)/2))
		all.Add(-int64(n+1) / 2)
	}
	o.ended = append(o.ended, endedTransaction{t, marker})
	all.Add(1)
}

// clear forgets everything.
func (o *transactionStarts) clear(all *atomic.Int64) {
	all.Add(-int64(len(o.ended)))
	*o = transactionStarts{}
}

// at returns the transactions that are open for a reader of the log up to next, by first offset. It
// forgets those that ended before next.
func (o *transactionStarts) at(next record.Offset, all *atomic.Int64) (list []logio.OpenTransaction) {
	before := len(o.ended)
	o.ended = shrink.Slice(slices.DeleteFunc(o.ended, func(t endedTransaction) bool { return t.marker < next }))
	all.Add(int64(len(o.ended) - before))
	for _, t := range o.ended {
		if t.FirstOffset < next {
			list = append(list, t.OpenTransaction)
		}
	}
	for _, t := range o.open { // sorted below
		if t.FirstOffset < next {
			list = append(list, t)
		}
	}
	slices.SortFunc(list, func(a, b logio.OpenTransaction) int { return cmp.Compare(a.FirstOffset, b.FirstOffset) })
	return list
}

// noteOpening stores when a transaction began if the batch b is its first one. It needs mu.
func (p *Partition) noteOpening(b record.Batch, term uint64) {
	if !p.settings.Tiered || b.ProducerID() < 0 {
		return
	}
	if b.Control() {
		p.transactionStarts.end(b.ProducerID(), b.BaseOffset(), &p.cfg.Budget.endings)
		return
	}
	list := p.live.producers.txns.undecided
	if n := len(list); !b.Transactional() || n == 0 || list[n-1].first != b.BaseOffset() {
		return // the transaction was already open
	}
	if g, ok := p.guards[b.ProducerID()]; ok && g.term == term && g.began != 0 {
		p.transactionStarts.begin(logio.OpenTransaction{ProducerID: b.ProducerID(), FirstOffset: b.BaseOffset(), Began: g.began})
	}
}

// OpenedBefore returns the transactions that are open in the log up to next, if this leader knows
// when they began. After a call with a higher next, some may be missing.
func (p *Partition) OpenedBefore(next record.Offset) []logio.OpenTransaction {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.transactionStarts.at(next, &p.cfg.Budget.endings)
}
