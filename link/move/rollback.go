package move

import (
	"errors"
	"slices"

	"tidewater/broker/cluster"
)

// copiersAtOnce limits the partitions that a rollback reads at a time. Each holds a response and a
// decompressed batch.
const copiersAtOnce = 4

// freeze waits until the logs here are final: producers are refused, and transactions have ended.
func (m *Machine) freeze() error {
	if !m.step.altered {
		if err := m.Host.Fence(m.mirrors); err != nil {
			return err
		}
		m.step.altered = true
	}
	if _, err := m.localEnds(); err != nil {
		return err
	}
	return m.advance(stepCheck, nil)
}

// CheckRollback checks the conditions that do not depend on the records to write. It changes
// nothing, so it can run while producers still write here.
func (e Env) CheckRollback(mirrors []*cluster.Mirror, acceptGap bool) error {
	_, err := e.copiers(mirrors, acceptGap)
	return errors.Join(err, e.checkWrites(mirrors))
}

func (e Env) checkWrites(mirrors []*cluster.Mirror) error {
	_, err := e.Host.GroupCommits(mirrors)
	return errors.Join(err, e.Source.CheckWrites(Names(mirrors)))
}

// check builds each batch without sending it, and then stores the producer ids.
func (m *Machine) check() error {
	copiers, err := m.copiers(m.mirrors, m.stored.AcceptGap)
	if err != nil {
		return err
	}
	missing, err := m.Host.MissingSchemas()
	if err := errors.Join(err, m.checkWrites(m.mirrors)); err != nil {
		return err
	}
	for some := range slices.Chunk(copiers, copiersAtOnce) {
		if err := m.Each(len(some), func(i int) error { return some[i].rehearse(m.Now(), missing) }); err != nil {
			return err
		}
		clear(some) // frees their buffers
	}
	before, err := m.Unblocked(m.mirrors)
	records, recordsErr := m.Source.NewProducerID()
	markers, markersErr := m.Source.NewProducerID()
	if err := errors.Join(err, recordsErr, markersErr); err != nil {
		return err
	}
	m.progressed.Store(true)
	return m.advance(stepUnblock, func(next *cluster.Mirror) {
		writer := cluster.SourceWriter{RecordsID: records, MarkersID: markers}
		if earlier := next.Writer; earlier != nil { // its records must not count as foreign ones
			writer.RecordsID, writer.Epoch = earlier.RecordsID, earlier.Epoch+1
		}
		if next.Writer = &writer; next.Block != nil {
			next.Block = &cluster.SourceBlock{Before: before[next.Name].Own(), SinceMs: next.Block.SinceMs}
		}
	})
}

func (m *Machine) unblock() error { return m.setBlock(false, stepWrite, nil) }

// writeBack writes to a few partitions. It compares the logs before its first write, after each
// error, and after its last write.
func (m *Machine) writeBack() (err error) {
	if len(m.step.copiers) == 0 {
		if m.step.copiers, err = m.copiers(m.mirrors, m.stored.AcceptGap); err != nil {
			return err
		}
		if len(m.step.copiers) == 0 {
			return m.advance(stepCommitGroups, nil)
		}
	}
	active := m.step.copiers[:min(copiersAtOnce, len(m.step.copiers))]
	if err := m.Each(len(active), func(i int) error { return active[i].copySome(m) }); err != nil {
		m.step.copiers = nil
		return err
	}
	m.step.copiers = slices.DeleteFunc(m.step.copiers, (*copier).done)
	if !m.Now().Before(m.leaseEnd) {
		return errLeaseOver
	}
	return nil
}

// commitGroups moves the groups. It is the last step that can be undone.
func (m *Machine) commitGroups() (err error) {
	if m.step.commits == nil {
		if m.step.commits, err = m.Host.GroupCommits(m.mirrors); err != nil {
			return err
		}
	}
	for ; len(m.step.commits) > 0; m.step.commits = m.step.commits[1:] {
		if err := m.write(m.step.commits[0]); err != nil {
			return err
		}
	}
	pairs, err := m.Pairs(m.mirrors)
	if err != nil {
		return err
	}
	if slices.ContainsFunc(pairs, func(p Pair) bool { return p.Source.Stable < p.Local.End }) {
		return m.advance(stepWrite, nil) // the source has lost its newest records
	}
	ends, err := m.localEnds()
	if err != nil {
		return err
	}
	return m.advance(stepRelease, func(next *cluster.Mirror) { next.Ends = ends[next.Name] })
}

// release lets groups and records follow the source again.
func (m *Machine) release() error {
	if err := m.Host.ReleaseGroups(m.mirrors); err != nil {
		return err
	}
	return m.advance("", func(next *cluster.Mirror) {
		next.State, next.Switch, next.Block, next.Writer, next.Cause, next.Forced = cluster.Mirroring, nil, nil, nil, "", false
	})
}

// restoreBlock has no deadline: producers must not be accepted on both sides.
func (m *Machine) restoreBlock() error {
	return m.setBlock(true, "", func(next *cluster.Mirror) { next.State, next.Switch = cluster.MirrorCutOver, nil })
}
