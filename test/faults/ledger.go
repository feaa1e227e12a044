package main

import (
	"fmt"
	"sync"
	"time"
)

// key identifies a record by its producer and its sequence number. The sequence counts that
// producer's records in one partition, from 1. Key 0 means no record. It is not the Kafka key.
type key uint64

func makeKey(producer int, seq uint64) key { return key(uint64(producer)<<48 | seq) }
func (k key) producer() int                { return int(k >> 48) }
func (k key) seq() uint64                  { return uint64(k) & (1<<48 - 1) }
func (k key) String() string               { return fmt.Sprintf("%d/%d", k.producer(), k.seq()) }

// ledger stores what all clients observed of one topic. It is safe for concurrent use.
type ledger struct {
	*tally
	topic string

	mu         sync.Mutex
	partitions []partitionLedger
	lastAck    []time.Time // by partition
}

// partitionLedger is the ledger of one partition.
type partitionLedger struct {
	at      []key           // by offset: the first record that a client saw there
	acked   map[int64]bool  // offsets that were acked to a producer
	sent    map[int]uint64  // by producer: the last sequence number sent
	commit  int64           // the group's highest acked offset commit
	end     int64           // the highest end offset that a broker reported
	members map[int64]uint8 // by offset: how often the group read it
}

func newLedger(t *tally, topic string, partitions int) *ledger {
	l := &ledger{tally: t, topic: topic, partitions: make([]partitionLedger, partitions), lastAck: make([]time.Time, partitions)}
	for p := range l.partitions {
		l.partitions[p] = partitionLedger{acked: map[int64]bool{}, sent: map[int]uint64{}, members: map[int64]uint8{}}
		l.lastAck[p] = t.now()
	}
	return l
}

// add counts an anomaly of the topic.
func (l *ledger) add(kind anomaly, format string, args ...any) {
	l.report(kind, "%s: %s", l.topic, fmt.Sprintf(format, args...))
}

// next returns the key for the record that a producer is about to send.
func (l *ledger) next(producer, partition int) key {
	l.mu.Lock()
	defer l.mu.Unlock()
	b := &l.partitions[partition]
	b.sent[producer]++
	return makeKey(producer, b.sent[producer])
}

// ack records that a broker acked k at an offset. It returns the time since the partition's
// previous ack.
func (l *ledger) ack(partition int, offset int64, k key) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.acked.Add(1)
	l.see(partition, offset, k, "acked")
	l.partitions[partition].acked[offset] = true
	now := l.now()
	gap := now.Sub(l.lastAck[partition])
	l.lastAck[partition] = now
	return gap
}

// see checks that all clients saw the same record at an offset, and that a producer sent it. The
// caller holds l.mu.
func (l *ledger) see(partition int, offset int64, k key, how string) {
	b := &l.partitions[partition]
	for int64(len(b.at)) <= offset {
		b.at = append(b.at, 0)
	}
	switch was := b.at[offset]; {
	case was == 0:
		b.at[offset] = k
	case was != k:
		l.add(inconsistent, "partition %d offset %d: %s was %s, but another client saw %s", partition, offset, k, how, was)
	}
	if k.seq() == 0 || k.seq() > b.sent[k.producer()] {
		l.add(unexpected, "partition %d offset %d: %s was never sent", partition, offset, k)
	}
}

// seen returns for each partition the end of the offsets that clients have seen.
func (l *ledger) seen() []int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	ends := make([]int64, len(l.partitions))
	for p := range ends {
		ends[p] = int64(len(l.partitions[p].at))
	}
	return ends
}

// truncate forgets the records from end on, which a restore has lost.
func (l *ledger) truncate(partition int, end int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	b := &l.partitions[partition]
	b.at = b.at[:min(end, int64(len(b.at)))]
}

// session tracks the position of one reader in one partition.
type session struct {
	ledger    *ledger
	name      string
	partition int
	next      int64          // the next expected offset; -1 accepts any
	newest    map[int]uint64 // by producer: the highest sequence number received
}

func (l *ledger) session(name string, partition int, from int64) *session {
	return &session{ledger: l, name: name, partition: partition, next: from, newest: map[int]uint64{}}
}

