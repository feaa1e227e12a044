package consumer

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/loopback"
	"tidewater/internal/fetch"
	"tidewater/internal/record"
	"tidewater/proxy/format"
	"tidewater/proxy/internal/fault"
	"tidewater/proxy/internal/limits"
	"tidewater/schema/serde"
)

// memoryClass is how much memory one attempt of a poll may use.
type memoryClass int

// An attempt that waits has smallMemory. largeMemory is for one record or batch that needs it.
const (
	smallMemory memoryClass = iota
	normalMemory
	largeMemory
)

// bytes limits the JSON of a response, and a batch as it is stored and when it is decompressed.
func (r memoryClass) bytes() int {
	return [...]int{limits.FreeBytes / 2, 2 << 20, 16 << 20}[min(max(r, smallMemory), largeMemory)]
}

// fetchBytes is what an attempt requests from all leaders together.
func (r memoryClass) fetchBytes() int { return min(r.bytes(), normalMemory.bytes()) / 2 }

// memory is what an attempt reserves.
func (r memoryClass) memory() int64 { return 2 * int64(r.bytes()) }

// groupTimeout limits the requests before a fetch. A poll must not outlast its timeout by much
// while a coordinator or a leader is away.
const groupTimeout = time.Second

// poll is one attempt of a poll.
func (in *instance) poll(ctx context.Context, c *Call) (Answer, error) {
	if c.Want.Formats != nil && !slices.Contains(c.Want.Formats, in.format) {
		return Answer{}, fault.New(fault.WrongFormat, "the consumer instance has another format: accept %s", in.format.MediaType())
	}
	in.confirm(c.Cursor)
	for _, p := range in.partitions {
		p.Position = p.confirmed
	}
	if in.subscribed() && (in.member.Epoch == 0 || len(in.partitions) == 0 || time.Since(in.beatAt) >= min(pollBeatEvery, in.beatEvery)) {
		ctx, stop := context.WithTimeout(ctx, groupTimeout)
		defer stop()
		if err := in.heartbeat(ctx); err != nil && (!fault.Temporary(err) || errors.Is(err, errNoMemory) || errors.Is(err, kerr.GroupMaxSizeReached)) {
			return Answer{}, err
		}
	}
	a, err := in.read(ctx, c.Want)
	if a.Records > 0 {
		in.cursor = rand.Text()
	}
	a.Cursor, a.Timeout = in.cursor, in.timeout
	return a, err
}

// prepare updates leaders and positions. It returns only the errors that the client has to act on.
func (in *instance) prepare(ctx context.Context) (err error) {
	ctx, stop := context.WithTimeout(ctx, groupTimeout)
	defer stop()
	if in.stale {
		err = in.kafka.RefreshAll(ctx, positionsOf(in.partitions))
		in.stale = err != nil
	}
	for _, err := range []error{err, in.locate(ctx)} {
		// A group takes the partitions of a deleted topic away by itself.
		if err != nil && !fault.Temporary(err) && !(in.subscribed() && fault.Of(err).Code == fault.NoTopic) {
			return err
		}
	}
	return nil
}

// read fetches once, and moves the positions behind the records that it returns.
func (in *instance) read(ctx context.Context, want PollOptions) (Answer, error) {
	if err := in.prepare(ctx); err != nil {
		return Answer{}, err
	}
	var order []*partition
	for i := range in.partitions {
		if p := in.partitions[(in.first+i)%len(in.partitions)]; p.Offset >= 0 && !p.lost {
			order = append(order, p)
		}
	}
	fetched := in.kafka.Fetch(ctx, positionsOf(order), loopback.FetchOptions{
		Committed: in.committed, Bytes: min(want.Room.fetchBytes(), want.Bytes), BatchBytes: want.Room.bytes(), Wait: want.Wait,
	})
	pg := &page{in: in, want: want, Answer: Answer{Format: in.format}}
	var err error
	for i := 0; i < len(order) && err == nil; i++ {
		err = pg.addPartition(ctx, order[i], fetched[&order[i].PartitionPosition])
	}
	switch {
	case pg.Records > 0:
		// Whatever has ended the page comes first in a later poll.
		pg.Body = append(pg.Body, ']')
	case errors.Is(err, format.ErrTooLarge):
		pg.Larger = true
	case err != nil && !fault.Temporary(err):
		in.first++ // the next poll returns the records of other partitions
		return Answer{}, err
	}
	return pg.Answer, nil
}

// page is the answer of a poll while it is built.
type page struct {
	Answer
	in     *instance
	want   PollOptions
	bytes  int // of keys and values
	reader record.Reader
}

var (
	errFull       = errors.New("the page is full")
	errLargeBatch = fmt.Errorf("its batch is %w", format.ErrTooLarge)
)

