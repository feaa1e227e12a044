package txn

import (
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/internal/limit/fair"
)

// This file holds the first half of a transaction's life: a producer gets its id and epoch
// (InitProducerId), and partitions join its transaction. add.go has the requests that add
// partitions. end.go holds the second half.
//
//	producer                          coordinator                        leader of a partition
//	   ├─ InitProducerId ────────────────►│ ends the old producer's transaction, raises the epoch
//	   │◄──────────────── id and epoch ───┤
//	   ├─ first batch ───────────────────────────────────────────────────────►│
//	   │                                  │◄── is the partition in it? add it ┤ (KIP-890)
//	   │                                  ├─ yes, its record is committed ───►│ appends the batch

// olderCode replaces PRODUCER_FENCED for request versions that do not define it.
func olderCode(code int16, old bool) int16 {
	if old && code == kerr.ProducerFenced.Code {
		return kerr.InvalidProducerEpoch.Code
	}
	return code
}

// The first request versions that define PRODUCER_FENCED.
const (
	initFencedMin = 4
	addFencedMin  = 2
	endFencedMin  = 2
)

// wantsID reports whether InitProducerId will need a new producer id.
func (c *core) wantsID(id string) bool {
	t := c.txns[id]
	return t == nil || exhausted(t.epoch)
}

// initProducer handles InitProducerId: the sender becomes the only producer of its transactional
// id, and all earlier ones are fenced. fresh is an unused producer id in case this producer needs
// one, else -1.
func (c *core) initProducer(now time.Time, from fair.Client, req *kmsg.InitProducerIDRequest, fresh int64, reply func(kmsg.Response)) {
	r := req.ResponseKind().(*kmsg.InitProducerIDResponse)
	done := func(producer int64, epoch, code int16) {
		r.ErrorCode, r.ProducerID, r.ProducerEpoch = olderCode(code, req.Version < initFencedMin), -1, -1
		if code == 0 {
			r.ProducerID, r.ProducerEpoch = producer, epoch
		}
		c.answer(func() { reply(r) })
	}
	refuse := func(code int16) { done(-1, -1, code) }
	id := *req.TransactionalID
	timeout := time.Duration(req.TransactionTimeoutMillis) * time.Millisecond
	if code := c.blocked(id); code != 0 {
		refuse(code)
		return
	}
	if timeout <= 0 || timeout > c.cfg.TimeoutMax {
		refuse(kerr.InvalidTransactionTimeout.Code)
		return
	}
	t := c.txns[id]
	if t == nil && !c.ids.Admits(from, idBytes+int64(len(id))) {
		c.warnFull(now, id)
		refuse(kerr.PolicyViolation.Code)
		return
	}
	if t == nil {
		// An epoch below 0 marks an id without a record. change removes the id if its first record fails.
		t = &transaction{id: id, from: from, stateRecord: stateRecord{producer: -1, epoch: -1, previous: -1, next: -1, started: -1}, asked: nobody}
		c.insert(t)
	}
	c.attribute(t, from)
	next, code := t.nextProducer(req, fresh)
	if code == 0 && c.cfg.Quota.Exceeded(now, t.from) {
		code = kerr.CoordinatorLoadInProgress.Code // the client waits and retries
	}
	if code != 0 {
		if t.epoch < 0 && !t.writing {
			c.remove(t)
		}
		refuse(code)
		return
	}
	if t.state == ongoing {
		// The earlier producer left a transaction open. Abort it first. The abort raises the epoch, which
		// fences that producer, and no producer is given the raised epoch. A new producer repeats its
		// request on CONCURRENT_TRANSACTIONS until all markers are written, and then gets the epoch after
		// it.
		const replaced = true
		c.abort(t, now, replaced, func(_ time.Time, code int16) {
			if code == 0 {
				code = kerr.ConcurrentTransactions.Code
			}
			refuse(code)
		})
		return
	}
	next.timeout = timeout
	// If the answer is lost, the client repeats the request with the identity that it still has.
	// Remember that identity, so that nextProducer recognises the repetition and does not fence the
	// client.
	asked := nobody
	switch {
	case next.identity() == t.identity(): // this is such a repetition; there may be more
		asked = t.asked
	case namesProducer(req):
		asked = t.identity()
	}
	c.change(t, now, next, func(_ time.Time, code int16) {
		if code == 0 {
			t.asked = asked
		}
		done(next.producer, next.epoch, code)
	})
}

func (c *core) warnFull(now time.Time, id string) {
	if now.After(c.warned.Add(time.Minute)) { // any client may cause this, and often
		c.warned = now
		c.cfg.Log.Warn("refused a new transactional id: there is no room for more, or this client has the most; "+
			"stop producers that use a new id each time, or raise 'memory'",
			"id", id[:min(len(id), 100)], "bytes_max", c.cfg.IDsBytesMax)
	}
}

