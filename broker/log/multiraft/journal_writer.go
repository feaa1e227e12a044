package multiraft

import (
	"errors"
	"fmt"
	"time"

	"tidewater/broker/log/journal"
	"tidewater/internal/record"
)

// journalWriter writes to the journal. It collects the batches of all shards, appends them in
// order, flushes once, and returns the batches that are durable. It has one caller.
//
// If the journal is full, refused entries and what depends on them wait here. Everything else
// passes them (priority.go).
type journalWriter struct {
	cfg      *Config
	state    *journalState
	stats    *counters
	waiting  []*shardWrites // not completely appended yet, in order
	dead     error
	reported bool // Config.OnDead was called
}

// add queues a batch. Its entries may replace some that still wait. The mark of a snapshot also
// replaces entries in its own batch: if the journal refuses these and accepts the mark, they must
// not follow it.
func (c *journalWriter) add(b *shardWrites) {
	if c.stalled() || len(b.resets) > 0 {
		c.replace(b)
	}
	c.waiting = append(c.waiting, b)
}

// stalled reports whether batches wait for space.
func (c *journalWriter) stalled() bool { return len(c.waiting) > 0 }

// tellFull sets whether the shards refuse entries.
func (c *journalWriter) tellFull(refused bool) error {
	if !refused {
		var err error
		if refused, err = c.cfg.Journal.Full(); err != nil {
			return fmt.Errorf("ask journal for room: %w", err)
		}
	}
	c.state.full.Store(refused)
	return nil
}

// prepare lets the journal do one step of its own work. It returns false if there is no more, or no
// space for it. A journal that failed returns its error again at the next call of write, which
// stops the replicas. OnDead cannot wait for that: without clients there may be no next call.
func (c *journalWriter) prepare() bool {
	if c.dead != nil {
		return false
	}
	more, err := c.cfg.Journal.Prepare()
	c.stats.capacity.Store(c.cfg.Journal.Capacity())
	c.reportDead(err)
	return more && err == nil
}

// reportDead calls Config.OnDead if err means that the journal's disk failed, but only once.
func (c *journalWriter) reportDead(err error) {
	if c.reported || c.cfg.OnDead == nil || !errors.Is(err, journal.ErrDead) {
		return
	}
	c.reported = true
	c.cfg.OnDead(err)
}

// pinning answers a request of Host.Pinning, once per request.
func (c *journalWriter) pinning(bytesMax int64) {
	if c.dead != nil || !c.state.askPinning.Swap(false) {
		return
	}
	var ids []record.PartitionID
	live := c.cfg.Journal.LiveBytes()
	c.state.live.Store(live)
	c.stats.capacity.Store(c.cfg.Journal.Capacity()) // a busy journal never prepares
	if c.state.full.Load() || live > bytesMax {
		ids = c.cfg.Journal.Pinning(pinningMax)
	}
	c.state.pinning.Store(&ids)
}

// pinningMax limits how many groups Pinning names.
const pinningMax = 1024

// write appends what it can and flushes. It returns the batches that are durable, in order. After
// them come early batches: responses that can be sent although the rest of their batch still waits
// for space. An error is final. It applies to all batches, also to those that come later.
func (c *journalWriter) write() ([]*shardWrites, error) {
	if c.dead == nil {
		done, err := c.try()
		if err == nil {
			return done, nil
		}
		c.dead = err
		c.reportDead(err)
		// Batches that were appended but not flushed failed, too.
		c.waiting = append(done, c.waiting...)
	}
	all := c.waiting
	c.waiting = nil
	return all, c.dead
}

// try does the work of write. If it fails, done has the batches that were appended but not flushed.
func (c *journalWriter) try() (done []*shardWrites, err error) {
	appended := 0
	full := false
	for len(c.waiting) > 0 && !full {
		// Append in order until the journal refuses a write. The next attempt continues with this
		// write (shardWrites.next).
		b := c.waiting[0]
		n, err := c.append(b)
		appended += n
		if errors.Is(err, ErrFull) {
			full = true
			break
		}
		if err != nil {
			return done, err
		}
		c.waiting = c.waiting[1:]
		done = append(done, b)
	}
	// Writes that may pass the refused one. They share the flush below.
	if full {
		n, err := c.writePriority()
		if err != nil {
			return done, err
		}
		appended += n
	}
	n, err := c.relocate(done)
	if err != nil {
		return done, err
	}
	appended += n
	// Tell the shards before the flush, which takes time: they should not accept more meanwhile.
	if err := c.tellFull(full); err != nil {
		return done, err
	}
	// One flush for everything that was appended.
	if appended > 0 {
		if err := c.flush(); err != nil {
			return done, err
		}
	}
	// What passed is durable now, so its responses need not wait for the rest of their batch.
	if full {
		done = append(done, c.answerable()...)
	}
	return done, nil
}

func (c *journalWriter) flush() error {
	c.stats.flushes.Add(1)
	began := c.state.now()
	err := c.cfg.Journal.Flush()
	if c.cfg.OnFlush != nil {
		c.cfg.OnFlush(time.Duration(c.state.now() - began))
	}
	if err != nil {
		return fmt.Errorf("flush journal: %w", err)
	}
	return nil
}

// append appends the remaining writes of a batch.
func (c *journalWriter) append(b *shardWrites) (int, error) {
	n := 0
	for ; b.next < len(b.Writes); b.next++ {
		w := &b.Writes[b.next]
		if empty(w) {
			continue
		}
		if err := c.cfg.Journal.Append(*w); err != nil {
			return n, fmt.Errorf("append to journal: %w", err)
		}
		c.count(w)
		n++
	}
	return n, nil
}

func (c *journalWriter) count(w *journal.Write) {
	c.stats.writes.Add(1)
	c.stats.bytes.Add(dataBytes(w.Entries))
}

// empty reports whether nothing of a write is left: it was appended earlier, or dropped.
func empty(w *journal.Write) bool {
	return !w.Remove && w.Mark == nil && w.HardState == nil && w.ConfState == nil && len(w.Entries) == 0
}
