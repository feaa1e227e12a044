package sim

import (
	"hash/crc32"
	"math/bits"

	"tidewater/broker/log/multiraft"
	"tidewater/internal/record"
)

// With write.caching, a producer gets its ack when a majority has the batch in memory. Such a batch
// may be lost, but only if both of these are true:
//
//   - A majority had the entry at the time of the ack.
//   - Since then, so many brokers restarted without it that a majority lacked it.
//
// The ledger tracks which brokers have each entry. If another entry is committed in its place in
// any other case, that is a violation. A legitimately lost batch is removed from the model, and its
// producer may then get a sequence error.

// memKey identifies an entry in some broker's log.
type memKey struct {
	index record.Index
	sum   entrySum
}

// memory tracks which brokers have an entry, in memory or on disk.
type memory struct {
	sum       entrySum
	had, has  uint16 // bit sets of brokers: ever had it; did not lose it in a restart
	told      bool   // a producer may have received an ack for it
	made      bool   // a majority had it at the time of the ack
	doubtful  bool   // a majority has lacked it since, so it may be lost
	batch     bool   // the entry is a batch, described by the fields below
	base, end record.Offset
	crc       uint32
	pid       int64
}

func bit(n *node) uint16 { return 1 << n.id }

// took records that a broker has appended an entry to its log.
func (g *ledger) took(n *node, e multiraft.Entry) {
	if !g.caching {
		return
	}
	sum := entrySum{e.Term, crc32.ChecksumIEEE(e.Data)}
	key := memKey{e.Index, sum}
	m := g.memory[key]
	if m == nil {
		m = &memory{sum: sum}
		// A set high bit marks a command. Other non-empty entries are batches.
		if b := record.Batch(e.Data); len(b) > 0 && b[0]&0x80 == 0 {
			m.batch, m.base, m.end, m.crc, m.pid = true, b.BaseOffset(), b.NextOffset(), b.CRC(), b.ProducerID()
		}
		g.memory[key] = m
	}
	m.had |= bit(n)
	m.has |= bit(n)
}

// restarts records that a broker has lost its memory. The journal replay then calls took again for
// the entries that survived.
func (g *ledger) restarts(n *node) {
	for _, m := range g.memory {
		m.has &^= bit(n)
	}
}

// restarted runs after a broker has replayed its journal. It marks the acked entries that a
// majority lacks as doubtful.
func (g *ledger) restarted() {
	brokers := len(g.c.nodes)
	for _, m := range g.told {
		m.doubtful = m.doubtful || m.made && bits.OnesCount16(m.has) <= brokers-(brokers/2+1)
	}
}

// Replicated implements multiraft.StateMachine. It records that the uncommitted entries up to last
// may be acked from memory.
func (x *checkedMachine) Replicated(last record.Index) {
	g := x.ledger
	for i := x.committed + 1; i <= last; i++ {
		if _, ok := g.entries[i]; ok || g.told[i] != nil {
			continue
		}
		sum := x.log[i-x.base-1]
		m := g.memory[memKey{i, sum}]
		m.told = true
		m.made = bits.OnesCount16(m.had) > len(g.c.nodes)/2
		g.told[i] = m
		x.process.w.stats.Replicated++
	}
	g.restarted()
	x.StateMachine.Replicated(last)
}

// settled records that entry e is committed at index. If a different entry was acked from memory at
// that index, it is lost, and so are the acked entries of older terms that follow it.
func (g *ledger) settled(proc *process, index record.Index, e entrySum) {
	delete(g.memory, memKey{index, e})
	m := g.told[index]
	if m == nil {
		return
	}
	delete(g.told, index)
	if m.sum == e {
		return
	}
	g.lose(proc, index, m)
	for i := index + 1; ; i++ {
		m := g.told[i]
		if m == nil || m.sum.term >= e.term {
			return
		}
		delete(g.told, i)
		g.lose(proc, i, m)
	}
}

// lose checks that the loss of an acked entry is legitimate, and removes its batch from the model.
func (g *ledger) lose(proc *process, index record.Index, m *memory) {
	w := proc.w
	if !m.doubtful {
		w.violateUnlessBlind(acked, "group %s entry %d of term %d was acknowledged from memory and is lost, although no majority lost it in restarts",
			g.id, index, m.sum.term)
		return
	}
	w.stats.ReplicatedLost++
	if m.batch && g.c == w.active { // a zombie cluster stays active until the restore finishes
		w.say("%s entry %d, offsets [%d, %d), was in memory only and is lost", g.id, index, m.base, m.end)
		w.model(g.id).forget(m)
	}
}

// lostBatch identifies a batch that was acked from memory and then lost.
type lostBatch struct {
	base record.Offset
	crc  uint32
}

// forget removes a lost batch from the model.
func (t *model) forget(m *memory) {
	t.losses++
	t.gone[lostBatch{m.base, m.crc}] = true
	t.lostPIDs[m.pid] = true
	t.ackedEnd = min(t.ackedEnd, m.base)
	if f := t.knownBatches[m.base]; f != nil && f.crc == m.crc {
		delete(t.knownBatches, m.base)
	}
}

// cuts returns how often the model was cut back, by restores or by losses from memory.
func (t *model) cuts(w *world) int { return w.restores + t.losses }