// nextProducer returns the facts with the id and epoch for the sender of an InitProducerId. A
// sender that names its identity (KIP-360) must be the current producer, or repeat the request that
// made it the current one. While a transaction is open, only the code counts: the caller aborts the
// transaction first.
func (t *transaction) nextProducer(req *kmsg.InitProducerIDRequest, fresh int64) (stateRecord, int16) {
	next := t.stateRecord
	next.state, next.places, next.started = empty, nil, -1
	who := identity{req.ProducerID, req.ProducerEpoch}
	other := namesProducer(req) && t.epoch >= 0 && who != t.identity()
	switch {
	case t.writing || t.state.prepared() || t.state == dead || t.past:
		// A record or markers are on their way, or the id is being removed. The client tries again.
		return next, kerr.ConcurrentTransactions.Code
	case other && t.state != ongoing && who == t.asked:
		// The request is repeated because its answer was lost. The client gets the same identity again. It
		// stays in its epoch, where start times must increase, so the last start time is kept.
		next.started = t.started
		return next, 0
	case other:
		// Another producer took over since the sender got its identity.
		return next, kerr.ProducerFenced.Code
	case t.state == ongoing:
		return next, 0
	case t.epoch >= 0 && !exhausted(t.epoch):
		next.epoch++
		return next, 0
	case fresh < 0:
		// The id changed after wantsID looked at it, so no producer id was drawn. The client tries again.
		return next, kerr.CoordinatorNotAvailable.Code
	}
	// A new transactional id, or one whose epochs are used up: a new producer id starts at epoch 0.
	next.previous, next.producer, next.epoch = t.producer, fresh, 0
	return next, 0
}

// namesProducer reports whether the sender names its identity, to continue after an error
// (KIP-360).
func namesProducer(req *kmsg.InitProducerIDRequest) bool {
	return req.Version >= 3 && req.ProducerID >= 0
}

// add puts partitions into a producer's transaction, and begins the transaction if none is open.
// done gets the code for all partitions, and the start time of the transaction.
//
// It answers after the record with the partitions is committed. Only then may their leaders append
// batches: the coordinator sends markers to the recorded partitions only, so a batch elsewhere
// would stay open forever.
func (c *core) add(now time.Time, id string, producer int64, epoch int16, version int16, places []TopicPartition, done func(code int16, began int64)) {
	t := c.txns[id]
	code := c.blocked(id)
	if code == 0 {
		code = c.fits(t, producer, epoch)
	}
	switch {
	case code != 0: // t may be nil
	case t.writing || t.state.prepared() || t.state == dead:
		// An earlier change is still being written, or the last transaction still gets its markers. The
		// sender tries again.
		code = kerr.ConcurrentTransactions.Code
	}
	if code != 0 {
		c.answer(func() { done(code, 0) })
		return
	}
	next := t.stateRecord
	all, grown := next.with(places)
	if t.state == ongoing && !grown {
		// The committed record has all of them already.
		c.answer(func() { done(0, next.started) })
		return
	}
	if c.cfg.Quota.Exceeded(now, t.from) || !c.admitMarkers(t, all) {
		c.answer(func() { done(kerr.CoordinatorLoadInProgress.Code, 0) })
		return
	}
	if more := placesSize(all) - placesSize(t.places); more > 0 && placesExcess(all) > 0 && !c.ids.Fits(t.from, more) || !c.memory.reserve(now, t, all) {
		// The client can abort the transaction, and write to fewer partitions in the next one.
		c.answer(func() { done(kerr.PolicyViolation.Code, 0) })
		return
	}
	next.places = all
	if t.state != ongoing {
		// Within an epoch, start times strictly increase, so that a log can recognise a late marker of an
		// older transaction.
		next.state, next.started, next.version = ongoing, max(now.UnixMilli(), t.started+1), version
	}
	c.change(t, now, next, func(_ time.Time, code int16) { c.answer(func() { done(code, next.started) }) })
}

// admitMarkers reports whether the places that t does not have yet have space for its marker. A few
// bytes of a request cause a marker of up to 3 KiB, which its partition cannot refuse.
func (c *core) admitMarkers(t *transaction, places []TopicPartition) bool {
	if c.cfg.AdmitMarker == nil || t.from.User == "" {
		return true
	}
	for _, p := range places {
		if !t.has(p) && !c.cfg.AdmitMarker(t.from.User, p) {
			return false
		}
	}
	return true
}

// verify returns a code for each partition, 0 if it is in the producer's open transaction, and the
// start time of the transaction. The partition's leader asks before it appends the first batch of a
// client that adds its partitions itself. A client that forgot to, or a late batch of an ended
// transaction, is refused.
func (c *core) verify(id string, producer int64, epoch int16, places []TopicPartition) (codes []int16, began int64) {
	t := c.txns[id]
	code := c.blocked(id)
	if code == 0 {
		code = c.fits(t, producer, epoch)
	}
	if code == 0 {
		began = t.started
	}
	if code == 0 && t.state.prepared() {
		// Markers are on their way. A batch behind its partition's marker would never get one.
		code = kerr.ConcurrentTransactions.Code
	}
	codes = make([]int16, len(places))
	for i, p := range places {
		codes[i] = code
		if code == 0 && (t.state != ongoing || !t.has(p)) {
			codes[i] = kerr.InvalidTxnState.Code
		}
	}
	return codes, began
}
