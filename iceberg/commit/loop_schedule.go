package commit

import (
	"time"

	"tidewater/internal/limit/scheduler"
)

const (
	// A failed round is retried after backoffMin, then after twice as long, up to backoffMax. A stopped
	// table is checked every backoffMax.
	backoffMin = 200 * time.Millisecond
	backoffMax = 30 * time.Second
	// uploadPause follows a round that found none of its records in the bucket.
	uploadPause = 2 * time.Second
	// leadMax is the part of a long target lag that is left for the upload and the round.
	leadMax = 30 * time.Second
)

// roundSchedule says when a table's next round is due, if no reader asks for one before.
type roundSchedule struct {
	lag time.Duration
	// phase is random. It spreads the rounds of tables that have started together.
	phase   uint64
	due     time.Time
	queued  bool          // a job waits or runs
	backoff time.Duration // after the last round; 0 if that has not failed
	// unfinished: the last round has failed, or has left records.
	unfinished bool
	// behindSince is when the oldest work became due that is not done; zero if there is none.
	behindSince time.Time
}

// after returns the first regular time for a round after t. These times are fixed, so that long
// rounds do not add to the lag twice, and a client that loads all tables does not align them.
func (s *roundSchedule) after(t time.Time) time.Time {
	interval := uint64(s.lag - min(s.lag/2, leadMax))
	return t.Add(time.Duration(interval - (uint64(t.UnixNano())+s.phase%interval)%interval))
}

func (s *roundSchedule) roundEnded(began, now time.Time, round Round, err error) {
	switch {
	case needsOperator(err):
		s.due = now.Add(backoffMax)
	case err != nil:
		s.backoff = min(max(2*s.backoff, backoffMin), backoffMax)
		s.due = now.Add(s.backoff)
	case round.Behind:
		s.due, s.backoff = now, 0
	default:
		s.due, s.backoff = s.after(began), 0
		// After a start or a pause of uploads, the records may be old already.
		if soon := now.Add(uploadPause); round.AwaitsUpload && soon.Before(s.due) {
			s.due = soon
		}
		if soon := now.Add(absentPause); round.LeftOut && soon.Before(s.due) {
			s.due = soon
		}
	}
	if s.unfinished = err != nil || round.Behind; !s.unfinished && !round.LeftOut {
		s.behindSince = time.Time{}
	} else if s.behindSince.IsZero() {
		s.behindSince = began
	}
}

// SetTargetLag changes LoopConfig.TargetLag. The next Tick starts a round if the lag is shorter,
// because the records that wait may be too old for it.
func (l *Loop) SetTargetLag(lag time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if lag < l.schedule.lag {
		l.schedule.due = l.c.cfg.Now()
	}
	l.schedule.lag = lag
}

// Tick queues the work that is due, and returns when the next round will be. It does no I/O. Call
// it by then, and about once a second.
func (l *Loop) Tick(now time.Time) (next time.Time) {
	l.checkBacklog(now)
	l.mu.Lock()
	defer l.mu.Unlock()
	if u := &l.upkeep; !u.queued && !now.Before(u.due) {
		u.queued = true
		l.serial.Submit(scheduler.Upkeep, l.user(), l.runUpkeep)
	}
	if !l.unloadAt.IsZero() && now.After(l.unloadAt) {
		l.unloadAt = time.Time{}
		l.serial.Submit(scheduler.Commit, l.user(), l.runUnload)
	}
	l.queueRound(now)
	l.queueRebuild(now)
	return l.schedule.due
}

// roundDue needs mu.
func (l *Loop) roundDue(now time.Time) bool {
	return !now.Before(l.schedule.due) || l.configured.Load() != nil || l.demand.changed.Load() && l.err == nil
}

// queueRound queues a round if one is due. It needs mu.
func (l *Loop) queueRound(now time.Time) {
	if s := &l.schedule; !s.queued && l.roundDue(now) {
		if s.queued = true; s.behindSince.IsZero() {
			s.behindSince = now
		}
		l.serial.Submit(scheduler.Commit, l.user(), l.runRound)
	}
}

// runRound is the job that does a round which is due. A table with a backlog then goes to the end
// of the queue, so that tables take turns.
func (l *Loop) runRound() {
	l.mu.Lock()
	due := l.roundDue(l.c.cfg.Now()) // a reader's round may have come first
	l.mu.Unlock()
	if due && !l.skipRound() {
		_, _ = l.round(l.ctx) // the schedule has the result
	}
	l.expirePostponed()
	if l.keepsUp() {
		l.planMerge(l.ctx)
	}
	l.limitLoaded()
	l.mu.Lock()
	defer l.mu.Unlock()
	l.schedule.queued = false
	l.queueRound(l.c.cfg.Now())
}

// keepsUp reports whether the last round left nothing to translate. Files are merged only then.
func (l *Loop) keepsUp() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return !l.schedule.unfinished
}

// Behind returns for how long the table has had work that is due and not done. It is 0 for a table
// whose records only wait for a reader.
func (l *Loop) Behind(now time.Time) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.schedule.behindSince.IsZero() {
		return 0
	}
	return max(now.Sub(l.schedule.behindSince), 0)
}
