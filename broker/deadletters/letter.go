package deadletters

import (
	"bytes"
	"context"
	"errors"
	"strconv"
	"time"

	"tidewater/broker/coordinator/share"
	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// bodyBytesMax limits a decompressed batch of the source.
const bodyBytesMax = 16 << 20

// letter is a dead letter before it is written.
type letter struct {
	share.DeadLetter
	key, value []byte
	// omitted is why the letter lacks the key and value that its group wants.
	omitted string
}

func (l *letter) omit(why string) { l.key, l.value, l.omitted = nil, nil, why }

func lettersFor(waiting []share.DeadLetter) []letter {
	letters := make([]letter, len(waiting))
	for i, l := range waiting {
		letters[i].DeadLetter = l
	}
	return letters
}

// build returns the batch of some letters. Their headers and texts are Kafka's, except for the last
// one.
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
			headers = append(headers, record.Header{Key: "tidewater.dlq.omitted", Value: []byte(l.omitted)})
		}
		b.Add(now, l.key, l.value, headers...)
	}
	return b.Build(0)
}

// copyRecords adds keys and values to letters, with one read of the log. It returns the letters
// that it has reached, which are at least one.
func copyRecords(ctx context.Context, log share.Log, letters []letter) ([]letter, error) {
	const gone = "the record is no longer in the source topic"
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
	read, err := log.Read(ctx, logio.ReadRequest{Offset: letters[0].Offset, BytesMax: batchBytesMax, MinOne: true, CurrentEpoch: o.Epoch})
	if err != nil {
		return nil, err
	}
	if read.Release != nil {
		defer read.Release()
	}

	// omitUpTo completes the letters below an offset, whose records were not found.
	omitUpTo := func(end record.Offset, why string) {
		for ; n < len(letters) && letters[n].Offset < end; n++ {
			letters[n].omit(why)
		}
	}
	var r record.Reader
	copied := 0
	for b, err := range record.Batches(read.Batches...) {
		if err != nil {
			return nil, err
		}
		if omitUpTo(b.BaseOffset(), gone); n == len(letters) || letters[n].Offset >= b.NextOffset() {
			continue
		}
		err = r.Reset(b, bodyBytesMax)
		for err == nil && n < len(letters) && r.Next() {
			one := r.Record()
			if omitUpTo(min(one.Offset, b.NextOffset()), gone); n == len(letters) || letters[n].Offset != one.Offset {
				continue
			}
			if copied += len(one.Key) + len(one.Value); copied > batchBytesMax && n > 0 {
				return letters[:n], nil
			}
			letters[n].key, letters[n].value = bytes.Clone(one.Key), bytes.Clone(one.Value)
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