// addPartition adds what a leader has answered for one partition. An error ends the page.
func (pg *page) addPartition(ctx context.Context, p *partition, got loopback.FetchResult) error {
	switch {
	case errors.Is(got.Err, kerr.OffsetOutOfRange):
		p.lost, pg.Moved = true, true
		return pg.in.prepare(ctx)
	case errors.Is(got.Err, kerr.UnknownLeaderEpoch):
		// The log has never reached the epoch of the committed offset, so it is another one.
		p.seek(loopback.Position{Offset: p.Offset, Epoch: -1})
		pg.in.stale = true
		return nil
	case errors.Is(got.Err, kerr.MessageTooLarge):
		return pg.explain(p, errLargeBatch)
	case got.Err != nil && fault.Of(got.Err).RetryAfter > 0:
		pg.Throttled = true
		return nil
	case got.Err != nil && fault.Temporary(got.Err):
		pg.in.stale = true
		return nil
	case got.Err != nil || got.FetchResponseTopicPartition == nil:
		return got.Err
	case got.DivergingEpoch.Epoch >= 0:
		// The log has lost records that the consumer has read, as after a restore. Others have their
		// offsets now.
		p.seek(loopback.Position{Offset: min(p.Offset, got.DivergingEpoch.EndOffset), Epoch: -1})
		pg.Moved = true
		return nil
	}
	before, from := pg.Records, p.Position
	err := pg.addBatches(ctx, p, got.FetchResponseTopicPartition)
	if pg.Records == before && p.Position != from {
		p.confirmed, pg.Moved = p.Position, true // it has only skipped what no client sees
	}
	return err
}

func (pg *page) addBatches(ctx context.Context, p *partition, got *kmsg.FetchResponseTopicPartition) error {
	isAborted := fetch.AbortFilter(got.AbortedTransactions)
	for b, err := range record.Batches(got.RecordBatches) {
		if err != nil {
			return unreadable(p, err)
		}
		if !isAborted(b) && !b.Control() {
			if err := pg.addBatch(ctx, p, b); err != nil {
				return pg.explain(p, err)
			}
		}
		p.Position = loopback.Position{Offset: max(p.Offset, int64(b.NextOffset())), Epoch: int32(b.Epoch())}
	}
	return nil
}

// explain adds the place to an error that the client has to act on.
func (pg *page) explain(p *partition, err error) error {
	var e *fault.Error
	switch {
	case errors.Is(err, format.ErrTooLarge) && pg.want.Room >= largeMemory, errors.Is(err, record.ErrCorrupt), errors.Is(err, record.ErrCodec):
		return unreadable(p, err)
	case errors.As(err, &e) && (e.Code == fault.BadData || e.Code == fault.BadSchema):
		return unreadable(p, err)
	}
	return err
}

func unreadable(p *partition, err error) error {
	return fault.New(fault.BadData, "%s: the record at offset %d cannot be returned in this format: %.500v; continue at the next offset, or use another format",
		&p.PartitionPosition, p.Offset, err)
}

func (pg *page) addBatch(ctx context.Context, p *partition, b record.Batch) error {
	limit := pg.want.Room.bytes()
	if b.Codec() == record.None {
		limit = 0 // it is in memory already
	}
	if err := pg.reader.Reset(b, limit); errors.Is(err, record.ErrLarge) {
		return errLargeBatch
	} else if err != nil {
		return err
	}
	for pg.reader.Next() {
		r := pg.reader.Record()
		// The reader keeps 40 bytes for each header, also of a skipped record, while the page waits for
		// a schema or a turn. The JSON of so many headers would not fit either.
		if len(r.Headers)*len(`{"key":"","value":""}`) > pg.want.Room.bytes() {
			return errLargeBatch
		}
		if int64(r.Offset) < p.Offset {
			continue
		}
		size := len(r.Key) + len(r.Value)
		if pg.Records > 0 && (pg.Records >= pg.want.Count || pg.bytes+size > pg.want.Bytes || len(pg.Body) > normalMemory.bytes()) {
			return errFull
		}
		p.Offset = int64(r.Offset) // for the error
		body, err := pg.appendRecord(ctx, p, r)
		if err != nil {
			return err
		}
		pg.Body, pg.Records, pg.bytes = body, pg.Records+1, pg.bytes+size
		p.Position = loopback.Position{Offset: int64(r.Offset) + 1, Epoch: int32(b.Epoch())}
	}
	return pg.reader.Err()
}

// appendRecord returns the body with one more record. The field headers is left out if there are
// none, because some clients refuse fields that they do not know.
func (pg *page) appendRecord(ctx context.Context, p *partition, r *record.Record) (b []byte, err error) {
	key, value, room := serde.Key(r), serde.Value(r), pg.want.Room.bytes()
	if b = append(pg.Body, ','); pg.Records == 0 {
		b[0] = '['
	}
	schemas, who := pg.in.s.cfg.Schemas, &pg.in.kafka.Who
	b = serde.AppendQuoted(append(b, `{"topic":`...), p.Topic.Name)
	if b, err = schemas.AppendJSON(ctx, who, append(b, `,"key":`...), pg.Format, key, room-len(b)); err != nil {
		return nil, err
	}
	if b, err = schemas.AppendJSON(ctx, who, append(b, `,"value":`...), pg.Format, value, room-len(b)); err != nil {
		return nil, err
	}
	b = strconv.AppendInt(append(b, `,"partition":`...), int64(p.Partition), 10)
	b = strconv.AppendInt(append(b, `,"offset":`...), int64(r.Offset), 10)
	separator := `,"headers":[`
	for _, h := range r.Headers {
		if len(b)+len(`\u0000`)*len(h.Key)+len(h.Value) > room {
			return nil, format.ErrTooLarge
		}
		b = serde.AppendQuoted(append(append(b, separator...), `{"key":`...), h.Key)
		b, separator = append(format.AppendBase64(append(b, `,"value":`...), h.Value), '}'), ","
	}
	if len(r.Headers) > 0 {
		b = append(b, ']')
	}
	if len(b) > room {
		return nil, format.ErrTooLarge
	}
	return append(b, '}'), nil
}
