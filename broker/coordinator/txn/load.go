package txn

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"tidewater/broker/coordinator"
	"tidewater/internal/record"
)

// loader reads the records of a partition, oldest first. The newest record of an id counts.
type loader struct {
	ids   idRecords
	past  record.Offset   // records below it are from before a restore
	ofOld map[string]bool // whether the newest record of an id is from before a restore
}

// State implements coordinator.Core.
func (c *core) State() coordinator.State { return &c.load }

// Forget implements coordinator.State.
func (l *loader) Forget() {
	*l = loader{past: l.past, ids: idRecords{listBytesMax: l.ids.listBytesMax}}
}

// Take implements coordinator.State.
func (l *loader) Take(r *record.Reader, b record.Batch) error {
	if b.Control() {
		return nil // the coordinator writes no markers here; another producer's says nothing about an id
	}
	if err := r.Reset(b, 0); err != nil {
		return err
	}
	for r.Next() {
		rec := r.Record()
		if err := l.put(rec.Key, rec.Value, rec.Offset < l.past); err != nil {
			return fmt.Errorf("offset %d: %w", rec.Offset, err)
		}
	}
	return r.Err()
}

// Finish implements coordinator.State.
func (l *loader) Finish() error {
	l.ids.all() // here, so that Loaded need not complete the lists under the lock
	return nil
}

func (l *loader) put(key, value []byte, old bool) error {
	id, f, known, err := decodeRecord(key, value)
	switch {
	case err != nil || !known:
		return err
	case f == nil || f.state == dead:
		l.ids.remove(id)
	default:
		if l.ofOld == nil {
			l.ofOld = map[string]bool{}
		}
		l.ids.put(id, f)
		l.ofOld[id] = old
	}
	return nil
}

// Loaded implements coordinator.Core. It makes the transactions from the loaded records, and
// continues where the last coordinator stopped: entered sends the markers of prepared transactions
// again (a repeated marker does no harm), and rearm sets the alarms of all ids.
func (c *core) Loaded(now time.Time) {
	read, old := c.load.ids.all(), c.load.ofOld
	c.load, c.loading = loader{}, false
	ids := slices.Sorted(maps.Keys(read))
	// The ids must fit, so they come first. Their lists of commits get what is left.
	for _, id := range ids {
		t := &transaction{id: id, stateRecord: *read[id], asked: nobody}
		t.commits = nil
		c.insert(t)
	}
	for _, id := range ids {
		t, next := c.txns[id], *read[id]
		if !c.fitsCommits(t, next.commitsSize()) {
			next.forgetCommits()
		}
		c.apply(t, next)
		if old[id] {
			t.leavePast()
		}
		c.entered(t, now)
		c.rearm(t)
	}
}
