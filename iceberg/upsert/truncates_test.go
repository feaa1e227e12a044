package upsert

import (
	"testing"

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
