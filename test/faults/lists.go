package main

import (
	"fmt"
	"slices"
)

// lists is the ledger of the transactional workload. Each partition is a list to which transactions
// append. lists stores what the producers did and what read_committed consumers saw.
//
// Kafka guarantees less isolation than a database. Concurrent transactions may be ordered
// differently in each partition, and a consumer may see a transaction in one partition before it
// sees it in another. Jepsen reports these as G0 and G1c, but Kafka allows them. lists checks only
// what the protocol guarantees:
//   - A transaction is committed in all its partitions or in none, and only if its producer
//     requested the commit.
//   - If the commit of transaction A was acked before B began, A's records precede B's in every
//     partition. A violation is G0.
//   - The same holds if a consumer read a record of A before B began. A violation is G1c.
type lists struct {
	*ledger
	clock   int // logical time, incremented at each event
	all     []*transaction
	by      []map[key]*transaction // by partition: the transaction that wrote each record
	readers []*reader
}

// transaction is the history of one transaction. Times are values of lists.clock; 0 means never.
type transaction struct {
	producer int
	number   int
	wrote    [][]key // by partition
	began    int
	asked    int  // the producer was about to request the commit
	acked    int  // the commit was acked
	read     int  // a read_committed consumer first received one of its records
	passed   bool // such a consumer has passed over one of its records, so it was aborted
}

func (t *transaction) String() string {
	return fmt.Sprintf("transaction %d of producer %d", t.number, t.producer)
}

// entry is a record and its offset.
type entry struct {
	offset int64
	key    key
}

func newLists(t *tally, topic string, partitions int) *lists {
	l := &lists{ledger: newLedger(t, topic, partitions), by: make([]map[key]*transaction, partitions)}
	for p := range l.by {
		l.by[p] = map[key]*transaction{}
	}
	return l
}

// tick advances the logical clock and returns the new time. The caller holds l.mu.
func (l *lists) tick() int {
	l.clock++
	return l.clock
}

func (l *lists) begin(producer int) *transaction {
	l.mu.Lock()
	defer l.mu.Unlock()
	t := &transaction{producer: producer, number: len(l.all) + 1, wrote: make([][]key, len(l.by)), began: l.tick()}
	l.all = append(l.all, t)
	return t
}

// append returns the key for a record that t is about to write.
func (l *lists) append(t *transaction, partition int) key {
	k := l.next(t.producer, partition)
	l.mu.Lock()
	defer l.mu.Unlock()
	t.wrote[partition] = append(t.wrote[partition], k)
	l.by[partition][k] = t
	return k
}

// ask records that the producer is about to commit t. From then on, consumers may see its records.
func (l *lists) ask(t *transaction) {
	l.mu.Lock()
	defer l.mu.Unlock()
	t.asked = l.tick()
}

// commit records that the commit of t was acked.
func (l *lists) commit(t *transaction) {
	l.mu.Lock()
	defer l.mu.Unlock()
	t.acked = l.tick()
}

// reader tracks a read_committed consumer that reads one partition from its start.
type reader struct {
	lists     *lists
	name      string
	partition int
	last      int64 // the highest offset received
	records   int
}

func (l *lists) reader(name string, partition int) *reader {
	l.mu.Lock()
	defer l.mu.Unlock()
	r := &reader{lists: l, name: name, partition: partition, last: -1}
	l.readers = append(l.readers, r)
	return r
}

// poll checks and stores a record that the reader received.
func (r *reader) poll(offset int64, k key) {
	l := r.lists
	l.mu.Lock()
	defer l.mu.Unlock()
	l.polled.Add(1)
	if offset <= r.last {
		l.add(nonMonotonic, "%s: partition %d returned offset %d after %d", r.name, r.partition, offset, r.last)
	}
	at := l.partitions[r.partition].at
	for o := r.last + 1; o < min(offset, int64(len(at))); o++ {
		if t := l.by[r.partition][at[o]]; t != nil {
			t.passed = true
		}
	}
	r.last = max(r.last, offset)
	r.records++
	l.see(r.partition, offset, k, "polled")
	t := l.by[r.partition][k]
	if t == nil {
		return // l.see has reported the unknown record
	}
	if t.asked == 0 {
		l.add(abortedRead, "%s got %s at offset %d of partition %d; the commit of %s was never requested", r.name, k, offset, r.partition, t)
	}
	if t.read == 0 {
		t.read = l.tick()
	}
}

