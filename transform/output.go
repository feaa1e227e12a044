package transform

import (
	"errors"
	"fmt"
	"slices"
	"sync"

	"tidewater/broker/cluster"
	"tidewater/internal/record"
	"tidewater/transform/guest"
)

const (
	// batchBytes is the size of an output batch, unless its topic allows less. batchBytesMax limits
	// that of one large record: a request to another broker is limited, too.
	batchBytes, batchBytesMax = 1 << 20, 16 << 20
	// recordOverhead and headerOverhead are at least what a batch needs for lengths and numbers.
	recordOverhead, headerOverhead = 36, 10
)

// refusal is the error of output that its topic will never accept.
type refusal struct {
	topic     string
	reason    string // may quote a record
	timestamp bool   // the cause is the timestamp of a record
}

func (r *refusal) Error() string { return "topic " + r.topic + " refuses a record" }

// recordBytes returns an upper bound of a record's size in a batch.
func recordBytes(r *guest.Record) int {
	n := recordOverhead + len(r.Key) + len(r.Value)
	for _, h := range r.Headers {
		n += headerOverhead + len(h.Key) + len(h.Value)
	}
	return n
}

// outBatch is a batch and the partition that it is for.
type outBatch struct {
	topic     *cluster.Topic
	partition int32
	batch     record.Batch
}

var builders = sync.Pool{New: func() any { return new(record.Builder) }}

// batches returns the batches of a transaction, in the order in which they are to be sent.
func (s *session) batches(outputs []guest.Output) (all []outBatch, _ error) {
	b := builders.Get().(*record.Builder)
	controller := s.client.s.cfg.Controller
	// Each transaction has a new producer epoch, so the sequences begin at 0. The outputs and the
	// dead-letter topic are distinct.
	for i, ref := range s.t.Written() {
		topic := controller.View().Topic(ref.ID)
		if topic == nil {
			return nil, fmt.Errorf("%w: %s", cluster.ErrUnknownTopic, ref.Name)
		}
		b.Transactional, b.Producer = true, &record.Producer{ID: s.producer, Epoch: s.epoch}
		built, err := build(b, outputs, i, topic.Name, min(controller.Settings(topic).MaxMessageBytes, batchBytesMax))
		if err != nil {
			return nil, err // the builder may have records, so it does not go back
		}
		for _, batch := range built {
			all = append(all, outBatch{topic, s.partition % int32(len(topic.Partitions)), batch})
		}
	}
	// A builder keeps the buffers of its largest record.
	if !slices.ContainsFunc(outputs, func(o guest.Output) bool { return recordBytes(&o.Record) > batchBytes }) {
		builders.Put(b)
	}
	return all, nil
}

// build returns the batches of the outputs for one topic. None exceeds bytesMax.
func build(b *record.Builder, outputs []guest.Output, topic int, name string, bytesMax int) (built []record.Batch, _ error) {
	flush := func() error {
		n := b.Len()
		if n == 0 {
			return nil
		}
		batch, err := b.Build(0)
		// Its producer may have got the input past the same limit by compression. Every client
		// reads gzip.
		if err == nil && len(batch) > bytesMax {
			batch, err = batch.Recompress(record.Gzip, bytesMax)
		}
		if errors.Is(err, record.ErrCorrupt) || errors.Is(err, record.ErrLarge) || err == nil && len(batch) > bytesMax {
			err = &refusal{topic: name, reason: fmt.Sprintf("the record is larger than the %d bytes of max.message.bytes, even when compressed", bytesMax)}
		}
		built, b.Producer.Sequence = append(built, batch), b.Producer.Sequence+int32(n)
		return err
	}
	var headers []record.Header
	for i := range outputs {
		o := &outputs[i]
		if o.Topic != topic {
			continue
		}
		if record.HeaderBytes+b.Bytes()+recordBytes(&o.Record) > min(bytesMax, batchBytes) {
			if err := flush(); err != nil {
				return nil, err
			}
		}
		headers = headers[:0]
		for _, h := range o.Headers {
			headers = append(headers, record.Header{Key: string(h.Key), Value: h.Value})
		}
		b.Add(o.Timestamp, o.Key, o.Value, headers...)
	}
	err := flush()
	return built, err
}
