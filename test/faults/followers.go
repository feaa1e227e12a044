package main

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// backlog measures how far a reader is behind. One goroutine calls age.
type backlog struct {
	name string
	ends func() []int64            // by partition: where the reader must get to
	next func(partition int) int64 // where it is
	// unread are earlier results of ends that the reader has not reached, oldest first.
	unread []endsAt
}

type endsAt struct {
	at   time.Time
	ends []int64
}

// age returns for how long the reader has lacked its oldest missing record.
func (b *backlog) age(now time.Time) time.Duration {
	for b.unread = append(b.unread, endsAt{now, b.ends()}); len(b.unread) > 0; b.unread = b.unread[1:] {
		for p, end := range b.unread[0].ends {
			if b.next(p) < end {
				return now.Sub(b.unread[0].at)
			}
		}
	}
	return 0
}

// followLedger starts a reader that compares each record with the ledger.
func (c *clients) followLedger(s *stages, name string, l *ledger, identify func(*kgo.Record) key) *backlog {
	sessions, next := make([]*session, len(l.partitions)), make([]atomic.Int64, len(l.partitions))
	for p := range sessions {
		sessions[p] = l.session(name, p, 0)
	}
	s.read.Go(func() error {
		return c.follow(s.reading, name, l.topic, len(sessions), func(r *kgo.Record) {
			sessions[r.Partition].poll(r.Offset, identify(r))
			next[r.Partition].Store(r.Offset + 1)
		}, kgo.FetchMinBytes(1<<20))
	})
	return &backlog{name: name, ends: l.seen, next: func(p int) int64 { return next[p].Load() }}
}

func keyInValue(r *kgo.Record) key { return keyOf(r.Value) }

// reread compares one partition with the ledger, from its start up to the records seen so far.
func (c *clients) reread(ctx context.Context, l *ledger, partition int) error {
	log, err := c.readOn(ctx, l.topic, int32(partition), nil, l.seen()[partition])
	reader := l.session("historian", partition, 0)
	for offset, k := range log {
		reader.poll(int64(offset), k)
	}
	return err
}

// agreement checks that the lists and their copies have the same committed records in the same
// order, while they are written. Their offsets differ.
type agreement struct {
	*tally
	mu   sync.Mutex
	logs [listsPartitions][]key // what the fastest reader got
}

// see checks a reader's record number n of a partition, counted from 0.
func (a *agreement) see(reader string, partition int32, n int64, k key) {
	a.mu.Lock()
	defer a.mu.Unlock()
	log := a.logs[partition]
	switch {
	case n == int64(len(log)):
		a.logs[partition] = append(log, k)
	case log[n] != k:
		a.report(inconsistent, "%s: committed record %d of partition %d is %s, but another copy has %s there and this record at %d",
			reader, n, partition, k, log[n], slices.Index(log, k))
	}
}

func (a *agreement) lengths() (ends []int64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, log := range a.logs {
		ends = append(ends, int64(len(log)))
	}
	return ends
}

// follow starts a reader of the lists, or of a copy of them.
func (a *agreement) follow(s *stages, c *clients, name, topic string) *backlog {
	var read [listsPartitions]atomic.Int64
	s.read.Go(func() error {
		return c.follow(s.reading, name, topic, listsPartitions, func(r *kgo.Record) {
			a.see(name, r.Partition, read[r.Partition].Add(1)-1, keyOf(r.Value))
		}, kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	})
	return &backlog{name: name, ends: a.lengths, next: func(p int) int64 { return read[p].Load() }}
}

// mustAdvance returns a backlog whose age is the time since a counter last rose.
func mustAdvance(name string, count func() int64) *backlog {
	return &backlog{name: name, ends: func() []int64 { return []int64{count() + 1} }, next: func(int) int64 { return count() }}
}
