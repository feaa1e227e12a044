package deadletters

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"
	"time"

	"tidewater/broker/coordinator/share"
	"tidewater/internal/limit/fair"
	"tidewater/internal/logio"
	"tidewater/internal/record"
)

const (
	// bodyBytesMax limits a decompressed source batch. One above smallBodyBytes needs a turn.
	bodyBytesMax, smallBodyBytes = 16 << 20, 2 << 20
	// largeStepBytes is the memory of a turn: the body, the letter, its batch and its request.
	largeStepBytes = 4 * bodyBytesMax
)

var errNoTurn = errors.New("other large dead letters take all memory for them; if that lasts, raise the broker's setting memory")

// letter is a dead letter before it is written.
type letter struct {
	share.DeadLetter
	key, value []byte
	headers    []record.Header
	// omitted is why the letter lacks the content that its group wants.
	omitted string
}

func (l *letter) omit(why string) { l.key, l.value, l.headers, l.omitted = nil, nil, nil, why }

const (
	// omittedHeader has letter.omitted.
	omittedHeader = "tidewater.dlq.omitted"
	// headersMax limits the headers of a copied record. headerBytes is the memory of an empty one.
	headersMax, headerBytes = 10_000, 40
)

// copyFrom adds the content of a record. Its headers belong to it: they may name its schema.
func (l *letter) copyFrom(r *record.Record) {
	if len(r.Headers) > headersMax {
		l.omit("the record has too many headers")
		return
	}
	l.key, l.value = bytes.Clone(r.Key), bytes.Clone(r.Value)
	for _, h := range r.Headers {
		// A producer must not be able to forge what the broker says about the letter.
		if !strings.HasPrefix(h.Key, "__dlq.errors.") && h.Key != omittedHeader {
			l.headers = append(l.headers, record.Header{Key: strings.Clone(h.Key), Value: bytes.Clone(h.Value)})
		}
	}
}

// contentBytes returns the memory of a record's copy.
func contentBytes(r *record.Record) int {
	n := len(r.Key) + len(r.Value)
	for _, h := range r.Headers {
		n += headerBytes + len(h.Key) + len(h.Value)
	}
	return n
}

func lettersFor(waiting []share.DeadLetter) []letter {
	letters := make([]letter, len(waiting))
	for i, l := range waiting {
		letters[i].DeadLetter = l
	}
	return letters
}

// build returns the batch of some letters. The headers that it adds are Kafka's, except for the
// last one.
func (d *delivery) build(letters []letter) (record.Batch, error) {
	var b record.Builder
	key, now := d.source.Key(), time.Now().UnixMilli()
	for _, l := range letters {
		cause := "Offset delivery count exceeded the threshold."
		if l.Rejected {
			cause = "Offset rejected by client."
		}
		headers := []record.Header{
			{Key: "__dlq.errors.topic", Value: []byte(d.sourceTopic)},
			{Key: "__dlq.errors.partition", Value: strconv.AppendInt(nil, int64(key.Partition), 10)},
			{Key: "__dlq.errors.offset", Value: strconv.AppendInt(nil, int64(l.Offset), 10)},
			{Key: "__dlq.errors.group", Value: []byte(key.Group)},
			{Key: "__dlq.errors.delivery.count", Value: strconv.AppendInt(nil, int64(l.Count), 10)},
			{Key: "__dlq.errors.message", Value: []byte(cause)},
		}
		if l.omitted != "" {
			headers = append(headers, record.Header{Key: omittedHeader, Value: []byte(l.omitted)})
		}
		b.Add(now, l.key, l.value, slices.Concat(l.headers, headers)...)
	}
	return b.Build(0)
}

// gone says why a letter lacks the content of a deleted record.
const gone = "the record is no longer in the source topic"

// copyRecords adds the content to letters, with one read of the log. It returns the letters
// that it has reached, which are at least one.
func (d *delivery) copyRecords(ctx context.Context, log share.Log, letters []letter) ([]letter, error) {
	o, err := log.Offsets()
	if err != nil {
		return nil, err
	}
	n := 0 // letters that are complete
	for ; n < len(letters) && letters[n].Offset < o.LogStart; n++ {
		letters[n].omit(gone)
	}
	if n > 0 {
		return letters[:n], nil
	}
	var refused error
	read, err := log.Read(ctx, logio.ReadRequest{Offset: letters[0].Offset, BytesMax: batchBytesMax, MinOne: true, CurrentEpoch: o.Epoch,
		Reserve: func(ctx context.Context, size int) bool {
			if size > smallBodyBytes {
				refused = d.awaitTurn(ctx)
			}
			return refused == nil
		}})
	if err = cmp.Or(refused, err); err != nil {
		return nil, err
	}
	if read.Release != nil {
		defer read.Release()
	}
	return d.copyBatches(ctx, read, letters)
}

// copyBatches is copyRecords for the batches that were read from the first letter on.
func (d *delivery) copyBatches(ctx context.Context, read logio.ReadResult, letters []letter) ([]letter, error) {
	n := 0
	// omitUpTo completes the letters below an offset, whose records were not found.
	omitUpTo := func(end record.Offset, why string) {
		for ; n < len(letters) && letters[n].Offset < end; n++ {
			letters[n].omit(why)
		}
	}
	var r record.Reader
	copied, decoded := 0, 0
	for b, err := range record.Batches(read.Batches...) {
		if err != nil {
			return nil, err
		}
		if omitUpTo(b.BaseOffset(), gone); n == len(letters) || letters[n].Offset >= b.NextOffset() {
			continue
		}
		if decoded >= bodyBytesMax { // other users may wait for the turn
			break
		}
		if err = d.decompress(ctx, &r, b); errors.Is(err, errNoTurn) {
			return nil, err // the next step tries again, so the letter keeps its content
		}
		if decoded += len(r.Body()); err != nil {
			decoded = bodyBytesMax
		}
		for err == nil && n < len(letters) && r.Next() {
			one := r.Record()
			if omitUpTo(min(one.Offset, b.NextOffset()), gone); n == len(letters) || letters[n].Offset != one.Offset {
				continue
			}
			if copied += contentBytes(one); copied > batchBytesMax && n > 0 {
				return letters[:n], nil
			}
			letters[n].copyFrom(one)
			n++
		}
		if err != nil || r.Err() != nil {
			omitUpTo(b.NextOffset(), "the record's batch is damaged, or too large to decompress")
		}
		omitUpTo(b.NextOffset(), gone)
	}
	if n == 0 {
		return nil, errors.New("the log has returned no records")
	}
	return letters[:n], nil
}

// decompress starts r on a batch. For a large one it first waits for a turn.
func (d *delivery) decompress(ctx context.Context, r *record.Reader, b record.Batch) error {
	if len(b) <= smallBodyBytes {
		if err := r.Reset(b, smallBodyBytes); !errors.Is(err, record.ErrLarge) {
			return err
		}
	}
	if d.turn == nil {
		*r = record.Reader{} // keeps no buffer while it waits
		if err := d.awaitTurn(ctx); err != nil {
			return err
		}
	}
	return r.Reset(b, bodyBytesMax)
}

// awaitTurn waits for the turn for large batches, unless the delivery has it. The delivery keeps
// the turn while it produces, which cannot deadlock: no request waits for such a turn.
func (d *delivery) awaitTurn(ctx context.Context) error {
	if d.turn == nil {
		if d.turn = d.w.large.Reserve(ctx, fair.Client{User: string(d.user.Principal)}, 1); d.turn == nil {
			return errNoTurn
		}
	}
	return nil
}
