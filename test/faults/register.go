package main

import "slices"

// register is the ledger of the compacted topic. For each Kafka key, the log must keep the newest
// record, unless that is a tombstone. Here key.producer is the number of the Kafka key, and key.seq
// counts the records written to that Kafka key.
type register struct {
	*ledger
	newest []uint64 // by Kafka key: the highest sequence that was acked or read
	back   []key    // by Kafka key: a deleted value that the last pass returned, or 0
}

func newRegister(t *tally, topic string, partitions, keys int) *register {
	return &register{ledger: newLedger(t, topic, partitions), newest: make([]uint64, keys), back: make([]key, keys)}
}

// deletes reports whether the record is a tombstone. Every fifth record of a Kafka key is one.
func (k key) deletes() bool { return k.seq()%5 == 0 }

// home returns the partition of a Kafka key.
func (r *register) home(of int) int { return of % len(r.partitions) }

// know records that k was written to the log.
func (r *register) know(k key) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.newest[k.producer()] = max(r.newest[k.producer()], k.seq())
}

// written returns the number of records sent.
func (r *register) written() (n uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, b := range r.partitions {
		for _, newest := range b.sent {
			n += newest
		}
	}
	return n
}

// topicScan is one read of the whole topic, up to where the topic ended when the pass began.
type topicScan struct {
	*register
	before []uint64 // by Kafka key: register.newest when the pass began
	got    []key    // by Kafka key: the newest record received
	last   []int64  // by partition: the highest offset received
	count  int
}

func (r *register) pass() *topicScan {
	r.mu.Lock()
	defer r.mu.Unlock()
	p := &topicScan{register: r, before: slices.Clone(r.newest), got: make([]key, len(r.newest)), last: make([]int64, len(r.partitions))}
	for i := range p.last {
		p.last[i] = -1
	}
	return p
}

// poll checks and stores a record that the pass received.
func (p *topicScan) poll(partition int, offset int64, k key) {
	r := p.register
	r.mu.Lock()
	defer r.mu.Unlock()
	r.polled.Add(1)
	if offset <= p.last[partition] {
		r.add(nonMonotonic, "partition %d returned offset %d after %d", partition, offset, p.last[partition])
	}
	p.last[partition] = max(p.last[partition], offset)
	p.count++
	r.see(partition, offset, k, "polled")
	of := k.producer()
	if k == 0 || of >= len(p.got) {
		return // r.see has reported the unknown record
	}
	if k.seq() <= p.got[of].seq() {
		r.add(reordered, "partition %d offset %d: %s after %s", partition, offset, k, p.got[of])
	}
	p.got[of] = max(p.got[of], k)
	r.newest[of] = max(r.newest[of], k.seq())
}

// end checks that the pass returned, for each Kafka key, the record that was the newest when the
// pass began. It skips keys with later writes: compaction may have removed the old record before
// the pass reached it, and the new record may be beyond the end of the pass.
//
// A slow pass may read a value and then miss its tombstone, because compaction removed both in the
// meantime. The next pass must not return that value again: compaction removes a tombstone only
// after the values that it deletes.
func (p *topicScan) end() {
	r := p.register
	r.mu.Lock()
	defer r.mu.Unlock()
	for of, was := range p.before {
		want, got, back := makeKey(of, was), p.got[of], r.back[of]
		r.back[of] = 0
		switch {
		case got.seq() >= was || r.partitions[r.home(of)].sent[of] > was:
		case !want.deletes():
			r.add(lost, "key %d: its newest record was %s, but the log returns %s", of, want, got)
		case got != 0 && !got.deletes() && got == back:
			r.add(revived, "key %d: %s deleted it, but two passes returned %s", of, want, got)
		case got != 0 && !got.deletes():
			r.back[of] = got
		}
	}
}
