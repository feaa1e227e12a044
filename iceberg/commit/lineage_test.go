package commit

import (
	"context"
	"fmt"
	"math"
	"slices"
	"testing"
	"time"

	"tidewater/iceberg/history"
	"tidewater/iceberg/icebergtest"
	"tidewater/internal/record"
	"tidewater/internal/testrace"
)

// tableState is what a topic and its table had at a time.
type tableState struct {
	at    time.Time
	end   record.Offset
	texts []string
}

// life is one incarnation: how it left its source, and its states in the middle and at its end.
type life struct {
	source       uint64
	fork         history.Fork
	middle, last tableState
}

// lives has the incarnations of a cluster by number.
type lives []life

// forks is Config.Forks for the newest incarnation.
func (l lives) forks(_ context.Context, theirs uint64) (map[int32]history.Fork, bool, error) {
	f, ours := history.Fork{End: math.MaxInt64}, uint64(len(l)-1)
	for ours != theirs {
		left := l[max(ours, theirs)]
		f.End, f.Base = min(f.End, left.fork.End), left.source
		if ours > theirs {
			ours, f.Pasts = left.source, slices.Concat(left.fork.Pasts, f.Pasts)
		} else {
			theirs = left.source
		}
	}
	return map[int32]history.Fork{0: f}, true, nil
}

// distinctNow returns a time that no snapshot of an engine has. The engine's clock is the real one.
func distinctNow() time.Time {
	at := time.Now().Add(time.Millisecond)
	for time.Since(at) < time.Millisecond {
	}
	return at
}

// live gives the newest incarnation its two states. Before each, it gets records and an engine
// deletes a row.
func (l lives) live(w *world, c *Committer) {
	for _, s := range []*tableState{&l[len(l)-1].middle, &l[len(l)-1].last} {
		value := fmt.Sprint("incarnation ", len(l)-1)
		w.parts[0].AppendValues(value, value)
		w.drain(c)
		w.delete(offsetIs(int64(w.parts[0].End() - 2)))
		*s = tableState{distinctNow(), w.parts[0].End(), w.texts()}
	}
}

// restoreEach tries each restore after the incarnations l, and each sequence of further ones.
func (l lives) restoreEach(before *world, further int, path string) {
	// Source 0 stands for a restore of the newest state.
	for source := range uint64(len(l)) {
		next, want := life{source: uint64(len(l) - 1)}, l[len(l)-1].last
		if source > 0 {
			next.source, want = source, l[source].middle
			next.fork.Pasts = []history.PointInTime{{Source: source, At: want.at, Restored: distinctNow()}}
		}
		next.fork.End = want.end
		next.middle = tableState{distinctNow(), want.end, want.texts}
		next.last = next.middle
		now, path := append(slices.Clone(l), next), fmt.Sprint(path, " ", source)

		w := before.clone()
		w.owner.Incarnation++
		w.parts = []*icebergtest.Partition{icebergtest.NewPartition(w.owner.Topic, 0)}
		w.parts[0].Skip(want.end)
		w.parts[0].Trim(want.end)
		c := w.committer()
		c.cfg.History.Forks = now.forks
		if _, _, err := history.Match(w.t.Context(), &c.cfg.Config, &c.cfg.History, nil); err != nil {
			w.t.Fatal(err)
		}
		if further > 0 {
			now.restoreEach(w, further-1, path+" (never started)")
		}
		w.drain(c)
		w.equal("the table after the restores to"+path, w.texts(), want.texts)
		if further > 0 {
			now.live(w, c)
			now.restoreEach(w, further-1, path)
		}
	}
}

// Three restores follow each other, each to the newest state or to a time in any incarnation, and
// each cluster may never start. Shows that the table always has the rows of the chosen time.
func TestEverySequenceOfRestoresGetsItsTable(t *testing.T) {
	testrace.SkipSlow(t)
	w := newWorld(t, 1, false)
	w.real, w.clock = true, time.Now()
	first := make(lives, 2)
	first.live(w, w.committer())
	first.restoreEach(w, 2, "")
}
