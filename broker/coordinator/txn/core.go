package txn

import (
	"maps"
	"math"
	"slices"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"tidewater/broker/coordinator"
	"tidewater/internal/limit/fair"
	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// core holds the transactional ids of one partition of __transaction_state. Its caller steps it and
// passes the time. The core does no I/O: it returns effects, which the caller carries out in order.
//
// Every change of an id takes the same way. The record of the new facts is written first, and the
// facts change when the record is committed. A crash or a change of leaders in between loses
// nothing that a client or another broker has been told:
//
//	request or alarm ▸ change ▸ write: record in the log ▸ committed ▸ facts change ▸ answer
//	                     ▲                                                  └ Prepare…: mark
//	                     └──────── complete ◂── every partition has its marker ◂────────┘
type core struct {
	cfg   *Config
	epoch int32 // the coordinator epoch, which is the leader epoch of the partition
	// loading: the records are being read. dropped: this broker no longer leads the partition in that
	// epoch, or the core cannot know what its log holds. Results of writes then only lead to answers.
	loading, dropped bool
	resigned         atomic.Bool // dropped, for markers that wait outside the lock

	txns    map[string]*transaction
	ids     *fair.StorageLimit // the memory of the ids of all cores
	markers *markerQueues      // of all cores
	memory  *markerMemory      // of all cores
	warned  time.Time
	clockMs int64 // the wall clock at the last Step
	alarms  coordinator.Alarms[*transaction]
	effects []coordinator.Effect
	load    loader
	growth  coordinator.Growth
	writes  coordinator.Writes
}

func newCore(cfg *Config, ids *fair.StorageLimit, epoch int32) *core {
	return &core{cfg: cfg, ids: ids, epoch: epoch, loading: true, txns: map[string]*transaction{},
		// A broker may load all 50 partitions at a time.
		load: loader{ids: idRecords{listBytesMax: cfg.IDsBytesMax / 32}}}
}

const (
	// idBytes is about what a transactional id takes besides its text, commits and partitions.
	idBytes = 500
	// placesFree is how many partitions of an open transaction do not count, so that ordinary
	// transactions are never refused for lack of memory. nameBytesFree is the same for the name of
	// the topic of each.
	placesFree, nameBytesFree = 16, 40
)

func (t *transaction) size() int64 { return idBytes + int64(len(t.id)) + t.listsSize() }

// listsSize is about the memory of the partitions and of the commits.
func (f *stateRecord) listsSize() int64 { return f.commitsSize() + placesSize(f.places) }

// placesSize returns what the partitions of an open transaction count. Each must accept a marker
// that lists them all. Half of these bytes count too, so that disks keep space for them.
func placesSize(places []TopicPartition) int64 {
	markers := len(places) * len(encodePlaces(places, partitionSetBytesMax)) / 2
	return max(placesExcess(places)+int64(markers), 0)
}

// placesExcess is positive for more partitions or longer names than an ordinary transaction has.
func placesExcess(places []TopicPartition) int64 {
	return placesMemory(places) - placesFree*(commitPlaceBytes+nameBytesFree)
}

// placesMemory is about the memory of sorted partitions.
func placesMemory(places []TopicPartition) int64 {
	n := commitPlaceBytes * len(places)
	for i, p := range places {
		// The partitions of one topic follow each other, and share one copy of its name.
		if i == 0 || p.Topic != places[i-1].Topic {
			n += len(p.Topic)
		}
	}
	return int64(n)
}

func (c *core) insert(t *transaction) {
	c.txns[t.id] = t
	if !c.dropped {
		c.ids.Add(t.from, t.size())
	}
}

// attribute has an id count for the client that uses it, if it was loaded from the log and so
// counts for nobody. t may be nil.
func (c *core) attribute(t *transaction, from fair.Client) {
	if t != nil && t.from == (fair.Client{}) && !c.dropped {
		c.ids.Add(t.from, -t.size())
		t.from = from
		c.ids.Add(t.from, t.size())
		if t.queueMarkers != nil && from != (fair.Client{}) { // they may wait behind those of all loaded ids
			t.queueMarkers()
		}
	}
}

func (c *core) remove(t *transaction) {
	if c.txns[t.id] == t {
		delete(c.txns, t.id)
		c.alarms.Cancel(t) // the alarm would keep the id in memory
		if !c.dropped {    // else Resign has released it
			c.ids.Add(t.from, -t.size())
		}
	}
}

// fitsCommits reports whether the commits of an id may take so much more memory. They get no more
// than half of the limit, so that they cannot block new ids.
func (c *core) fitsCommits(t *transaction, more int64) bool {
	return more <= 0 || c.ids.Used()+more <= c.ids.Max()/2 && c.ids.Fits(t.from, more)
}

// apply changes the facts of an id.
func (c *core) apply(t *transaction, next stateRecord) {
	more := next.listsSize() - t.listsSize()
	t.stateRecord = next
	if more != 0 && !c.dropped && c.txns[t.id] == t {
		c.ids.Add(t.from, more)
	}
}

// Loading implements coordinator.Core.
func (c *core) Loading() bool { return c.loading }

// Dropped implements coordinator.Core.
func (c *core) Dropped() bool { return c.dropped }

// Resign implements coordinator.Core. Clients that wait for a record get their answer when the log
// reports the result of the write. The memory of the ids is free for the core that loads them next.
func (c *core) Resign() {
	if c.dropped {
		return
	}
	c.dropped = true
	c.resigned.Store(true)
	for _, t := range c.txns { // each by itself
		c.ids.Add(t.from, -t.size())
	}
}

// Take implements coordinator.Core.
func (c *core) Take() []coordinator.Effect {
	out := c.effects
	c.effects = nil
	return out
}

func (c *core) answer(fn func()) { c.effects = append(c.effects, coordinator.Effect{Answer: fn}) }

// change writes the next facts of an id, and applies them when their record is committed. It then
// calls done with the code for the client.
func (c *core) change(t *transaction, now time.Time, next stateRecord, done func(now time.Time, code int16)) {
	next.updated = now.UnixMilli()
	next.noteAbort(&t.stateRecord)
	next.remember()
	// A client that has used up its memory can go on. Only a restore misses the list.
	if !c.fitsCommits(t, next.commitsSize()-t.commitsSize()) {
		next.forgetCommits()
	}
	value := encodeValue(&next)
	if t.renewed != c.writes.Renewal() { // the records before may be removed
		value = c.encodeWhole(&next)
	}
	if c.cfg.Fault.MarkEarly && next.state.prepared() { // a planted fault: markers before the decision is final
		c.apply(t, next)
		c.entered(t, now)
	}
	// Every change counts, but only requests are refused: a decided transaction must complete.
	refund := c.growth.Charge(c.cfg.Quota, now, t.from, 1, len(t.id)+len(value))
	c.write(t, now, value, func(now time.Time, code int16) {
		if code != 0 {
			refund()
		}
		if code == 0 {
			if next.identity() != t.identity() {
				t.asked = nobody // it belongs to the old identity; initProducer sets the new one
			}
			c.apply(t, next)
			c.entered(t, now)
		} else if t.epoch < 0 {
			c.remove(t) // its first record failed, so the id does not exist
		}
		done(now, code)
	})
}

// write appends a record of an id to the log, and calls then with the result. Until then t.writing
// refuses all other changes of the id, so that the records of an id are never based on facts that
// may not get committed.
func (c *core) write(t *transaction, now time.Time, value []byte, then func(now time.Time, code int16)) {
	t.writing = true
	renewal := c.writes.Begin()
	done := func(now time.Time, code int16) {
		t.writing = false
		c.writes.End(renewal)
		if code == 0 {
			t.renewed = renewal
		} else {
			// The alarm of the id is due again at once, for example because its transaction took too long.
			// Without a pause, a log that refuses records would get the same one in a loop.
			t.pause = now.Add(c.cfg.MarkersRetry)
		}
		// With this code, the record may or may not be in the log. Only the log can tell, so this core
		// stops. If the broker still leads the partition, the Shell loads it again.
		if code == kerr.NotCoordinator.Code {
			c.Resign()
		}
		then(now, code)
		c.rearm(t)
	}
	c.effects = append(c.effects, coordinator.Effect{Write: func(log coordinator.Log, epoch record.LeaderEpoch, end coordinator.CompletionFunc) {
		var b record.Builder
		b.Add(now.UnixMilli(), encodeKey(t.id), value)
		coordinator.Append(log, epoch, &b, logio.Guard{}, false, func(_ record.Offset, err error) {
			end(func(now time.Time) { done(now, writeCode(err)) })
		})
	}})
}

// entered starts the work of a state that needs no request: a prepared transaction sends its
// markers.
func (c *core) entered(t *transaction, now time.Time) {
	if t.state.prepared() {
		t.rewound = 0
		// After a load it is not known which partitions have their marker, so all get one. A repeated
		// marker does no harm.
		t.left, t.marking, t.markAt, t.markTries = t.places, false, now, 0
		c.mark(t, now)
	}
}

// The pause between two sends of markers grows after an election would have ended. Thousands of
// transactions can wait for one broker that is down.
const triesPerDoubling, doublingsMax = 30, 5

// mark sends the missing markers of a prepared transaction, and completes it when none is missing.
func (c *core) mark(t *transaction, now time.Time) {
	// The next load, here or on another broker, finds the decision in the log and sends the markers.
	if c.dropped {
		return
	}
	// Every partition has its marker.
	if len(t.left) == 0 {
		c.complete(t, now)
		return
	}
	t.marking = true
	m := logio.Marker{ProducerID: t.producer, ProducerEpoch: t.epoch, Commit: t.state == prepareCommit,
		CoordinatorEpoch: c.epoch, Raised: t.version >= 2, Began: t.started}
	done := func(now time.Time, left []TopicPartition) {
		// Partitions without a leader, for example, are left. They are tried again at markAt.
		t.left, t.marking, t.markAt = left, false, now.Add(c.cfg.MarkersRetry<<min(t.markTries/triesPerDoubling, doublingsMax))
		t.markTries++
		t.queueMarkers = nil
		if len(left) == 0 {
			c.mark(t, now)
		}
		c.rearm(t)
	}
	all, places := t.places, t.left
	// The markers of a loaded id can be in two queues: the common one, and later that of its client
	// (attribute). Only the first turn sends them. A second send could follow the next transaction.
	var started atomic.Bool
	send := func(user string, end coordinator.CompletionFunc, release func()) {
		sent := func(left []TopicPartition) {
			end(func(now time.Time) { done(now, left) })
			release()
		}
		switch {
		case started.Swap(true):
			release()
		case c.resigned.Load():
			// The next core may have ended the transaction while these markers waited.
			sent(places)
		default:
			m.Places, m.User = encodePlaces(all, partitionSetBytesMax), user
			c.cfg.Mark(m, places, sent)
		}
	}
	t.queueMarkers = func() {
		// The effect runs without the mutex, so it must not read t.
		from := t.from
		c.effects = append(c.effects, coordinator.Effect{Begin: func(end coordinator.CompletionFunc) {
			c.markers.run(from, len(places), func(release func()) { send(from.User, end, release) })
		}})
	}
	t.queueMarkers()
}

// complete writes that every partition has its marker. If the write fails, the id's alarm calls
// mark after a pause, and mark calls complete again.
func (c *core) complete(t *transaction, now time.Time) {
	next := t.stateRecord
	next.state, next.places = t.state.complete(), nil
	if t.next >= 0 { // the end used up the epochs of the id (decided)
		next.previous, next.producer, next.epoch, next.next = t.producer, t.next, 0, -1
	}
	c.change(t, now, next, func(time.Time, int16) {})
}

// abort ends a transaction without a request of its producer: it took too long, or another producer
// takes over the id (replaced). The raised epoch fences the old producer's batches.
func (c *core) abort(t *transaction, now time.Time, replaced bool, done func(now time.Time, code int16)) {
	next := t.stateRecord
	next.state = prepareAbort
	// The markers carry the new epoch, so that the logs refuse further batches of the old producer.
	if next.epoch < math.MaxInt16 {
		next.epoch++
	}
	// After a timeout, a producer of version 2 gets the raised epoch as the answer to its own abort
	// (endedBy), and continues. Version 0 prevents this for a producer that was replaced, and for the
	// last epoch, which no producer gets.
	if replaced || next.epoch == math.MaxInt16 {
		next.version = 0
	}
	c.change(t, now, next, done)
}

// blocked returns the code that refuses every request for an id at the moment, or 0.
func (c *core) blocked(id string) int16 {
	switch {
	case id == "":
		return kerr.InvalidRequest.Code
	case c.dropped:
		return kerr.NotCoordinator.Code
	case c.loading:
		return kerr.CoordinatorLoadInProgress.Code
	}
	return 0
}

// rearm sets the alarm for the next work on the id that needs no request.
func (c *core) rearm(t *transaction) {
	if at := t.due(c.cfg.Expiration); !at.IsZero() && c.txns[t.id] == t {
		c.alarms.Set(t, at)
	}
}

// Step implements coordinator.Core.
func (c *core) Step(now time.Time) {
	if c.loading || c.dropped {
		return
	}
	c.followClock(now)
	for t := range c.alarms.Due(now, c.cfg.Now) {
		if c.txns[t.id] != t {
			continue // the id was removed
		}
		// Alarms may go off early: the id may have changed since this one was set.
		if at := t.due(c.cfg.Expiration); !at.IsZero() && !at.After(now) {
			c.due(t, now)
		}
		c.rearm(t)
	}
}

// followClock moves the alarms of open transactions when the wall clock was set back. They would
// otherwise hold up read_committed consumers until the clock has caught up.
func (c *core) followClock(now time.Time) {
	back := time.Duration(c.clockMs-now.UnixMilli()) * time.Millisecond
	c.clockMs = now.UnixMilli()
	if back <= 0 {
		return
	}
	for _, id := range slices.Sorted(maps.Keys(c.txns)) {
		t := c.txns[id]
		// A transaction that began after the clock was set has the right deadline, and must not end early.
		if ahead := time.UnixMilli(t.started).Sub(now) - t.rewound; t.state == ongoing && ahead > 0 {
			t.rewound += min(back, ahead)
		}
		t.markAt, t.pause = now, time.Time{}
		c.rearm(t)
	}
}

// due does the work for which the alarm of an id was set: send markers again, abort a transaction
// that took too long, or remove an id that was not used for long.
func (c *core) due(t *transaction, now time.Time) {
	nothing := func(time.Time, int16) {}
	switch {
	case t.state.prepared():
		c.mark(t, now)
	case t.state == ongoing:
		c.abort(t, now, false, nothing)
	default:
		c.forget(t, now)
	}
}

// fits checks that a request comes from the current producer of the id. It returns 0 or the code
// for the client.
func (c *core) fits(t *transaction, producer int64, epoch int16) int16 {
	switch {
	case t == nil || t.past:
		return kerr.InvalidProducerIDMapping.Code
	case t.next >= 0 && producer == t.next:
		// The answer to EndTxn gave the producer its next id, which counts once the markers are written
		// (complete). The sender tries again, as after any other end.
		return kerr.ConcurrentTransactions.Code
	case t.producer != producer:
		return kerr.InvalidProducerIDMapping.Code
	case t.epoch != epoch && !c.cfg.Fault.ServeFenced:
		return kerr.ProducerFenced.Code
	case epoch == math.MaxInt16:
		// No producer gets the last epoch, but a client can name it after an abort. The end of its
		// transaction could not raise the epoch, so the logs would refuse the markers as late.
		return kerr.ProducerFenced.Code
	}
	return 0
}

// forget removes an id: one that expired, or one from before a restore (past.go). While the
// tombstone is written, the state dead refuses all requests for the id. If the write fails, the id
// is as before.
func (c *core) forget(t *transaction, now time.Time) {
	before := t.state
	t.state = dead
	c.write(t, now, nil, func(_ time.Time, code int16) {
		if t.state = before; code == 0 {
			c.remove(t)
		}
	})
}

// Next implements coordinator.Core.
func (c *core) Next() time.Time {
	if c.loading || c.dropped {
		return time.Time{}
	}
	return c.alarms.Next()
}
