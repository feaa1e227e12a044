package fetcher

import (
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/internal/fetch"
	"tidewater/internal/record"
)

// offsetMax limits the offsets of a source. A hole covers at most 2^31 offsets, so a jump to 2^62
// would take 130 GB. This limit takes 2 MB, and lasts 22 years at 100,000 records a second.
const offsetMax = 1 << 46

// batchesMax ends a conversion, because a tiny batch with its hole takes several times its size in
// memory. The next Fetch gets the rest.
const batchesMax = 1 << 16

// magicAt is the position of the version in all of Kafka's message formats.
const magicAt = 16

// position is the end of a mirror's log.
type position struct {
	next  record.Offset
	epoch record.LeaderEpoch // in which the source has passed next; -1 if it is not known
	ms    int64              // the timestamp of the source's last batch; -1 if it is not known
}

// conversion is what one partition of a Fetch response adds to the log.
//
//	source   [a b]  [aborted] [marker]  gap  [c . e]  [marker]  [f g h
//	log      [a b]  [         hole        ]  [c . e]  [ hole ]
type conversion struct {
	// batches follow each other without a gap, up to position. They are copies, because the log would
	// otherwise keep a whole response in memory for one small batch.
	batches []record.Batch
	position
	// compactedEnd follows the last offset from which the source has removed a record, or is 0.
	compactedEnd record.Offset

	covered record.Offset // the end of batches; a hole up to next is still to be added
}

// convert converts the answer to a read_committed Fetch at from. atStart says that from is a log
// start, the only place that can be inside a batch. After an error, the result has what precedes
// the faulty batch. The log checks the records inside the batches.
func convert(from position, atStart bool, p *kmsg.FetchResponseTopicPartition) (c conversion, err error) {
	c = conversion{position: from, covered: from.next}
	aborted := fetch.AbortFilter(p.AbortedTransactions)
	for rest := p.RecordBatches; err == nil && len(c.batches) < batchesMax; {
		var b record.Batch
		if b, rest, err = nextBatch(rest); b == nil || p.LastStableOffset >= 0 && int64(b.BaseOffset()) >= p.LastStableOffset {
			break
		}
		visible := !aborted(b) && !b.Control() && b.RecordCount() > 0
		first := c.next == from.next
		switch {
		case b.NextOffset() <= c.next && first: // a source may begin earlier than it was asked to
		case b.BaseOffset() >= c.next, first && b.RecordCount() == 0:
			c.add(b, visible)
		case first && atStart:
			// The source has deleted the first records of the batch, but still sends them.
			if b, err = b.From(new(record.Reader), c.next); err == nil {
				c.add(b, visible && b.RecordCount() > 0)
			}
		default:
			err = fmt.Errorf("the logs have diverged: its batch of offsets %d to %d overlaps records that are already copied", b.BaseOffset(), b.LastOffset())
		}
	}
	c.fill(c.next)
	return c, err
}

// nextBatch splits a checked batch off p. It returns nil at the end, which can be inside a batch.
func nextBatch(p []byte) (record.Batch, []byte, error) {
	if len(p) > magicAt && p[magicAt] != 2 {
		return nil, nil, fmt.Errorf("it has message format %d, and links copy only format 2", p[magicAt])
	}
	b, rest, err := record.Next(p)
	if errors.Is(err, record.ErrShort) {
		return nil, nil, nil
	}
	if err == nil {
		err = errors.Join(b.Check(), checkOffset(b.BaseOffset()))
	}
	if err != nil {
		return nil, nil, err
	}
	return b, rest, nil
}

func checkOffset(o record.Offset) error {
	if o < 0 || o > offsetMax {
		return fmt.Errorf("it continues at offset %d, and links copy only offsets from 0 to %d", o, record.Offset(offsetMax))
	}
	return nil
}

// add advances to the end of b.
func (c *conversion) add(b record.Batch, visible bool) {
	if b.HasGaps() && !b.Control() {
		c.compactedEnd = b.NextOffset()
	} else if b.BaseOffset() > c.next {
		c.compactedEnd = b.BaseOffset()
	}
	// The hole before b gets the epoch of b. An older epoch may have ended inside the hole, and the
	// source would report that as a divergence. But its time is that of its own last batch.
	c.epoch = max(b.Epoch(), -1)
	if visible {
		c.fill(b.BaseOffset())
		c.batches, c.covered = append(c.batches, b.Mirrored()), b.NextOffset()
	}
	c.next, c.ms = b.NextOffset(), b.MaxTimestamp()
}

// fill adds holes up to end.
func (c *conversion) fill(end record.Offset) {
	for c.covered < end {
		next := min(end, c.covered+record.HoleOffsetsMax)
		c.batches, c.covered = append(c.batches, record.NewMirroredHole(c.covered, next, c.epoch, c.ms)), next
	}
}
