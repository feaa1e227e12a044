package txn

import (
	"encoding/binary"
	"slices"

	"tidewater/internal/wire"
)

// The committed transactions of an id.
//
// A restore names every partition that lacks its part of a committed transaction. A broker may not
// have reached the bucket for long, so that its partitions end many transactions ago. But
// __transaction_state is kept short (renew.go), and then lacks the records of most transactions. So
// the coordinator remembers, for each partition, the newest commit that wrote there:
//
//	transaction 1   a b c        remembered:  c
//	transaction 2   a b                       b
//	transaction 3   a                         a
//
// One commit for each partition is enough: a log that has its marker has all of the producer up to
// there. A producer that always writes to the same partitions has one commit here.
//
// The first record of an id in a renewal has the list, so older records are not needed. All others
// leave it out: who reads the log (coordinator and restore) builds the list from the records.

// commit is a committed transaction, as far as no later one of the same producer wrote to the same
// partitions.
type commit struct {
	identity       // of its batches
	began    int64 // facts.started
	decided  int64 // in ms since the Unix epoch
	aborted  int64 // facts.aborted
	places   []TopicPartition
}

const (
	// commitPlacesMax bounds the partitions in facts.commits, and commitsMax the commits: each new
	// one copies the list. Older commits are forgotten.
	commitPlacesMax, commitsMax = 10_000, 1000
	// commitsBytesMax bounds the list in a record. Batches have room for 1 MiB.
	commitsBytesMax = 64 << 10
	// About what a commit, and each of its partitions, takes in memory.
	commitBytes, commitPlaceBytes = 80, 24
)

// inherit completes a decoded record with what the id's record before says, but does not add its
// own commit. before is nil for the first record.
func (f *stateRecord) inherit(before *stateRecord) {
	switch {
	case f.commits != nil: // the record has the list
	case before != nil:
		f.commits, f.forgotten = before.commits, before.forgotten
		f.noteAbort(before)
	case f.state != empty || f.epoch > 0 || f.previous >= 0:
		// The id is older than this record, and its earlier records are below the start of the log.
		f.forgotten, f.aborted = f.updated, max(f.started, 0)
	}
}

// noteAbort sets f.aborted. If the end of a transaction raises the epoch, none is aborted in the
// new one.
func (f *stateRecord) noteAbort(before *stateRecord) {
	switch {
	case f.identity() != before.identity():
		f.aborted = 0
	case f.state == prepareAbort:
		f.aborted = max(f.started, 0)
	default:
		f.aborted = before.aborted
	}
}

// remember adds the transaction that these facts commit, if any.
func (f *stateRecord) remember() {
	if one, ok := f.ownCommit(); ok {
		f.addCommits(one)
	}
}

// ownCommit returns the transaction that these facts commit, if any.
func (f *stateRecord) ownCommit() (_ commit, ok bool) {
	one := commit{f.identity(), f.started, f.updated, f.aborted, f.places}
	if f.version >= 2 {
		one.epoch-- // the end raised it
	}
	return one, f.state == prepareCommit && len(f.places) > 0
}

// addCommits adds one or more commits, oldest first. Its time grows with the whole list.
func (f *stateRecord) addCommits(added ...commit) {
	type write struct {
		producer int64
		place    TopicPartition
	}
	// Older facts share the list and its partitions, so both are copied before a change.
	list, places := slices.Concat(f.commits, added), 0
	newer, since := map[write]bool{}, added[len(added)-1].decided-reportedMs
	for i := len(list) - 1; i >= 0; i-- {
		c := &list[i]
		replaced := func(p TopicPartition) bool { return newer[write{c.producer, p}] }
		if c.decided < since {
			c.places = nil
		} else if slices.ContainsFunc(c.places, replaced) {
			c.places = append([]TopicPartition(nil), slices.DeleteFunc(slices.Clone(c.places), replaced)...) // frees the unused capacity
		}
		if places += len(c.places); i >= len(f.commits) {
			for _, p := range c.places {
				newer[write{c.producer, p}] = true
			}
		}
	}
	list = slices.DeleteFunc(list, func(c commit) bool { return len(c.places) == 0 })
	for places > commitPlacesMax || len(list) > commitsMax {
		f.forgotten = max(f.forgotten, list[0].decided)
		places -= len(list[0].places)
		list = list[1:]
	}
	f.commits = append([]commit{}, list...) // the old array has unused capacity, or forgotten commits
}

// forgetCommits removes the list to free its memory.
func (f *stateRecord) forgetCommits() {
	for i := range f.commits {
		f.forgotten = max(f.forgotten, f.commits[i].decided)
	}
	f.commits = nil
}

// commitsSize is about the memory of the list.
func (f *stateRecord) commitsSize() (n int64) {
	for i := range f.commits {
		n += commitBytes + placesMemory(f.commits[i].places)
	}
	return n
}

// encodeCommits returns the list for a record:
//
//	forgotten, aborted { producer, epoch, began, decided, aborted, length of the partitions, partitions (encodePlaces) }
//
// All numbers are uvarints. The newest commit comes first.
func (f *stateRecord) encodeCommits() []byte {
	var list []byte
	forgotten := f.forgotten
	for i, full := len(f.commits)-1, false; i >= 0 && !full; i-- {
		c := &f.commits[i]
		places := encodePlaces(c.places, commitsBytesMax-len(list))
		// If not all of its partitions fit, the older commits are left out, too.
		if full = places[0] == 0; full {
			forgotten = max(forgotten, c.decided)
		}
		for _, n := range []int64{c.producer, int64(c.epoch), c.began, c.decided, c.aborted} {
			list = binary.AppendUvarint(list, uint64(n))
		}
		list = wire.AppendBytes(list, places)
	}
	return append(binary.AppendUvarint(binary.AppendUvarint(nil, uint64(forgotten)), uint64(f.aborted)), list...)
}

// decodeCommits decodes what encodeCommits has encoded. A list that cannot be decoded counts as
// forgotten: the coordinator does not need it.
func (f *stateRecord) decodeCommits(value []byte) {
	r := wire.NewReader(value)
	f.forgotten, f.aborted, f.commits = int64(r.Uvarint()), int64(r.Uvarint()), []commit{}
	for places := 0; r.Len() > 0 && r.Err() == nil; {
		c := commit{identity: identity{int64(r.Uvarint()), int16(r.Uvarint())}, began: int64(r.Uvarint()),
			decided: int64(r.Uvarint()), aborted: int64(r.Uvarint())}
		c.places = decodePlaces(string(r.Bytes())).places
		f.commits = append(f.commits, c)
		if places += max(len(c.places), 1); places > commitPlacesMax {
			r.Fail("too many partitions") // the list is damaged, so bound its memory
		}
	}
	if r.Err() != nil {
		f.forgotten, f.aborted, f.commits = f.updated, max(f.started, 0), []commit{}
	}
	slices.Reverse(f.commits)
}