// poll checks and stores a record that the reader received.
func (s *session) poll(offset int64, k key) {
	l := s.ledger
	l.mu.Lock()
	defer l.mu.Unlock()
	l.polled.Add(1)
	switch {
	case s.next < 0:
	case offset < s.next:
		l.add(nonMonotonic, "%s: partition %d returned offset %d after %d", s.name, s.partition, offset, s.next-1)
	case offset > s.next:
		l.add(skipped, "%s: partition %d returned offset %d after %d", s.name, s.partition, offset, s.next-1)
	case k == 0: // l.see reports it
	case k.seq() == s.newest[k.producer()]:
		l.add(duplicate, "%s: partition %d returned %s again at offset %d", s.name, s.partition, k, offset)
	case k.seq() < s.newest[k.producer()]:
		l.add(reordered, "%s: partition %d offset %d: %s after %d of the same producer", s.name, s.partition, offset, k, s.newest[k.producer()])
	}
	s.next, s.newest[k.producer()] = offset+1, max(s.newest[k.producer()], k.seq())
	l.see(s.partition, offset, k, "polled")
}

// ended records an end offset that a broker reported. asked is the result of l.end from before the
// request was sent. The reported end must not be lower.
func (l *ledger) ended(partition int, asked, end int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	b := &l.partitions[partition]
	if end < asked {
		l.add(highWater, "partition %d ends at %d, it was %d before", partition, end, asked)
	}
	b.end = max(b.end, end)
}

// end returns the highest end offset reported so far. No later request may return a lower one.
func (l *ledger) end(partition int) int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.partitions[partition].end
}

// committed records an acked offset commit of the group. The next member that is assigned the
// partition must not start below it.
func (l *ledger) committed(partition int, offset int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.partitions[partition].commit = max(l.partitions[partition].commit, offset)
}

// commitOf returns the highest acked offset commit.
func (l *ledger) commitOf(partition int) int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.partitions[partition].commit
}

// joined checks from, the offset at which a group member started to read a partition. It must not
// be below acked, the highest commit that was acked before the assignment.
func (l *ledger) joined(member string, partition int, acked, from int64) {
	if from < acked {
		l.add(commitLost, "%s began partition %d at offset %d; a commit of %d had been acked", member, partition, from, acked)
	}
}

// worked records that a member of the group has read an offset.
func (l *ledger) worked(partition int, offset int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	b := &l.partitions[partition]
	b.members[offset] = min(b.members[offset]+1, 100)
}

// audit compares a partition's final log, indexed by offset, with everything that clients observed.
// Every offset must hold a record, because the topic has no retention, compaction or transactions.
func (l *ledger) audit(partition int, log []key) {
	l.mu.Lock()
	defer l.mu.Unlock()
	b := &l.partitions[partition]
	// Every record that was acked or polled must still be at its offset.
	for offset, k := range b.at {
		switch {
		case k == 0:
		case offset >= len(log):
			l.add(lost, "partition %d ends at %d; %s at offset %d was %s", partition, len(log), k, offset, b.how(offset))
		case log[offset] != k:
			l.add(lost, "partition %d offset %d holds %s; %s was %s there", partition, offset, log[offset], k, b.how(offset))
		}
	}
	// Every record in the log must have been sent, appear once, and be in its producer's order.
	at, newest := map[key]int{}, map[int]uint64{}
	for offset, k := range log {
		if k == 0 {
			l.add(unexpected, "partition %d offset %d holds no record, or one whose bytes were altered", partition, offset)
			continue
		}
		if first, twice := at[k]; twice {
			l.add(duplicate, "partition %d: %s at offsets %d and %d", partition, k, first, offset)
			continue
		}
		at[k] = offset
		if k.seq() > b.sent[k.producer()] {
			l.add(unexpected, "partition %d offset %d: %s was never sent", partition, offset, k)
		}
		if k.seq() < newest[k.producer()] {
			l.add(reordered, "partition %d offset %d: %s after %d of the same producer", partition, offset, k, newest[k.producer()])
		}
		newest[k.producer()] = max(newest[k.producer()], k.seq())
	}
	// The group must have read every offset below its committed offset.
	for offset := range b.commit {
		if b.members[offset] == 0 {
			l.add(skipped, "the group committed partition %d up to %d but no member read offset %d", partition, b.commit, offset)
		}
	}
}

func (b *partitionLedger) how(offset int) string {
	if b.acked[int64(offset)] {
		return "acked"
	}
	return "polled"
}
