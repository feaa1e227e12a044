package partition

import (
	"hash/fnv"

	"tidewater/internal/record"
)

// StateDigest is the state that all replicas of a partition must have in common when they have
// committed the same entries and nothing is undecided. If two replicas differ in it, they have
// applied the same log in different ways. It is comparable.
type StateDigest struct {
	Index    record.Index // last entry of the log, committed or not
	LogEnd   record.Offset
	Commit   record.Index
	LogStart record.Offset
	Archived record.Offset
	Manifest uint64
	// Epochs and Producers are checksums: of the leader-epoch history, and of the state of producers
	// and transactions. The times when producers were last active are left out, since each broker uses
	// its own clock.
	Epochs, Producers uint64
}

// Agreed returns the state of this replica.
func (p *Partition) Agreed() StateDigest {
	p.mu.Lock()
	defer p.mu.Unlock()
	a := StateDigest{
		Index: p.live.index, LogEnd: p.live.next, Commit: p.committed,
		LogStart: p.marks.logStart, Archived: p.marks.archived, Manifest: p.marks.manifest,
	}
	h := fnv.New64a()
	_, _ = h.Write((&position{epochs: p.live.epochs}).encode())
	a.Epochs = h.Sum64()
	s := p.live.producers.clone()
	for _, q := range s.byID {
		q.usedMs = 0
	}
	h.Reset()
	_, _ = h.Write(encodeSnapshot(p.cfg.Identity, p.live.next, &s))
	a.Producers = h.Sum64()
	return a
}
