package partition

import (
	"context"
	"errors"
	"fmt"
	"io/fs"

	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// History is the state of a partition at both ends of a segment. It is stored next to the segment
// in the bucket.
type History struct {
	// ProducersAtBase and ProducersAtEnd are producer snapshots
	// (docs/formats/producers.md); nil where none is kept.
	ProducersAtBase, ProducersAtEnd []byte
	Epochs                          []logio.EpochStart // of offsets below the end
}

// History returns the state for a segment [base, end).
func (p *Partition) History(_ context.Context, base, end record.Offset) (History, error) {
	var h History
	var err error
	if h.ProducersAtBase, err = p.snapshotAt(base); err != nil {
		return h, err
	}
	if h.ProducersAtEnd, err = p.snapshotAt(end); err != nil {
		return h, err
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	h.Epochs = p.stable.epochs.before(end)
	return h, nil
}

// snapshotAt returns the producer snapshot at an offset, nil if there is none.
func (p *Partition) snapshotAt(next record.Offset) ([]byte, error) {
	if next == 0 {
		return encodeSnapshot(p.cfg.Identity, 0, &producers{}), nil
	}
	data, _, err := p.openSnapshot(next)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if errors.Is(err, ErrCorrupt) {
		return p.remakeSnapshot(next)
	}
	if err != nil {
		return nil, fmt.Errorf("%w: %s: %w", logio.ErrStorage, p.Name(), err)
	}
	return data, nil
}

// remakeSnapshot replaces a corrupt snapshot, with the help of an older one and the batches after
// it.
func (p *Partition) remakeSnapshot(next record.Offset) ([]byte, error) {
	s, err := p.recoverProducers(next)
	if err != nil {
		return nil, fmt.Errorf("%w: %s: %w", logio.ErrStorage, p.Name(), err)
	}
	p.mu.Lock()
	logStart := p.stable.logStart
	p.mu.Unlock()
	s.txns.forgetBefore(logStart)
	s.txns.commit(next)
	data := encodeSnapshot(p.cfg.Identity, next, &s)
	if p.begin() { // if another step uses the files, a later call writes it
		err = errors.Join(p.snapshots.write(&p.cfg, next, data), p.end())
	}
	if err != nil {
		return nil, fmt.Errorf("%w: %s: %w", logio.ErrStorage, p.Name(), err)
	}
	p.cfg.Log.Info("repaired corrupt producer snapshot", "topic", p.cfg.Topic, "partition", p.cfg.ID.Partition, "offset", int64(next))
	return data, nil
}
