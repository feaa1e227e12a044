package main

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/bench/history"
	"tidewater/internal/devenv/run"
	"tidewater/internal/record"
)

const (
	// defaultFetchBytes is Kafka's default for max.partition.fetch.bytes.
	defaultFetchBytes = 1 << 20
	// coldFetchVersion is the newest version of Fetch without tagged fields.
	coldFetchVersion = 11
	coldFetchMax     = time.Minute
)

// coldReader reads one partition that package history wrote, with one Fetch at a time, and checks
// every record. It has a bare connection, because a thousand full clients would use more CPU than
// the broker.
type coldReader struct {
	conn      net.Conn
	topic     string
	partition int32
	at        record.Offset
	buffer    []byte
}

func (w *testbed) openColdReader(topic string, partition int32, at record.Offset) (*coldReader, error) {
	conn, err := net.Dial("tcp", w.ports.kafka)
	if err != nil {
		return nil, err
	}
	return &coldReader{conn: conn, topic: topic, partition: partition, at: at}, nil
}

func (r *coldReader) close() { _ = r.conn.Close() }

// fetch reads the next batches, and returns their size. It asks again while the broker still reads
// them from the bucket.
func (r *coldReader) fetch(bytesMax int32) (int, error) {
	for end := time.Now().Add(coldFetchMax); time.Now().Before(end); {
		if n, err := r.fetchOnce(bytesMax); n > 0 || err != nil {
			return n, err
		}
	}
	return 0, fmt.Errorf("fetch %s-%d at offset %d: no records", r.topic, r.partition, r.at)
}

func (r *coldReader) fetchOnce(bytesMax int32) (int, error) {
	p := kmsg.NewFetchRequestTopicPartition()
	p.Partition, p.FetchOffset, p.PartitionMaxBytes = r.partition, int64(r.at), bytesMax
	req := kmsg.NewPtrFetchRequest()
	req.Version, req.MaxWaitMillis, req.MinBytes, req.MaxBytes = coldFetchVersion, 500, 1, 50<<20
	req.Topics = []kmsg.FetchRequestTopic{{Topic: r.topic, Partitions: []kmsg.FetchRequestTopicPartition{p}}}
	resp := kmsg.FetchResponse{Version: coldFetchVersion}
	err := r.exchange(req, &resp)
	if err == nil && (len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != 1) {
		err = fmt.Errorf("the answer lacks the partition; its error code is %d", resp.ErrorCode)
	}
	if err == nil {
		err = kerr.ErrorForCode(resp.Topics[0].Partitions[0].ErrorCode)
	}
	if err != nil {
		return 0, fmt.Errorf("fetch %s-%d at offset %d: %w", r.topic, r.partition, r.at, err)
	}
	batches := resp.Topics[0].Partitions[0].RecordBatches
	if len(batches) == 0 {
		return 0, nil
	}
	r.at, err = history.Check(batches, r.partition, r.at)
	return len(batches), err
}

func (r *coldReader) exchange(req kmsg.Request, resp kmsg.Response) error {
	if err := r.conn.SetDeadline(time.Now().Add(coldFetchMax)); err != nil {
		return err
	}
	if _, err := r.conn.Write(kmsg.NewRequestFormatter(kmsg.FormatterClientID("bench-reader")).AppendRequest(nil, req, 0)); err != nil {
		return err
	}
	var head [8]byte // size and correlation id
	if _, err := io.ReadFull(r.conn, head[:]); err != nil {
		return err
	}
	n := int(binary.BigEndian.Uint32(head[:])) - 4
	r.buffer = slices.Grow(r.buffer[:0], n)[:n]
	if _, err := io.ReadFull(r.conn, r.buffer); err != nil {
		return err
	}
	return resp.ReadFrom(r.buffer)
}

// fetchAt reads and checks one batch. It retries errors that Kafka clients retry, because a broker
// that has just started may not lead the partition yet.
func (w *testbed) fetchAt(ctx context.Context, topic string, partition int32, at record.Offset) error {
	r, err := w.openColdReader(topic, partition, at)
	if err != nil {
		return err
	}
	defer r.close()
	return run.Wait(ctx, readyTimeout, fmt.Sprintf("a fetch of %s-%d", topic, partition), func() (bool, error) {
		_, err := r.fetch(1)
		if kerr.IsRetriable(err) {
			return false, nil
		}
		return true, err
	})
}

// awaitLeaders waits until the broker serves each partition of a topic. It reads no record, so the
// broker's cache stays empty.
func (w *testbed) awaitLeaders(ctx context.Context, t *history.Topic) error {
	k, err := w.client()
	if err != nil {
		return err
	}
	defer k.Close()
	var have int64
	var last error
	err = run.Wait(ctx, readyTimeout, "the leaders of "+t.Name, func() (bool, error) {
		have, last = records(ctx, k, t.Name)
		return last == nil, nil
	})
	if want := int64(t.Partitions) * int64(t.End()); err == nil && have != want {
		return fmt.Errorf("topic %s has %d records, want %d", t.Name, have, want)
	}
	return errors.Join(err, last)
}
