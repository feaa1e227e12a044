package commit

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"testing"

	"tidewater/iceberg/translate"
	"tidewater/internal/record"
)

// travel returns a message as another broker gets it.
func travel[T any](t *testing.T, message *T) (got T) {
	text, err := json.Marshal(message)
	if err = errors.Join(err, json.Unmarshal(text, &got)); err != nil {
		t.Fatal(err)
	}
	return got
}

// spreading lets broker n+1 run the tasks of partition n. after may change each result.
func (w *world) spreading(c *Committer, after func(*Assignment)) *Committer {
	c.cfg.Spread = Distribution{Bytes: 1, Leader: func(id record.PartitionID) int32 { return id.Partition + 1 },
		Run: func(ctx context.Context, assigned []*Assignment) {
			worker := TaskRunner{Owner: w.owner, Topic: w.topic, Translate: translate.Config{FS: w.fs()}, Random: c.cfg.Random,
				Source: func(n int32) translate.Source { return w.parts[n] }}
			for _, a := range assigned {
				out, err := worker.Run(ctx, new(travel(w.t, &a.Task)))
				a.Output, a.Err = travel(w.t, &out), err
				after(a)
			}
		}}
	return c
}

// Whatever a leader answers, each record becomes one row or one dead letter, in a file with the
// partition values that the owner alone would write.
func TestLeadersTranslateAndMerge(t *testing.T) {
	play := func(w *world, c *Committer) (partitions []string) {
		for n := range 6 {
			for _, p := range w.parts {
				p.AppendValues(fmt.Sprintf(`{"carrier": "c%d", "flight": 7}`, n%2), "no JSON")
			}
			w.clock = w.clock.Add(spreadPause)
			w.drain(c)
			if _, err := c.MergeSmallFiles(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
		w.equal("rows", w.rows(ident()), want(0, 0, 2, 4, 6, 8, 10), want(1, 0, 2, 4, 6, 8, 10))
		w.equal("dead letters", w.rows(w.deadIdent()), want(0, 1, 3, 5, 7, 9, 11), want(1, 1, 3, 5, 7, 9, 11))
		for _, f := range w.files() {
			partitions = append(partitions, slices.Repeat([]string{fmt.Sprintf("%#v", f.Partition())}, int(f.Count()))...)
		}
		slices.Sort(partitions)
		return partitions
	}
	open := func(t *testing.T) (*world, *Committer) {
		w := newWorld(t, 2, true)
		w.topic.PartitionSpec = "(day(kafka_timestamp), carrier, bucket(4, flight), delay)"
		return w, merging(w.committer(), 2)
	}
	alone := play(open(t))
	earlier := map[int32]Output{}
	for name, after := range map[string]func(*Assignment){
		"right": func(a *Assignment) {
			if a.Err != nil {
				t.Error(a.Err)
			}
		},
		"one dies": func(a *Assignment) {
			if a.Node == 2 {
				a.Err = errors.New("connection lost")
			}
		},
		"late": func(a *Assignment) { a.Output, earlier[a.Node] = earlier[a.Node], a.Output },
		"incomplete": func(a *Assignment) {
			if a.Output.Files = nil; a.Task.Merge == nil {
				a.Output.Done[0].From++
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			w, c := open(t)
			merges := map[bool]int{}
			w.spreading(c, func(a *Assignment) { merges[a.Task.Merge != nil]++; after(a) })
			if got := play(w, c); !slices.Equal(got, alone) || merges[true] == 0 || merges[false] != 10 {
				t.Errorf("after %d merges and %d translations, the partitions are\n%v, want\n%v", merges[true], merges[false], got, alone)
			}
			if accepted := c.dispatcher.pausedUntil.IsZero(); accepted != (name == "right") {
				t.Errorf("the owner has accepted all answers: %v", accepted)
			}
		})
	}
}

// A leader meets a value that needs new columns. The owner adds them.
func TestOwnerAddsTheColumnsThatALeaderNeeds(t *testing.T) {
	w := newWorld(t, 1, true)
	w.topic = byRegistry()
	needed := false
	c := w.spreading(w.committer(), func(a *Assignment) { needed = needed || a.Output.NeedsColumns })
	w.parts[0].Append(of(1, "\x04UA"))
	w.drain(c)
	w.parts[0].Append(of(2, "\x04AA\x02"))
	if w.drain(c); !needed {
		t.Error("no leader has met the value")
	}
	w.equal("rows", w.rows(ident()), want(0, 0, 1))
}

// A quiet table gets one file for each commit. A leader with other properties refuses its task.
func TestWhenTheOwnerWorksAlone(t *testing.T) {
	for _, bytes := range []int64{1, 1000} {
		w := newWorld(t, 2, false)
		c := w.spreading(w.committer(), func(a *Assignment) {
			if a.Err == nil || bytes > 1 {
				t.Errorf("a leader has got a task: %v", a.Err)
			}
		})
		c.cfg.Spread.Bytes, w.topic.Settings = bytes, "newer"
		for range 2 {
			w.parts[0].AppendValues("x")
			w.parts[1].AppendValues("y")
			w.drain(c)
		}
		if n := len(w.files()); n != 2 {
			t.Errorf("%d files after two commits", n)
		}
	}
}
