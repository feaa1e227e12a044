package transform

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/cluster"
	"tidewater/broker/loopback"
	"tidewater/internal/fetch"
	"tidewater/internal/limit/fair"
	"tidewater/internal/record"
	"tidewater/transform/guest"
)

const (
	// fetchBytes is the size of a Fetch. A larger batch is returned alone.
	fetchBytes = 1 << 20
	// An input has about inputBytesMax after decompression, and about itemsMax records and headers:
	// each takes more memory than it needs in a batch.
	inputBytesMax = 4 << 20
	itemsMax      = 20_000
	// inputMemoryMax is about the most that an input allocates: its batches, their records, and the
	// copies of the headers' keys.
	inputMemoryMax = 4 * inputBytesMax
)

// position is a place in a log.
type position struct {
	next record.Offset
	// epoch is that of the record before next, -1 if it is not known. With it, the group
	// coordinator lowers a position whose records were lost.
	epoch record.LeaderEpoch
}

func positionOf(p loopback.Position) position {
	return position{record.Offset(p.Offset), record.LeaderEpoch(p.Epoch)}
}

// in returns the position together with its partition, for a request.
func (p position) in(topic cluster.TopicRef, partition int32) loopback.PartitionOffset {
	return loopback.PartitionOffset{Topic: topic, Partition: partition, Position: loopback.Position{Offset: int64(p.next), Epoch: int32(p.epoch)}}
}

// input is the committed records from a position on.
type input struct {
	records []guest.Record
	epochs  []record.LeaderEpoch // of the records
	// end follows the records, and the markers and aborted records behind them.
	end position
	// complete says that the log had nothing more.
	complete bool
	// damage says why the first batch cannot be decoded. Its bytes are then the value of the only
	// record.
	damage string

	bytes, items int
	large        bool              // it has the turn for a large batch
	turn         *fair.Reservation // that turn
	done         func()            // of admitInput
}

// release frees the turns of an input that is no longer used.
func (in *input) release() {
	in.turn.Release()
	in.done()
}

// after returns the position behind records[:n].
func (in *input) after(n int) position {
	if n == len(in.records) {
		return in.end
	}
	return position{record.Offset(in.records[n-1].Offset) + 1, in.epochs[n-1]}
}

// readInput reads from a partition at its leader. The caller calls release. The error is
// errRoundOver if the input needs a turn, and that has not come by roundEnd.
func (c *client) readInput(ctx context.Context, leader int32, topic cluster.TopicRef, partition int32, from record.Offset, roundEnd time.Time) (*input, error) {
	decoded, done, err := c.admitInput(roundEnd)
	if err != nil {
		return nil, err
	}
	var in *input
	fetched, err := c.fetch(ctx, leader, topic, partition, from, fetchBytes, inputBytesMax)
	if err == nil {
		in, err = newInput(fetched, from, false)
	}
	decoded()
	if errors.Is(err, errLargeBatch) || errors.Is(err, kerr.MessageTooLarge) {
		in, err = c.readLarge(ctx, from, roundEnd, func() (*kmsg.FetchResponseTopicPartition, error) {
			// The first Fetch has used the quota, so a second one could be empty.
			if fetched != nil {
				return fetched, nil
			}
			return c.fetch(ctx, leader, topic, partition, from, fetchBytes, 0)
		})
	}
	if err != nil {
		done()
		return nil, err
	}
	in.done = done
	return in, nil
}

// admitInput limits the inputs, which are in no pool. A transform can always have one. Each further
// one needs free memory, or else waits for the first. The caller calls decoded when it has
// allocated the input, and done when it has dropped it.
func (c *client) admitInput(roundEnd time.Time) (decoded, done func(), _ error) {
	if !c.firstInput.TryLock() {
		if release, ok := c.s.cfg.Memory.Claim(inputMemoryMax); ok {
			return release, func() {}, nil
		}
		if c.firstInput.Lock(); time.Now().After(roundEnd) {
			c.firstInput.Unlock()
			return nil, nil, errRoundOver
		}
	}
	return func() {}, c.firstInput.Unlock, nil
}

// readLarge waits for the turn for a large batch, and decodes what fetch returns.
func (c *client) readLarge(ctx context.Context, from record.Offset, roundEnd time.Time,
	fetch func() (*kmsg.FetchResponseTopicPartition, error),
) (*input, error) {
	waiting, stop := context.WithDeadline(ctx, roundEnd)
	defer stop()
	turn := c.s.largeBatches.Reserve(waiting, c.fairClient(), 1)
	if turn == nil {
		return nil, cmp.Or(ctx.Err(), errRoundOver)
	}
	// The batch is in no pool, and its buffer grows in steps.
	release, ok := c.s.cfg.Memory.Claim(2 * largeBatchBytesMax)
	if !ok {
		turn.Release()
		return nil, errNoRoom
	}
	defer release()
	var in *input
	fetched, err := fetch()
	if err == nil {
		in, err = newInput(fetched, from, true)
	}
	if err != nil {
		turn.Release()
		return nil, err
	}
	in.turn = turn
	return in, nil
}