// auditPassed reports the transactions that count as committed and as aborted. Unlike audit, it
// works while producers write. It returns the logical time.
func (l *lists) auditPassed() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, t := range l.all {
		if t.passed && (t.acked > 0 || t.read > 0) {
			l.add(torn, "%s was committed or read, but a reader has passed over one of its records", t)
			t.passed = false
		}
	}
	return l.clock
}

// allowAborts lets a restore abort the transactions that were neither acked nor read by a logical
// time. They must still be whole.
func (l *lists) allowAborts(after int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, t := range l.all {
		if t.acked > after {
			t.acked = 0
		}
		if t.read > after {
			t.read = 0
		}
	}
}

// audit compares the final committed records of all partitions with everything that clients did and
// observed.
func (l *lists) audit(logs [][]entry) {
	l.mu.Lock()
	defer l.mu.Unlock()
	present := map[*transaction]int{}
	for p, log := range logs {
		l.auditRecords(p, log, present)
		l.auditOrder(p, log)
	}
	for _, t := range l.all {
		l.auditWhole(t, present[t])
	}
	// Markers and aborted records leave gaps in the offsets, so poll cannot detect a skipped record.
	// Instead, count the committed records up to each reader's last offset.
	for _, r := range l.readers {
		n, _ := slices.BinarySearchFunc(logs[r.partition], r.last+1, func(e entry, offset int64) int { return int(e.offset - offset) })
		if r.records < n { // more than n means lost records, which are reported above
			l.add(skipped, "%s read %d of %d records of partition %d up to offset %d", r.name, r.records, n, r.partition, r.last)
		}
	}
}

// auditRecords checks one partition for duplicate and reordered records. It adds the number of each
// transaction's records to present.
func (l *lists) auditRecords(partition int, log []entry, present map[*transaction]int) {
	at, newest := map[key]int64{}, map[int]uint64{}
	for _, e := range log {
		l.see(partition, e.offset, e.key, "in the end")
		if first, twice := at[e.key]; twice {
			l.add(duplicate, "partition %d: %s at offsets %d and %d", partition, e.key, first, e.offset)
			continue
		}
		at[e.key] = e.offset
		if t := l.by[partition][e.key]; t != nil {
			present[t]++
		}
		if who := e.key.producer(); e.key.seq() < newest[who] {
			l.add(reordered, "partition %d offset %d: %s after %d of the same producer", partition, e.offset, e.key, newest[who])
		} else {
			newest[who] = e.key.seq()
		}
	}
}

// auditWhole checks that t is atomic and that its outcome matches what clients observed. present is
// the number of its records that are committed.
func (l *lists) auditWhole(t *transaction, present int) {
	wrote := 0
	for _, keys := range t.wrote {
		wrote += len(keys)
	}
	switch {
	case present > 0 && t.asked == 0:
		l.add(abortedRead, "%d records of %s are committed, but its commit was never requested", present, t)
	case present > 0 && present < wrote:
		l.add(torn, "only %d of %d records of %s are committed", present, wrote, t)
	case present == 0 && t.acked > 0 && wrote > 0:
		l.add(lost, "the commit of %s was acked, but none of its %d records is committed", t, wrote)
	case present == 0 && t.read > 0:
		l.add(lost, "%s was read, but none of its %d records is committed", t, wrote)
	}
}

// auditOrder checks that no transaction is ordered after one that began after it was acked or read.
func (l *lists) auditOrder(partition int, log []entry) {
	// youngest is the transaction that began last among those seen so far in the log. If t had
	// finished before any of them began, it had finished before youngest began.
	youngest := &transaction{}
	for _, e := range log {
		t := l.by[partition][e.key]
		switch {
		case t == nil:
		case t.began >= youngest.began:
			youngest = t
		case t.acked > 0 && t.acked < youngest.began:
			l.add(writeCycle, "partition %d offset %d: %s had been committed before %s began, but follows it in the log", partition, e.offset, t, youngest)
		case t.read > 0 && t.read < youngest.began:
			l.add(circular, "partition %d offset %d: %s had been read before %s began, but follows it in the log", partition, e.offset, t, youngest)
		}
	}
}
