package cleaner

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"sort"

	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// Cleaner computes what compaction leaves of each batch below a log's last stable offset. It has
// one caller.
type Cleaner struct {
	Keys     *Keys
	LogStart record.Offset
	// Needed reports whether the header of a batch must stay although its records
	// go, since its producer may send it again. It sees batches with a producer.
	Needed func(record.Batch) bool
	// DropTombstones removes records without a value.
	DropTombstones bool
	// KeepMarkers keeps the markers of committed transactions above the log start.
	KeepMarkers bool
	// Tombstones counts those that stayed.
	Tombstones int64
	Fault      Fault

	aborted map[int64][]logio.AbortedTxn // by producer, in the order of the log
	reader  record.Reader
}

// Fault removes records that must stay, so that the simulation can detect it. Use only the zero
// value for real data.
type Fault struct {
	// DropNewest removes the newest record of a key too, DropMarkers the markers of
	// aborted transactions, DropTombstones tombstones that readers may still need.
	DropNewest, DropMarkers, DropTombstones bool
}

// Aborted names the transactions whose records go.
func (c *Cleaner) Aborted(txns []logio.AbortedTxn) {
	c.aborted = map[int64][]logio.AbortedTxn{}
	for _, t := range txns {
		c.aborted[t.ProducerID] = append(c.aborted[t.ProducerID], t)
	}
	for _, of := range c.aborted {
		slices.SortFunc(of, func(a, b logio.AbortedTxn) int { return int(min(max(a.LastOffset-b.LastOffset, -1), 1)) })
	}
}

// IsAborted reports whether the batch belongs to an aborted transaction.
func (c *Cleaner) IsAborted(b record.Batch) bool {
	if !b.Transactional() || b.Control() {
		return false
	}
	of := c.aborted[b.ProducerID()]
	i := sort.Search(len(of), func(i int) bool { return of[i].LastOffset >= b.BaseOffset() })
	return i < len(of) && of[i].FirstOffset <= b.BaseOffset()
}

// Gather adds the batch's keys, from an offset on, to Keys. It returns the offset up to which all
// keys are known now. That is before the batch's end if Keys is full. An error must end the pass.
func (c *Cleaner) Gather(b record.Batch, from record.Offset) (record.Offset, error) {
	next := b.NextOffset()
	if b.Control() || b.RecordCount() == 0 || c.IsAborted(b) {
		return next, nil
	}
	first, rising, last := c.Keys.Len() == 0, true, record.Offset(-1)
	for one := range c.reader.Records(b) {
		if one.Offset < max(from, c.LogStart) || one.Key == nil {
			continue
		}
		rising, last = rising && one.Offset > last, one.Offset
		if c.Keys.Put(one.Key, one.Offset) {
			continue
		}
		// A client can give many records the same offset. If their keys alone fill Keys, each pass
		// would end where it began.
		if first && !rising {
			return from, tooLarge(b)
		}
		return one.Offset, nil
	}
	return next, nil
}

// goes reports whether a record is removed.
func (c *Cleaner) goes(one *record.Record) bool {
	if one.Offset < c.LogStart {
		return true
	}
	if one.Key == nil {
		return false
	}
	if c.Fault.DropNewest && c.Keys.Newer(one.Key, one.Offset-1) {
		return true
	}
	return one.Value == nil && c.DropTombstones || c.Keys.Newer(one.Key, one.Offset)
}

// Changes reports whether Clean would remove something of the batch.
func (c *Cleaner) Changes(b record.Batch) (bool, error) {
	switch {
	case b.Control():
		return c.markerGoes(b)
	case b.RecordCount() == 0:
		return false, nil
	case b.Transactional(), b.NextOffset() <= c.LogStart:
		return true, nil
	}
	tombstones := int64(0)
	for one := range c.reader.Records(b) {
		if c.goes(one) {
			return true, nil
		}
		if one.Key != nil && one.Value == nil {
			tombstones++
		}
	}
	if overLimit(c.reader.Err()) {
		return false, tooLarge(b)
	}
	if c.reader.Err() == nil { // else it stays as it is
		c.Tombstones += tombstones
	}
	return false, nil
}

// overLimit reports whether a read has failed because of a limit of the reader.
func overLimit(err error) bool {
	return errors.Is(err, record.ErrLarge) || errors.Is(err, record.ErrManyHeaders)
}

// tooLarge is the error for a batch that consumers can read, but that takes too much memory to
// rewrite. If the pass skipped the batch, its old values would outlive their tombstones. The error
// is no record.ErrCorrupt, because nothing is damaged.
func tooLarge(b record.Batch) error {
	return fmt.Errorf("the batch at offset %d is too large to compact, or has too many headers; produce the current values of the keys below offset %d again "+
		"in smaller batches, then delete the records below that offset", b.BaseOffset(), b.NextOffset())
}

// Clean returns what stays of the batch: the batch itself, a smaller one, or nil if only its
// offsets matter. An error must end the pass, so that the log from this batch on does not count as
// compacted, and keeps its tombstones.
//
// Below the last stable offset, all transactions have ended. So the batches of a committed one are
// no longer transactional, and its marker is removed together with the batches that it committed.
// The marker of an aborted one stays, since readers get the list of aborted transactions until they
// reach it.
func (c *Cleaner) Clean(b record.Batch) (record.Batch, error) {
	if b.Control() {
		if gone, err := c.markerGoes(b); gone || err != nil {
			return nil, err
		}
		return b, nil
	}
	if b.Hole() {
		return nil, nil
	}
	aborted, tombstones := c.IsAborted(b), c.Tombstones
	out, err := b.Retain(&c.reader, func(one *record.Record) bool {
		stays := !aborted && !c.goes(one)
		if stays && one.Key != nil && one.Value == nil {
			c.Tombstones++
		}
		return stays
	})
	switch {
	case overLimit(err) && !aborted && b.NextOffset() > c.LogStart:
		return nil, tooLarge(b)
	case errors.Is(err, record.ErrCorrupt): // its producer made it so: its keys are not known, and it stays
		if c.Tombstones = tombstones; aborted {
			return b, nil
		}
		out = b
	case err != nil:
		return nil, err
	}
	if out.RecordCount() == 0 && (b.ProducerID() < 0 || !c.Needed(b)) {
		return nil, nil
	}
	if out.Transactional() {
		out = out.Committed()
	}
	return out, nil
}

// markerGoes reports whether a control batch can be removed: the marker of a commit, and any below
// the log start.
func (c *Cleaner) markerGoes(b record.Batch) (bool, error) {
	if b.NextOffset() <= c.LogStart || c.Fault.DropMarkers {
		return true, nil
	}
	if c.KeepMarkers {
		return false, nil
	}
	if err := c.reader.Reset(b, 0); err != nil {
		return false, err
	}
	if !c.reader.Next() {
		return false, c.reader.Err()
	}
	// The key is version and type; type 1 commits.
	key := c.reader.Record().Key
	return len(key) >= 4 && binary.BigEndian.Uint16(key[2:]) == 1, nil
}
