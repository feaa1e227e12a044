package verify

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/internal/record"
)

// Fetch reads one partition from an offset on, with read_committed.
type Fetch func(offset int64) (*kmsg.FetchResponseTopicPartition, error)

// ErrUnreadable is the error for a batch that is corrupt, or too large to decompress.
var ErrUnreadable = errors.New("unreadable batch")

// Consumer reads the offsets [From, End) of a partition as a read_committed consumer does. It
// holds one response and one decompressed batch.
type Consumer struct {
	Fetch     Fetch
	From, End int64
	// OnBatch may be nil. It gets each batch, also markers and aborted ones, and can end the read.
	OnBatch func(record.Batch) error

	response []byte                                               // the batches after the current one
	aborted  []kmsg.FetchResponseTopicPartitionAbortedTransaction // those that begin later
	aborting map[int64]bool                                       // by producer id
	batch    record.Batch                                         // nil between batches
	reader   record.Reader
}

// Codec returns the compression of the record that Next has returned.
func (c *Consumer) Codec() record.Codec { return c.batch.Codec() }

// Next returns the next record, which is valid until the next call, or nil at the end.
func (c *Consumer) Next() (*record.Record, error) {
	for c.From < c.End {
		switch {
		case c.batch == nil:
			if err := c.nextBatch(); err != nil {
				return nil, fmt.Errorf("read offset %d: %w", c.From, err)
			}
		case c.reader.Next():
			if r := c.reader.Record(); int64(r.Offset) >= c.From && int64(r.Offset) < c.End {
				c.From = int64(r.Offset) + 1
				return r, nil
			}
		case c.reader.Err() != nil:
			return nil, fmt.Errorf("read offset %d: %w: %w", c.From, ErrUnreadable, c.reader.Err())
		default:
			c.From, c.batch = max(c.From, int64(c.batch.NextOffset())), nil
		}
	}
	return nil, nil
}

// nextBatch opens the next batch, or skips it if it has no committed records.
func (c *Consumer) nextBatch() error {
	b, rest, err := record.Next(c.response)
	if err != nil { // A response can end inside a batch.
		if b, rest, err = c.fetch(); err != nil {
			return err
		}
	}
	c.response = rest
	if err := b.Check(); err != nil {
		return fmt.Errorf("%w: %w", ErrUnreadable, err)
	}
	if int64(b.NextOffset()) <= c.From {
		return fmt.Errorf("%w: it ends at offset %d", ErrUnreadable, b.LastOffset())
	}
	if c.OnBatch != nil && int64(b.BaseOffset()) < c.End {
		if err := c.OnBatch(b); err != nil {
			return err
		}
	}
	// An aborted transaction lasts from its first offset to its producer's next marker (KIP-98).
	for ; len(c.aborted) > 0 && c.aborted[0].FirstOffset <= int64(b.LastOffset()); c.aborted = c.aborted[1:] {
		c.aborting[c.aborted[0].ProducerID] = true
	}
	if b.Control() {
		delete(c.aborting, b.ProducerID())
	}
	if b.Control() || b.RecordCount() == 0 || b.Transactional() && c.aborting[b.ProducerID()] {
		c.From = int64(b.NextOffset())
		return nil
	}
	if err := c.reader.Reset(b, record.RetainBytesMax); err != nil {
		return fmt.Errorf("%w: %w", ErrUnreadable, err)
	}
	c.batch = b
	return nil
}

// fetch gets the next response, and splits its first batch off. An empty response is an error: it
// proves no gap.
func (c *Consumer) fetch() (record.Batch, []byte, error) {
	resp, err := c.Fetch(c.From)
	if err != nil {
		return nil, nil, err
	}
	c.aborted, c.aborting = resp.AbortedTransactions, map[int64]bool{}
	slices.SortFunc(c.aborted, func(a, b kmsg.FetchResponseTopicPartitionAbortedTransaction) int {
		return cmp.Compare(a.FirstOffset, b.FirstOffset)
	})
	return record.Next(resp.RecordBatches)
}
