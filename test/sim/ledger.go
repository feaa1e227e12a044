package sim

import (
	"errors"
	"hash/crc32"

	"tidewater/broker/log/journal"
	"tidewater/broker/log/multiraft"
	"tidewater/internal/record"
)

// ledger records every entry that any replica of one Raft group has committed, across all restarts.
// No replica may commit a different entry at the same index.
type ledger struct {
	c       *cluster
	id      record.PartitionID
	model   *model // nil for a group that no client uses
	entries map[record.Index]entrySum
	leaders map[uint64]int32 // broker id, by term

	caching bool // the topic has write.caching
	memory  map[memKey]*memory
	told    map[record.Index]*memory // acked from memory, not committed yet
}

// entrySum identifies an entry by its term and the checksum of its data.
type entrySum struct {
	term uint64
	sum  uint32
}

func newLedger(c *cluster, id record.PartitionID) *ledger {
	return &ledger{
		c: c, id: id, model: c.w.model(id), entries: map[record.Index]entrySum{}, leaders: map[uint64]int32{},
		caching: c.w.shape.WriteCaching && id.Topic == c.w.ids.topic, memory: map[memKey]*memory{}, told: map[record.Index]*memory{},
	}
}

// checkedMachine wraps the state machine of one replica, and checks each call from the Raft group
// against the ledger.
type checkedMachine struct {
	multiraft.StateMachine
	ledger    *ledger
	process   *process
	base      record.Index // index before the first entry of log
	log       []entrySum
	data      [][]byte // data of the entries in log; only kept for a reference log
	committed record.Index
}

func newCheckedMachine(proc *process, id record.PartitionID, m multiraft.StateMachine, mark record.Index) *checkedMachine {
	proc.node.c.ledgers[id].restarts(proc.node)
	return &checkedMachine{StateMachine: m, ledger: proc.node.c.ledgers[id], process: proc, base: mark, committed: mark}
}

// Append implements multiraft.StateMachine.
func (x *checkedMachine) Append(e multiraft.Entry) error {
	if err := x.StateMachine.Append(e); err != nil {
		return err
	}
	x.log = append(x.log, entrySum{e.Term, crc32.ChecksumIEEE(e.Data)})
	if x.referenceLog() != nil {
		x.data = append(x.data, e.Data)
	}
	x.ledger.took(x.process.node, e)
	return nil
}

// Truncate implements multiraft.StateMachine.
func (x *checkedMachine) Truncate(last record.Index) {
	x.process.w.stats.Truncations++
	x.StateMachine.Truncate(last)
	x.log = x.log[:last-x.base]
	if x.referenceLog() != nil {
		x.data = x.data[:last-x.base]
	}
}

// referenceLog returns the partition's reference log, or nil if it has none or this replica's
// cluster is not the active one.
func (x *checkedMachine) referenceLog() *referenceLog {
	if t := x.ledger.model; t != nil && x.ledger.c == x.process.w.active {
		return t.referenceLog
	}
	return nil
}

// Commit implements multiraft.StateMachine.
func (x *checkedMachine) Commit(last record.Index) {
	x.commit(last, x.StateMachine.Commit)
	x.process.node.told[x.ledger.id] = max(x.process.node.told[x.ledger.id], last)
}

// CommittedByOthers implements multiraft.StateMachine. The entries are as final as with Commit, but
// are durable only on the disks of other replicas.
func (x *checkedMachine) CommittedByOthers(last record.Index) {
	x.process.w.stats.CommittedByOthers++
	x.commit(last, x.StateMachine.CommittedByOthers)
}

// commit passes a commit on to the state machine, and checks that all replicas commit the same
// entry at each index.
func (x *checkedMachine) commit(last record.Index, tell func(record.Index)) {
	x.tell(last)
	tell(last)
	for i := x.committed + 1; i <= last; i++ {
		e := x.log[i-x.base-1]
		was, ok := x.ledger.entries[i]
		if ok && was != e {
			x.process.w.violate(agreed, "group %s entry %d: broker %d commits (term %d, %08x), (term %d, %08x) was committed",
				x.ledger.id, i, x.process.node.id, e.term, e.sum, was.term, was.sum)
		}
		x.ledger.entries[i] = e
		x.ledger.settled(x.process, i, e)
	}
	x.committed = max(x.committed, last)
}

// tell appends newly committed batches to the reference log. It must run before the state machine
// learns of the commit, because acks and reads are checked against the reference log.
func (x *checkedMachine) tell(last record.Index) {
	s := x.referenceLog()
	if s == nil {
		return
	}
	for i := x.committed + 1; i <= last; i++ {
		b := record.Batch(x.data[i-x.base-1])
		if _, known := x.ledger.entries[i]; !known && len(b) > 0 && b[0]&0x80 == 0 {
			s.tell(x.process.w, x.ledger.model, b)
		}
	}
}

// Install implements multiraft.StateMachine. It schedules a step of the group when the installation
// ends.
func (x *checkedMachine) Install(s multiraft.Snapshot, done func(error)) {
	w := x.process.w
	w.say("broker %d copies %s up to entry %d from broker %d", x.process.node.id, x.ledger.id, s.Index, s.Node)
	x.StateMachine.Install(s, func(err error) {
		if err != nil {
			w.say("broker %d copied %s: %v", x.process.node.id, x.ledger.id, err)
		}
		done(err)
		x.process.stepSoon()
	})
}

// Restore implements multiraft.StateMachine. It checks that the snapshot ends at a committed entry.
func (x *checkedMachine) Restore(s multiraft.Snapshot) []byte {
	mark := x.StateMachine.Restore(s)
	w := x.process.w
	w.stats.Copies++
	if was, ok := x.ledger.entries[s.Index]; !ok || was.term != s.Term {
		w.violate(agreed, "group %s: broker %d restores a snapshot at entry %d of term %d, but the committed entry is %+v",
			x.ledger.id, x.process.node.id, s.Index, s.Term, was)
	}
	x.log, x.data, x.base, x.committed = nil, nil, s.Index, s.Index
	return mark
}

// Lead implements multiraft.StateMachine. It checks that each term has at most one leader.
func (x *checkedMachine) Lead(l multiraft.Leadership) {
	x.StateMachine.Lead(l)
	if !l.Leading {
		return
	}
	w := x.process.w
	was, ok := x.ledger.leaders[l.Term]
	if ok && was != x.process.node.id {
		w.violate(oneLeader, "group %s term %d is led by brokers %d and %d", x.ledger.id, l.Term, was, x.process.node.id)
	}
	if !ok {
		w.stats.Elections++
		w.trace.note("leads", x.ledger.id.String())
	}
	x.ledger.leaders[l.Term] = x.process.node.id
}

// Stopped implements multiraft.StateMachine. It checks that the replica stopped only because its
// journal failed or it was told to stop.
func (x *checkedMachine) Stopped(err error) {
	x.StateMachine.Stopped(err)
	if !errors.Is(err, multiraft.ErrStopped) && !errors.Is(err, journal.ErrDead) {
		x.process.w.violate(sane, "group %s: replica of broker %d stopped: %v", x.ledger.id, x.process.node.id, err)
	}
}
