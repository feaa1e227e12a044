package compact

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"

	"tidewater/internal/cleaner"
	"tidewater/internal/logio"
	"tidewater/internal/record"
	"tidewater/tiering/manifest"
)

// A leader that has lost its producer snapshots does not know which older transactions were
// aborted. A pass would then keep an aborted value, and remove the committed one before it. So a
// pass removes nothing until it has read the marker of every transaction whose keys it has
// gathered. If one of them was aborted, it gathers the keys again.

// abortVerifier compares the leader's list of aborted transactions with the markers in the log.
type abortVerifier struct {
	from, next record.Offset      // the batches of [from, next) were read
	aborted    []logio.AbortedTxn // the leader's list
	found      []logio.AbortedTxn // those that it lacks, in whole or in part
	// open has the first offset of the transactions that count as committed and whose marker has not
	// been read, by producer.
	open map[int64]record.Offset
	// hole is the base of the last hole. Compaction on a disk, before the topic was tiered, may have
	// removed the marker of a commit there.
	hole   record.Offset
	reader record.Reader
}

// take reads the next batch. gathered says that its keys count as committed.
func (f *abortVerifier) take(b record.Batch, gathered bool) error {
	f.next = b.NextOffset()
	first, open := f.open[b.ProducerID()]
	switch {
	case b.Hole():
		f.hole = b.BaseOffset()
	case !b.Control():
		if gathered && b.Transactional() && b.RecordCount() > 0 && !open {
			f.open[b.ProducerID()] = b.BaseOffset()
		}
	case open:
		delete(f.open, b.ProducerID())
		if commits, err := f.commits(b); err != nil || commits {
			return err
		}
		txn := logio.AbortedTxn{ProducerID: b.ProducerID(), FirstOffset: first, LastOffset: b.BaseOffset()}
		if f.hole < first {
			f.found = append(f.found, txn)
		} else if !slices.ContainsFunc(f.aborted, func(a logio.AbortedTxn) bool { return a.LastOffset == txn.LastOffset }) {
			return fmt.Errorf("the outcome of the transaction at offset %d is unknown, because a producer snapshot was lost; "+
				"compaction continues when the log start has passed that offset", first)
		}
	}
	return nil
}

func (f *abortVerifier) commits(marker record.Batch) (bool, error) {
	for one := range f.reader.Records(marker) {
		if len(one.Key) >= 4 { // version and type; type 1 commits
			return binary.BigEndian.Uint16(one.Key[2:]) == 1, nil
		}
	}
	return false, fmt.Errorf("%w: the marker at offset %d has no type", record.ErrCorrupt, marker.BaseOffset())
}

// findMarkers reads the next segment after the gathered keys, for the markers that are missing.
func (p *cleanerRun) findMarkers(ctx context.Context, m *manifest.Manifest) error {
	f := &p.proof
	list, err := p.entriesFrom(ctx, m, f.next)
	if err != nil {
		return err
	}
	if len(list) == 0 {
		maps.DeleteFunc(f.open, func(_ int64, first record.Offset) bool { return first < f.hole || first < m.LogStart })
		if len(f.open) > 0 {
			return fmt.Errorf("the transaction at offset %d has no marker in the bucket; compaction continues when it has one",
				slices.Min(slices.Collect(maps.Values(f.open))))
		}
		return nil
	}
	_, err = p.scan(ctx, &list[0], func(b record.Batch) error {
		if len(f.open) == 0 {
			return errStop
		}
		if b.NextOffset() <= f.next {
			return nil
		}
		return f.take(b, false)
	})
	if errors.Is(err, errStop) {
		return nil
	}
	return err
}

// gatherAgain drops the keys, of which some are of aborted transactions.
func (p *cleanerRun) gatherAgain() {
	f := &p.proof
	ends := map[record.Offset]bool{}
	for _, a := range f.found {
		ends[a.LastOffset] = true
	}
	f.aborted = append(slices.DeleteFunc(f.aborted, func(a logio.AbortedTxn) bool { return ends[a.LastOffset] }), f.found...)
	f.found, f.hole = nil, -1
	p.cleaner.Aborted(f.aborted)
	p.cleaner.Keys, p.gathered = cleaner.NewKeys(p.cfg.KeysBytesMax, p.cfg.Salt()), f.from
}
