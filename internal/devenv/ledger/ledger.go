// Package ledger numbers the records that a test sends and notes their acks, so that the test can
// compare a restored or promoted cluster with what clients were promised. The caller produces and
// consumes.
package ledger

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// Ledger has the records of one topic. It is safe for concurrent use.
type Ledger struct {
	// AnyOffset allows a record at another offset than that of its ack, as after a replay. Set it
	// before the first ack.
	AnyOffset bool

	topic                  string
	partitions, valueBytes int

	mu             sync.Mutex
	entries        []entry // by number
	acked, commits int
}

// entry is one record that was sent.
type entry struct {
	// transaction is the number of the transaction's first record; -1 for a plain record.
	transaction int
	aborted     bool
	// acked is when the record or its commit was acked; zero if it was not.
	acked     time.Time
	partition int32
	offset    int64 // -1 until the record is acked
}

// New returns an empty ledger. valueBytes is a multiple of 8.
func New(topic string, partitions, valueBytes int) *Ledger {
	return &Ledger{topic: topic, partitions: partitions, valueBytes: valueBytes}
}

func (l *Ledger) value(n int) []byte {
	return bytes.Repeat(binary.BigEndian.AppendUint64(nil, uint64(n)), l.valueBytes/8)
}

// Add returns count new records, which go to the partitions in turn.
func (l *Ledger) Add(count int) []*kgo.Record { return l.add(count, false, false) }

// AddTransaction returns the records of a transaction: one for each partition.
func (l *Ledger) AddTransaction(aborted bool) []*kgo.Record {
	return l.add(l.partitions, true, aborted)
}

func (l *Ledger) add(count int, transactional, aborted bool) []*kgo.Record {
	l.mu.Lock()
	defer l.mu.Unlock()
	e := entry{transaction: -1, aborted: aborted, offset: -1}
	if transactional {
		e.transaction = len(l.entries)
	}
	out := make([]*kgo.Record, count)
	for i := range out {
		n := len(l.entries)
		e.partition = int32(n % l.partitions)
		l.entries = append(l.entries, e)
		out[i] = &kgo.Record{Topic: l.topic, Partition: e.partition, Value: l.value(n)}
	}
	return out
}

// Ack notes that a client may rely on records. Call it once for each.
func (l *Ledger) Ack(records ...*kgo.Record) {
	now := time.Now()
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, r := range records {
		n := int(binary.BigEndian.Uint64(r.Value))
		e := &l.entries[n]
		if e.acked = now; !l.AnyOffset {
			e.offset = r.Offset
		}
		if l.acked++; e.transaction == n {
			l.commits++
		}
	}
}

// Acked returns the number of acked records.
func (l *Ledger) Acked() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.acked
}

// Commits returns the number of acked transactions.
func (l *Ledger) Commits() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.commits
}

// ForgetOffsets is AnyOffset for the records that were acked so far.
func (l *Ledger) ForgetOffsets() {
	l.mu.Lock()
	defer l.mu.Unlock()
	for i := range l.entries {
		l.entries[i].offset = -1
	}
}

// Audit is what a cluster lacks of a ledger.
type Audit struct {
	Acked, Lost int
	// FirstLost is the earliest ack of a lost record; zero if none is lost.
	FirstLost time.Time
	Torn      []TornTransaction
}

// TornTransaction is a transaction of which readers get some records, but not all.
type TornTransaction struct {
	ProducerID int64
	Lacking    []int32 // the partitions that lack its record
}

// LostSeconds returns for how long before a failure acks are affected.
func (a Audit) LostSeconds(failure time.Time) float64 {
	if a.Lost == 0 {
		return 0
	}
	return max(0, failure.Sub(a.FirstLost).Seconds())
}

// Compare counts what records lacks of those that were acked up to a time. A changed, moved,
// doubled or aborted record is an error.
func (l *Ledger) Compare(records []*kgo.Record, upTo time.Time) (a Audit, _ error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	found := make([]*kgo.Record, len(l.entries))
	for _, r := range records {
		n := len(found)
		if len(r.Value) == l.valueBytes {
			n = int(min(binary.BigEndian.Uint64(r.Value), uint64(n)))
		}
		var fault string
		switch {
		case n == len(found) || !bytes.Equal(r.Value, l.value(n)):
			fault = "was never sent"
		case found[n] != nil:
			fault = "is doubled"
		case l.entries[n].aborted:
			fault = "belongs to an aborted transaction"
		case r.Partition != l.entries[n].partition || l.entries[n].offset >= 0 && r.Offset != l.entries[n].offset:
			fault = fmt.Sprintf("was acked at offset %d of partition %d", l.entries[n].offset, l.entries[n].partition)
		default:
			found[n] = r
			continue
		}
		return a, fmt.Errorf("the record at offset %d of partition %d %s", r.Offset, r.Partition, fault)
	}
	for n, e := range l.entries {
		if e.transaction == n {
			if t := l.lacks(n, found); len(t.Lacking) > 0 && len(t.Lacking) < l.partitions {
				a.Torn = append(a.Torn, t)
			}
		}
		if e.acked.IsZero() || e.acked.After(upTo) {
			continue
		}
		if a.Acked++; found[n] != nil {
			continue
		}
		if a.Lost++; a.Lost == 1 || e.acked.Before(a.FirstLost) {
			a.FirstLost = e.acked
		}
	}
	return a, nil
}

// lacks returns what is missing of the transaction that begins with record first.
func (l *Ledger) lacks(first int, found []*kgo.Record) (t TornTransaction) {
	for n := first; n < first+l.partitions; n++ {
		if found[n] == nil {
			t.Lacking = append(t.Lacking, l.entries[n].partition)
		} else {
			t.ProducerID = found[n].ProducerID
		}
	}
	return t
}
