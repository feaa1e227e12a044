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
	byID  map[string]*stateRecord
	past  record.Offset   // records below it are from before a restore
	ofOld map[string]bool // whether the newest record of an id is from before a restore
	lists commitLists
	// backlogs has an entry for each id with commits.
	backlogs map[string]*commitBacklog
}

// commitBacklog has the commits that the list of an id still lacks. Each change passes over the
// whole list, and a tiny record can follow thousands of remembered partitions. So commits wait
// until they are as large as the list. A load then takes time in proportion to its log.
type commitBacklog struct {
	commits          []commit
	bytes, listBytes int64 // loader.lists counts only listBytes
}

// State implements coordinator.Core.
func (c *core) State() coordinator.State { return &c.load }

// Forget implements coordinator.State.
func (l *loader) Forget() { *l = loader{past: l.past, lists: commitLists{max: l.lists.max}} }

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
	for _, id := range slices.Sorted(maps.Keys(l.backlogs)) { // the order decides which lists fit
		l.flush(l.byID[id], l.backlogs[id])
	}
	return nil
}

// flush adds a backlog to the list of its id.
func (l *loader) flush(f *stateRecord, b *commitBacklog) {
	if len(b.commits) > 0 {
		f.addCommits(b.commits...)
	}
	l.lists.bytes -= b.listBytes
	*b = commitBacklog{listBytes: l.lists.add(f)}
}

// follow is commitLists.follow with a backlog.
func (l *loader) follow(id string, f *stateRecord) {
	hasList := f.commits != nil
	f.inherit(l.byID[id])
	one, commits := f.ownCommit()
	if !hasList && !commits {
		return
	}
	if hasList {
		l.dropList(id)
	}
	b := l.backlogs[id]
	if b == nil {
		b = &commitBacklog{}
		l.backlogs[id] = b
	}
	if commits {
		b.commits, b.bytes = append(b.commits, one), b.bytes+commitBytes+placesMemory(one.places)
	}
	if b.bytes >= b.listBytes {
		l.flush(f, b)
	}
}

func (l *loader) dropList(id string) {
	if b := l.backlogs[id]; b != nil {
		l.lists.bytes -= b.listBytes
		delete(l.backlogs, id)
	}
}

func (l *loader) put(key, value []byte, old bool) error {
	id, f, known, err := decodeRecord(key, value)
	switch {
	case err != nil || !known:
		return err
	case f == nil || f.state == dead:
		l.dropList(id)
		delete(l.byID, id)
	default:
		if l.byID == nil {
			l.byID, l.ofOld, l.backlogs = map[string]*stateRecord{}, map[string]bool{}, map[string]*commitBacklog{}
		}
		l.follow(id, f)
		l.byID[id], l.ofOld[id] = f, old
	}
	return nil
}

// Loaded implements coordinator.Core. It makes the transactions from the loaded records, and
// continues where the last coordinator stopped: entered sends the markers of prepared transactions
// again (a repeated marker does no harm), and rearm sets the alarms of all ids.
func (c *core) Loaded(now time.Time) {
	read, old := c.load.byID, c.load.ofOld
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
