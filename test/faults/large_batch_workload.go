package main

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/internal/loop"
)

const (
	largePartitions = 3
	// A large value has largeBytesMin bytes or more, which is what a shared file needs. One value in
	// smallEvery is small, so that segments have both references and batches.
	largeBytesMin, largeBytesMax = 48 << 10, 128 << 10
	smallEvery                   = 8
	// A journal begins a shared file only after one that was half large batches. So one producer sends
	// burstRate records per second, about 20 MB, for burstLength of every burstEvery.
	burstRate, quietRate    = 256, 8
	burstLength, burstEvery = 5 * time.Second, 40 * time.Second
	// trimEvery is the pause between two rounds of the reader. It stays trimRounds rounds behind.
	trimEvery, trimRounds = 5 * time.Second, 6
)

// largeBatchWorkload is the workload whose batches stay in shared files. Its reader follows the
// producer at a distance, so that it reads what has left the journal. Then it deletes what it has
// read. So every record is checked, and the disks need not hold them all.
type largeBatchWorkload struct {
	*clients
	ledger *ledger
	rate   int // records per second in a burst
	props  map[string]string
	logs   [][]key // what the reader has read, by partition and offset
}

// newLargeBatchWorkload returns two such workloads. The tiered topic leaves the disk earlier, which
// makes holes in the files that the other one still needs. On disks at their limit, only a lack of
// space removes it, so that an outage finds segments to free.
func newLargeBatchWorkload(all *clients, atLimit bool) []workload {
	tiered := map[string]string{"remote.storage.enable": "true"}
	if !atLimit {
		tiered["local.retention.bytes"] = fmt.Sprint(2 << 20)
	}
	of := func(topic string, rate int, props map[string]string) workload {
		props["retention.ms"], props["segment.bytes"] = "-1", fmt.Sprint(2<<20)
		return &largeBatchWorkload{all, newLedger(all.tally, topic, largePartitions), rate, props, make([][]key, largePartitions)}
	}
	return []workload{
		of("large", burstRate, map[string]string{}),
		of("large-tiered", quietRate, tiered),
	}
}

func (w *largeBatchWorkload) create(ctx context.Context, replicas int16) error {
	return w.topic(ctx, w.ledger.topic, largePartitions, replicas, w.props)
}

func (w *largeBatchWorkload) start(s *stages) {
	s.send.Go(func() error { return w.produce(s) })
	s.read.Go(func() error { return w.trail(s.sending) })
}

func (w *largeBatchWorkload) produce(s *stages) error {
	random, n := rand.New(rand.NewPCG(w.seed, uint64(300+w.rate))), 0
	begin := time.Now()
	return w.sender(s, w.ledger, 1, w.rate, func() (*kgo.Record, key) {
		if time.Since(begin)%burstEvery > burstLength {
			time.Sleep(time.Second / quietRate)
		}
		n++
		k := w.ledger.next(1, n%largePartitions)
		r := &kgo.Record{Partition: int32(n % largePartitions), Value: value(k, random)}
		if n%smallEvery != 0 {
			size := largeBytesMin + random.IntN(largeBytesMax-largeBytesMin)
			padding := make([]byte, 0, size+8)
			for len(padding) < size {
				padding = binary.LittleEndian.AppendUint64(padding, random.Uint64())
			}
			r.Value = stamp(k, padding[:size])
		}
		return r, k
	}, func(key, time.Duration) {})
}

// trail reads and deletes the records that were acked trimRounds rounds ago, until ctx ends.
func (w *largeBatchWorkload) trail(ctx context.Context) error {
	k, err := w.client()
	if err != nil {
		return err
	}
	defer k.Close()
	var ends [][]int64 // of each round that was not read yet
	for {
		if loop.Sleep(ctx, trimEvery) != nil {
			return nil
		}
		if ends = append(ends, w.ledger.seen()); len(ends) <= trimRounds {
			continue
		}
		err := w.trim(ctx, kadm.NewClient(k), ends[0])
		ends = ends[1:]
		if errors.Is(err, kerr.OffsetOutOfRange) {
			w.ledger.add(lost, "%v", err)
		} else if err != nil && ctx.Err() == nil {
			w.told(err)
		}
	}
}

// trim reads each partition at least up to its end in ends, and deletes the records that it has
// read.
func (w *largeBatchWorkload) trim(ctx context.Context, admin *kadm.Client, ends []int64) error {
	// Give up during a fault. The next round reads more.
	ctx, stop := context.WithTimeout(ctx, trimEvery)
	defer stop()
	var read kadm.Offsets
	for p, end := range ends {
		var err error
		if w.logs[p], err = w.readOn(ctx, w.ledger.topic, int32(p), w.logs[p], end); err != nil {
			return fmt.Errorf("read partition %d at offset %d: %w", p, len(w.logs[p]), err)
		}
		read.AddOffset(w.ledger.topic, int32(p), int64(len(w.logs[p])), -1)
	}
	_, err := admin.DeleteRecords(ctx, read)
	return err
}

// finish reads the rest, and audits all that was read.
func (w *largeBatchWorkload) finish(ctx context.Context) string {
	logs, err := w.auditRest(ctx, w.ledger, w.logs)
	if err != nil {
		w.ledger.add(stuck, "the log cannot be read to its end: %v", err)
	}
	records := 0
	for _, log := range logs {
		records += len(log)
	}
	return fmt.Sprintf("%d records of topic %s were read back.", records, w.ledger.topic)
}
