package partition

import (
	"context"
	"fmt"

	"tidewater/internal/limit/fair"
	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// propose appends a command to the log. done is called once: when the command is committed, or with
// the reason why it will not be by this leader.
func (p *Partition) propose(c command, done func(error)) {
	err := p.cfg.Host.Do(p.cfg.ID, func(g Group) {
		if err := p.checkLeader(g); err != nil {
			done(err)
			return
		}
		index, err := g.Propose(c.encode())
		if err != nil {
			done(p.asLog(err))
			return
		}
		p.wait(index, g.Leadership().Term, done)
	})
	if err != nil {
		done(p.asLog(err))
	}
}

// commit proposes a command and waits until it is committed or ctx ends.
func (p *Partition) commit(ctx context.Context, c command) error {
	return p.await(ctx, func(done func(error)) { p.propose(c, done) })
}

// Confirm returns nil if a majority has confirmed, after the call, that this replica leads. Call it
// directly before an action that a former leader must not take.
func (p *Partition) Confirm(ctx context.Context) error {
	return p.await(ctx, func(done func(error)) {
		err := p.cfg.Host.Do(p.cfg.ID, func(g Group) {
			if err := p.checkLeader(g); err != nil {
				done(err)
				return
			}
			g.ReadIndex(func(_ record.Index, err error) { done(p.asLog(err)) })
		})
		if err != nil {
			done(p.asLog(err))
		}
	})
}

// await calls begin and waits until done is called or ctx ends.
func (p *Partition) await(ctx context.Context, begin func(done func(error))) error {
	if fair.HasClient(ctx) {
		// A request that has timed out would start a task for each of its items, and wait for none.
		if ctx.Err() != nil {
			return fmt.Errorf("wait for the group of %s: %w", p.Name(), context.Cause(ctx))
		}
		p.takeSteps(fair.ClientOf(ctx), 0)
	}
	outcome := make(chan error, 2) // room for both answers, so that neither blocks
	done := make(chan struct{})
	begin(func(err error) {
		outcome <- err
		close(done)
	})
	if p.cfg.Wait != nil {
		if err := p.cfg.Wait(ctx, done); err != nil {
			return fmt.Errorf("wait for the group of %s: %w", p.Name(), err)
		}
		return <-outcome
	}
	stop := context.AfterFunc(ctx, func() {
		outcome <- fmt.Errorf("wait for the group of %s: %w", p.Name(), context.Cause(ctx))
	})
	defer stop()
	return <-outcome
}

// Trim moves the log start to before (-1: to the high watermark), and returns the log start when
// that is committed. The log start never moves back.
func (p *Partition) Trim(ctx context.Context, before record.Offset) (record.Offset, error) {
	o, err := logio.AwaitOffsets(ctx, p)
	if err == nil && before > o.HighWatermark {
		if err = p.confirmAbove(ctx, before); err == nil {
			o, err = logio.AwaitOffsets(ctx, p)
		}
	}
	if err != nil {
		return -1, err
	}
	if before == -1 {
		before = o.HighWatermark
	}
	if before < 0 || before > o.HighWatermark {
		return -1, fmt.Errorf("%w: %s: trim to %d, the log is [%d, %d)", logio.ErrOffsetOutOfRange, p.Name(), before, o.LogStart, o.HighWatermark)
	}
	if before <= o.LogStart {
		return o.LogStart, nil
	}
	if p.cfg.CheckTrim != nil && !p.cfg.BrokerState {
		if err := p.cfg.CheckTrim(); err != nil {
			return -1, fmt.Errorf("%s: %w", p.Name(), err)
		}
	}
	if err := p.commit(ctx, command{kind: setLogStart, logStart: before}); err != nil {
		return -1, err
	}
	p.lockForClient()
	defer p.mu.Unlock()
	return p.marks.logStart, nil
}

// SetArchived commits that the manifest with this number covers everything below end. After that,
// local segments below end may be deleted.
func (p *Partition) SetArchived(ctx context.Context, end record.Offset, manifest uint64) error {
	p.mu.Lock()
	o, err, newest := p.offsets(), p.readable(true), p.marks.manifest
	p.mu.Unlock()
	if err != nil {
		return err
	}
	if end > o.HighWatermark {
		return fmt.Errorf("%w: %s: archived end %d, committed is [%d, %d)", logio.ErrOffsetOutOfRange, p.Name(), end, o.LogStart, o.HighWatermark)
	}
	if end < o.Archived || end == o.Archived && manifest <= newest {
		return nil
	}
	return p.commit(ctx, command{kind: setArchived, archived: end, manifest: manifest})
}

// ForgetArchive is for a topic that was tiered before. It commits that the bucket has nothing of
// the log, if the topic is compacted or wants its objects deleted. The log is archived again if the
// topic is tiered again. Compaction waits for this commit, so call ForgetArchive before each pass.
func (p *Partition) ForgetArchive() {
	p.mu.Lock()
	s := &p.settings
	due := p.lead.Ready && p.stopped == nil && !s.Tiered && (s.CleanupCompact || s.RemoteDeleteOnDisable) && p.marks.archived > 0
	logStart, local, manifest := p.marks.logStart, p.localStart, p.marks.manifest
	p.mu.Unlock()
	switch {
	case !due:
	case logStart < local:
		p.moveLogStart(local) // records that only the bucket has are given up
	default:
		p.propose(command{kind: setArchived, manifest: max(manifest, 1)}, func(error) {}) // the next call tries again
	}
}

// Archived returns the committed archived end and the number of its manifest. If the end is 0, the
// manifest was forgotten.
func (p *Partition) Archived() (end record.Offset, manifest uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.marks.archived, p.marks.manifest
}