// newInput decodes the records from an offset on. large says that the caller has the turn for a
// large batch.
func newInput(fetched *kmsg.FetchResponseTopicPartition, from record.Offset, large bool) (*input, error) {
	in := &input{end: position{next: from}, large: large}
	if err := in.decode(fetched); err != nil || in.end.next == from {
		return nil, cmp.Or(err, errNothingFetched)
	}
	return in, nil
}

var errLargeBatch = errors.New("the batch needs the turn for large batches")

var errNoRoom = errors.New("the broker has too little free memory for a large batch: raise its setting memory if this lasts")

// largeBatchBytesMax limits a decompressed batch. A larger one counts as unreadable, because the
// broker holds it for as long as the code runs.
const largeBatchBytesMax = 64 << 20

// errNothingFetched is the error of a Fetch without batches from a log that has some.
var errNothingFetched = errors.New("a Fetch returned no records: the transform's user is over its quota, or the broker is short of memory")

// decode adds the committed records from in.end on, until the input is full. Without in.large, it
// returns errLargeBatch if the first batch exceeds inputBytesMax, or the first record itemsMax.
func (in *input) decode(fetched *kmsg.FetchResponseTopicPartition) error {
	isAborted := fetch.AbortFilter(fetched.AbortedTransactions)
	var r record.Reader
	for b, err := range record.Batches(fetched.RecordBatches) {
		if err != nil {
			return fmt.Errorf("read the batch at offset %d: %w", in.end.next, err)
		}
		if !isAborted(b) && !b.Control() {
			if whole, err := in.add(&r, b); !whole {
				return err
			}
		}
		in.end = position{b.NextOffset(), b.Epoch()}
	}
	in.complete = int64(in.end.next) >= fetched.LastStableOffset
	return nil
}

// add adds the records of a batch from in.end on. It returns false if the input ends before the
// batch does, or with it.
func (in *input) add(r *record.Reader, b record.Batch) (whole bool, _ error) {
	first := len(in.records)
	if in.bytes >= inputBytesMax {
		return false, nil
	}
	err := r.Reset(b, inputBytesMax-in.bytes)
	if errors.Is(err, record.ErrLarge) && first == 0 {
		if !in.large {
			return false, errLargeBatch
		}
		in.bytes, err = inputBytesMax, r.Reset(b, largeBatchBytesMax)
	}
	if err == nil {
		r.Keep()
		in.bytes += len(r.Body())
	}

	for last := b.BaseOffset() - 1; err == nil && r.Next(); last = r.Record().Offset {
		switch rec := r.Record(); {
		case rec.Offset <= last:
			// A producer chooses the offsets within its batch. No position could separate these
			// records.
			err = fmt.Errorf("%w: offset %d follows %d", record.ErrCorrupt, rec.Offset, last)
		case rec.Offset < in.end.next:
		case in.items >= itemsMax, len(rec.Headers) > itemsMax && len(in.records) > 0:
			if n := len(in.records); n > first {
				in.end = position{record.Offset(in.records[n-1].Offset) + 1, b.Epoch()}
			}
			return false, nil
		case len(rec.Headers) > itemsMax && !in.large:
			return false, errLargeBatch
		default:
			in.append(rec, b.Epoch())
		}
	}
	if err = cmp.Or(err, r.Err()); err == nil {
		return true, nil
	}

	// The input ends before a batch that is too large for it, or damaged. So such a batch is the
	// first of the next input.
	in.records, in.epochs = in.records[:first], in.epochs[:first]
	if first == 0 {
		in.damage = err.Error()
		in.append(&record.Record{Offset: max(in.end.next, b.BaseOffset()), Timestamp: b.MaxTimestamp(), Value: b}, b.Epoch())
		in.end = position{b.NextOffset(), b.Epoch()}
	}
	return false, nil
}

func (in *input) append(r *record.Record, epoch record.LeaderEpoch) {
	one := guest.Record{Key: r.Key, Value: r.Value, Offset: int64(r.Offset), Timestamp: r.Timestamp}
	for _, h := range r.Headers {
		one.Headers = append(one.Headers, guest.Header{Key: []byte(h.Key), Value: h.Value})
	}
	in.records, in.epochs, in.items = append(in.records, one), append(in.epochs, epoch), in.items+1+len(r.Headers)
}
