package txn

import (
	"cmp"
	"math"
	"slices"
	"time"

	"tidewater/broker/coordinator"
	"tidewater/internal/limit/fair"
)

// TopicPartition is a partition of a topic. Transactions know topics by name, as Kafka's
// records do.
type TopicPartition struct {
	Topic     string
	Partition int32
}

func comparePlaces(a, b TopicPartition) int {
	return cmp.Or(cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Partition, b.Partition))
}

// state is a transaction's, in the numbers of Kafka's records.
type state int8

const (
	empty          state = 0 // no transaction yet in this epoch
	ongoing        state = 1
	prepareCommit  state = 2
	prepareAbort   state = 3
	completeCommit state = 4
	completeAbort  state = 5
	dead           state = 6 // the id is being forgotten
	epochFence     state = 7 // Kafka's, never in a record
)

var stateNames = [...]string{"Empty", "Ongoing", "PrepareCommit", "PrepareAbort", "CompleteCommit", "CompleteAbort", "Dead", "PrepareEpochFence"}

func (s state) String() string { return stateNames[s] }

// prepared: the outcome is decided, and markers are on their way.
func (s state) prepared() bool { return s == prepareCommit || s == prepareAbort }

// complete is the state after all markers of a prepared one.
func (s state) complete() state { return s + 2 }

// stateRecord are the contents of a transactional id's record.
type stateRecord struct {
	state    state
	producer int64
	epoch    int16
	timeout  time.Duration
	// places are sorted; they are shared by all copies and never changed.
	places           []TopicPartition
	updated, started int64 // ms since the Unix epoch; started is -1 before the first transaction of an epoch
	// version is that of the client's transactions: 2 if every end raises the
	// epoch (KIP-890), else 0.
	version int16
	// previous is the producer id before this one. next replaces this one, with epoch 0, when the
	// transaction is complete. -1 is none.
	previous, next int64
	// commits are the newest committed transactions, and forgotten is when the newest one ended that is
	// missing there, in ms since the Unix epoch (commits.go).
	commits   []commit
	forgotten int64
	// aborted is when the newest transaction began that was aborted in this epoch, 0 for none.
	aborted int64
}

// transaction is one transactional id. It is owned by its core.
type transaction struct {
	id string
	// from is the client that created the id, unknown if it was loaded from the log.
	from fair.Client
	stateRecord
	// asked is the identity that the current producer named when it got its new one. If it repeats that
	// request because the answer was lost, asked recognises it. It is nobody if the producer named no
	// identity.
	asked identity
	// writing: a record with the next facts is on its way. renewed is the renewal (renew.go) in which
	// the last record was queued.
	writing bool
	renewed int
	// past: the id is from before a restore, and is being removed (past.go).
	past bool
	// left are the partitions without a marker in a prepared transaction. marking: markers for them are
	// on their way, else they are sent at markAt.
	left    []TopicPartition
	marking bool
	markAt  time.Time
	// markTries counts the sends of these markers.
	markTries int
	// queueMarkers puts these markers into the queue of from. It is set while marking.
	queueMarkers func()
	// pause: after a failed write, the id's alarm does nothing before this time.
	pause time.Time
	// rewound is how far the clock was set back while the present transaction was open.
	rewound time.Duration

	coordinator.Alarm
}

// identity is the producer id and epoch in a producer's batches.
type identity struct {
	producer int64
	epoch    int16
}

var nobody = identity{-1, -1}

func (f *stateRecord) identity() identity { return identity{f.producer, f.epoch} }

// exhausted reports whether no producer may get a higher epoch. As in Kafka, the very last epoch is
// reserved for fencing.
func exhausted(epoch int16) bool { return epoch >= math.MaxInt16-1 }

// has reports whether a partition is in the transaction.
func (f *stateRecord) has(p TopicPartition) bool {
	_, found := slices.BinarySearchFunc(f.places, p, comparePlaces)
	return found
}

// with returns the partitions of the transaction together with more, and whether any of them is
// new.
func (f *stateRecord) with(more []TopicPartition) (all []TopicPartition, grown bool) {
	for _, p := range more {
		grown = grown || !f.has(p)
	}
	if !grown {
		return f.places, false
	}
	all = append(slices.Clone(f.places), more...)
	slices.SortFunc(all, comparePlaces)
	// The result keeps neither the capacity of duplicates nor several copies of a topic's name.
	all = slices.Clone(slices.Compact(all))
	for i := 1; i < len(all); i++ {
		if all[i].Topic == all[i-1].Topic {
			all[i].Topic = all[i-1].Topic
		}
	}
	return all, true
}

// due returns when the id needs work without a request (core.due), or zero for never.
func (t *transaction) due(expiration time.Duration) time.Time {
	var at time.Time
	switch {
	case t.writing || t.marking:
		return at // the result sets the alarm
	case t.state.prepared():
		at = t.markAt
	case t.past:
		at = time.UnixMilli(1) // at once
	case t.state == ongoing:
		// The timeout counts from the start, also through a change of coordinators.
		at = time.UnixMilli(t.started).Add(t.timeout - t.rewound)
	default:
		at = time.UnixMilli(t.updated).Add(expiration)
	}
	if at.Before(t.pause) {
		return t.pause
	}
	return at
}
