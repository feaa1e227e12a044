package upsert

import (
	"errors"
	"testing"
	"time"

	"tidewater/iceberg/mode"
)

// A snapshot drops a truncate only if it has many, and that one is over a week before the newest.
func TestOldTruncatesAreDropped(t *testing.T) {
	for _, c := range []struct {
		newer, millis int64
		kept          bool
	}{{pointsKept - 1, pointAgeMillis + 1, true}, {pointsKept, pointAgeMillis, true}, {pointsKept, pointAgeMillis + 1, false}} {
		var all Truncates
		all.Add(Origin{Source: 1, Position: 1})
		for i := range c.newer {
			all.Add(Origin{Source: mode.SourceID(2 + i), Position: 2 + i, SourceMillis: c.millis})
		}
		stored := ParseTruncates(all.String())
		if _, kept := stored.points[truncateScope{source: 1}]; kept != c.kept || int64(len(stored.points)) < c.newer {
			t.Errorf("%+v: the snapshot has %s", c, all.String())
		}
	}
}

// A table keeps pointsMax truncates of a week. One more fails its round, unless it is a week later.
func TestTruncatesOfAWeekAreLimited(t *testing.T) {
	for _, c := range []struct {
		known, millis int64
		want          error
	}{{pointsMax - 1, 1, nil}, {pointsMax, pointAgeMillis, ErrManyTruncates}, {pointsMax, pointAgeMillis + 1, nil}} {
		var known Truncates
		for i := range c.known {
			known.Add(Origin{Source: mode.SourceID(1 + i), Position: 1 + i})
		}
		r := Round{truncated: ParseTruncates(known.String())}
		next := event{effect: mode.Truncate, source: pointsMax + 1, position: pointsMax + 1, sourceMillis: c.millis}
		if _, err := r.truncate(new(Plan), []event{next}, time.UnixMilli(c.millis)); !errors.Is(err, c.want) {
			t.Errorf("%+v: got %v", c, err)
		}
	}
}
