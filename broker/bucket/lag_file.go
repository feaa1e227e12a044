package bucket

import (
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"time"

	"tidewater/broker/replicas/datadir"
	"tidewater/internal/loop"
	"tidewater/internal/observe/loglimit"
)

// A log does not store when its records were acked. A broker that is far behind saves that time.
// Otherwise a restart in an outage would reset the lag, and end its alerts.

// savedLag is the content of datadir.BehindFile.
type savedLag struct {
	Incarnation uint32 `json:"incarnation"`
	SinceMs     int64  `json:"since_ms"`
}

// leadWithin is how long a broker may lead nothing around a restart.
const leadWithin = time.Minute

// watchLag measures the lag, and keeps Config.BehindFile current.
func (b *Bucket) watchLag(ctx context.Context) error {
	l, ledAt := &b.lag, time.Now()
	saved := b.loadLag()
	if saved.Before(ledAt) { // the clock may have gone back
		l.beforeStart = saved
	}
	var failures loglimit.RepeatFilter
	return loop.Every(ctx, lagEvery, func() {
		now, logs := time.Now(), b.ledHere()
		l.step(now, logs)
		if len(logs) > 0 {
			ledAt = now
		} else if now.Sub(ledAt) < leadWithin {
			return // a broker gives its partitions away before it stops, and that uploads nothing
		}
		since := l.since
		if !l.beforeStart.IsZero() {
			// The saved time applies until the bucket has the old records, or other brokers lead them.
			if !b.Connected() || since.Equal(l.beforeStart) {
				return
			}
			l.beforeStart = time.Time{}
		}
		if l.age(now) <= behindAfter+b.cfg.TailEvery {
			since = time.Time{}
		}
		if since.Sub(saved).Abs() < behindAfter || since.IsZero() && b.Away(now) {
			return
		}
		err := b.saveLag(since)
		if err == nil {
			saved = since
		}
		if failures.Worth(err, now) && err != nil {
			b.cfg.Log.Warn("failed to save since when the bucket is behind; retrying", "error", err)
		}
	})
}

// loadLag returns the saved time. It is zero without an intact file of this incarnation.
func (b *Bucket) loadLag() time.Time {
	var saved savedLag
	text, err := os.ReadFile(b.cfg.BehindFile)
	if err != nil || json.Unmarshal(text, &saved) != nil || saved.Incarnation != b.cfg.Layout.Incarnation {
		return time.Time{}
	}
	return time.UnixMilli(saved.SinceMs)
}

// saveLag stores the time. The zero time removes the file.
func (b *Bucket) saveLag(since time.Time) error {
	if since.IsZero() {
		if err := os.Remove(b.cfg.BehindFile); !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		return nil
	}
	text, err := json.Marshal(savedLag{b.cfg.Layout.Incarnation, since.UnixMilli()})
	if err != nil {
		return err
	}
	return datadir.WriteFile(b.cfg.BehindFile, text)
}
