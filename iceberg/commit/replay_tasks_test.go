package commit

import (
	"context"
	"errors"
	"slices"
	"testing"

	"tidewater/iceberg/maintain"
	"tidewater/iceberg/mode"
	"tidewater/iceberg/snapshot"
	"tidewater/iceberg/translate"
	"tidewater/iceberg/worker"
)

// A replay decodes nothing in the broker's own process, so it fails without workers.
func TestReplayNeedsAWorker(t *testing.T) {
	pool := worker.NewPool(worker.Config{})
	pool.Close()
	keyed := newKeyed(t, 1, 2)
	keyed.put(0, "a", invalid, "a", "AA") // only the search for last records decodes this letter
	keyed.drain(keyed.committer())
	keyed.topic.Mode = mode.KeyValue{}
	for i, c := range []*Committer{withLetters(t).committer(), keyed.committer()} {
		_, errRound := c.RunOnce(t.Context())
		c.cfg.Topic.Executor = &worker.Table{Pool: pool}
		if _, err := c.Maintain(t.Context(), maintain.Job{Kind: maintain.JobReplay}); errRound != nil || err == nil || errors.Is(err, ErrNotReady) {
			t.Errorf("table %d: %v, %v", i, errRound, err)
		}
	}
}

// shortTasks examines few records in each task. Task number failAt fails after writing its files.
type shortTasks struct {
	inProcess
	records, failAt int
}

func (e *shortTasks) Retry(ctx context.Context, cfg translate.Config, request translate.Request,
	records []translate.Packed) (translate.Result, translate.Retried, error) {
	left := e.records
	cfg.Proceed = func(translate.Position, int) bool { left--; return left >= 0 }
	result, retried, err := e.inProcess.Retry(ctx, cfg, request, records)
	if e.failAt--; e.failAt == 0 {
		err = errors.New("the worker has died")
	}
	return result, retried, err
}

// Whichever task fails, each record stays in exactly one table, and the next replay succeeds.
func TestFailedTaskOfAReplayLosesNoLetter(t *testing.T) {
	for n, failed := 1, true; failed; n++ {
		w, tasks := withLetters(t), &shortTasks{failAt: n}
		w.topic.Executor = tasks
		c := w.committer()
		_, err := w.replay(c)
		if failed, tasks.failAt = tasks.failAt == 0, 0; failed != (err != nil) {
			t.Fatalf("task %d: %v", n, err)
		}
		w.equal("both tables", sorted(append(w.rows(ident()), w.rows(w.deadIdent())...)), want(0, upTo(6)...), want(1, 0))
		if r, err := w.replay(c); err != nil || r.Left != 1 {
			t.Fatalf("task %d: %+v, %v", n, r, err)
		}
		w.wantValues(2)
	}
}

// A letter that an engine has repeated gets one row, wherever the tasks end.
func TestReplayGivesARepeatedLetterOneRow(t *testing.T) {
	for _, records := range []int{1, 3, 100} {
		w := newWorld(t, 1, false).auto(strictFlight)
		w.parts[0].AppendValues("a", "b")
		w.drain(w.committer())
		w.topic.Mode, w.topic.Executor = mode.KeyValue{}, &shortTasks{records: records}
		c := w.committer()
		w.drain(c)
		cfg := w.config()
		letters := (&snapshot.Table{Config: &cfg.Config, Ident: w.deadIdent(), Meta: w.load(w.deadIdent())}).Rows()
		parts, errParts := letters.Parts(t.Context())
		if _, _, err := c.replay.addRows(t.Context(), letters, slices.Repeat(parts, 3), offsetLists{}); errParts != nil || err != nil {
			t.Fatal(errParts, err)
		}
		w.equal("the table", w.rows(ident()), want(0, 0, 1))
	}
}
