package commit

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"

	ice "github.com/apache/iceberg-go"
	icetable "github.com/apache/iceberg-go/table"

	"tidewater/iceberg/history"
	"tidewater/iceberg/icebergtest"
	"tidewater/iceberg/snapshot"
	"tidewater/iceberg/translate"
	"tidewater/internal/logio"
	"tidewater/internal/objstore"
	"tidewater/internal/record"
)

func (w *world) accept(c *Committer) {
	w.t.Helper()
	if err := c.Resolve(w.t.Context(), snapshot.Accept); err != nil {
		w.t.Fatal(err)
	}
}

// wantStop fails unless the next round stops for a reason that has the text, and offers Accept.
func (w *world) wantStop(c *Committer, text string) {
	w.t.Helper()
	var stopped *snapshot.StoppedError
	if _, err := c.RunOnce(w.t.Context()); !errors.As(err, &stopped) || !strings.Contains(stopped.Reason, text) ||
		!slices.Contains(stopped.Choices, snapshot.Accept) {
		w.t.Fatalf("the round returns %v, want a stop with %q", err, text)
	}
}

// wantMatch fails unless the table has the rows that a new table gets from the same logs.
func (w *world) wantMatch() {
	w.t.Helper()
	fresh := newWorld(w.t, 0, false)
	fresh.parts, fresh.topic = w.parts, w.topic
	fresh.drain(fresh.committer())
	w.equal("the table", w.texts(), fresh.texts())
	if !w.topic.Rows().FitsAll() && w.topic.Invalid == translate.DeadLetter {
		w.equal("the dead letters", w.rows(w.deadIdent()), fresh.rows(w.deadIdent()))
	}
}

// restore begins the next incarnation, whose logs end at ends.
func (w *world) restore(ends ...record.Offset) {
	w.owner.Incarnation++
	w.forks = map[int32]history.Fork{}
	for p, end := range ends {
		w.parts[p].Cut(end)
		w.forks[int32(p)] = history.Fork{End: end}
	}
}

// appendEach appends a batch for each value, in a leader epoch.
func appendEach(p *icebergtest.Partition, epoch record.LeaderEpoch, values ...string) {
	p.Elect(epoch)
	for _, v := range values {
		p.AppendValues(v)
	}
}

// A log loses records that its table has. Shows that the table stops whenever a committer first
// looks, that it stays stopped, and that Accept makes it match the log.
func TestDivergedTableStopsUntilAccepted(t *testing.T) {
	// The table has the offsets 0 and 1 of epoch 1, and 2 to 4 of epoch 70.
	for name, test := range map[string]struct {
		lose  func(w *world)
		epoch record.LeaderEpoch // of the log afterwards
		from  string
	}{
		"restore":                         {func(w *world) { w.restore(3, 1) }, 135, "3"},
		"restore into a lower epoch":      {func(w *world) { w.restore(2, 1) }, 66, "2"},
		"restore into the table's epoch":  {func(w *world) { w.restore(2, 1) }, 70, "2"},
		"restore without a fork":          {func(w *world) { w.restore(3, 1); w.forks = nil }, 135, "3"},
		"lower epoch without a fork":      {func(w *world) { w.restore(2, 1); w.forks = nil }, 66, "0"},
		"recovery":                        {func(w *world) { w.parts[0].Cut(4) }, 65606, "4"},
		"recovery that lost a full epoch": {func(w *world) { w.parts[0].Cut(1) }, 65537, "0"},
	} {
		for _, before := range []int{0, 1, 6} { // new records before the first round
			t.Run(name, func(t *testing.T) {
				w := newWorld(t, 2, false)
				appendEach(w.parts[0], 1, "a", "b")
				appendEach(w.parts[0], 70, "c", "d", "e")
				appendEach(w.parts[1], 1, "other partition")
				w.drain(w.committer())
				rows := w.texts()
				test.lose(w)
				appendEach(w.parts[0], test.epoch, slices.Repeat([]string{"new"}, before)...)
				if w.parts[0].End() == 5 {
					appendEach(w.parts[0], test.epoch, "new") // the epochs of an idle log are not compared
				}
				reason := "in partition 0 from offset " + test.from + "."
				w.wantStop(w.committer(), reason)
				appendEach(w.parts[0], test.epoch, slices.Repeat([]string{"newer"}, 6)...)
				c := w.committer()
				w.wantStop(c, reason)
				w.equal("the stopped table", w.texts(), rows)
				w.accept(c)
				w.drain(c)
				w.wantMatch()
				if text, ok := c.tables.Main.Meta.Properties()[snapshot.PropertyDiverged]; ok {
					t.Errorf("the table still has %s=%q", snapshot.PropertyDiverged, text)
				}
			})
		}
	}
}

// A partition loses records while the committer runs, and a client then deletes the records that
// prove it. Shows that the table stays stopped, and holds retention back where it diverges.
func TestDivergenceOutlivesItsEvidence(t *testing.T) {
	w := newWorld(t, 1, false)
	c := w.committer()
	appendEach(w.parts[0], 1, "a", "b", "c")
	w.drain(c)
	w.parts[0].Cut(1)
	appendEach(w.parts[0], 65537, "x", "y", "z")
	w.wantStop(c, "from offset 1.")
	if end := c.Status().Offsets.Marks[0].End; end != 1 {
		t.Errorf("retention may delete up to offset %d, want 1", end)
	}
	w.parts[0].Trim(3)
	c = w.committer()
	w.wantStop(c, "from offset 1.")
	w.accept(c)
	w.drain(c)
	w.equal("the table", w.rows(ident()), want(0, 0, 3))
}

// stoppedWorld returns a stopped table that has reported partition 0. Partition 1 has lost records
// since the last round.
func stoppedWorld(t *testing.T) (*world, *Committer) {
	w := newWorld(t, 2, false)
	c := w.committer()
	for _, p := range w.parts {
		appendEach(p, 1, "a", "b", "c")
	}
	w.drain(c)
	w.parts[0].Cut(1)
	appendEach(w.parts[0], 65537, "x", "y", "z")
	w.wantStop(c, "in partition 0 from offset 1.")
	w.parts[1].Cut(2)
	appendEach(w.parts[1], 65537, "x", "y", "z")
	return w, c
}

// Shows that a stopped table reports further losses, and holds retention back there, too.
func TestStoppedTableFindsFurtherLosses(t *testing.T) {
	w, c := stoppedWorld(t)
	w.wantStop(c, "partition 1 from offset 2.")
	if end := c.Status().Offsets.Marks[1].End; end != 2 {
		t.Errorf("retention may delete up to offset %d, want 2", end)
	}
}

// The operator has copied the rows that the table reported. Shows that Accept removes no others,
// and that it works once the table has reported them.
func TestAcceptRemovesOnlyReportedRows(t *testing.T) {
	for name, resolver := range map[string]func(*Committer) func(context.Context, snapshot.Resolution) error{
		"committer": func(c *Committer) func(context.Context, snapshot.Resolution) error { return c.Resolve },
		"loop": func(c *Committer) func(context.Context, snapshot.Resolution) error {
			// Only the task runs, so that no round reports the loss before it.
			return newLoop(t, c, LoopConfig{}).Resolve
		},
	} {
		t.Run(name, func(t *testing.T) {
			w, c := stoppedWorld(t)
			rows, resolve := w.texts(), resolver(c)
			if err := resolve(t.Context(), snapshot.Accept); err == nil || !strings.Contains(err.Error(), "partition 1 from offset 2.") {
				t.Errorf("Accept returns %v, want the further loss", err)
			}
			w.equal("the table", w.texts(), rows)
			if err := resolve(t.Context(), snapshot.Accept); err != nil {
				t.Fatal(err)
			}
			w.drain(c)
			w.wantMatch()
		})
	}
}

// Dead letters keep the incarnation of their last commit, which may be many restores ago. Shows
// that these restores do not stop a table that has continued since.
func TestOldDeadLettersDoNotStopATable(t *testing.T) {
	// A committer has missed the loss. Accept would remove all rows since, also those whose
	// records retention has deleted.
	t.Run("missed loss", func(t *testing.T) {
		w := divergedWorld(t)
		missed := w.committer()
		missed.cfg.History.Forks = func(context.Context, uint64) (map[int32]history.Fork, bool, error) {
			return map[int32]history.Fork{0: {End: 4}}, true, nil
		}
		w.parts[0].Cut(4)
		appendEach(w.parts[0], 66, `{"carrier": "B6"}`, `{"carrier": "WN"}`)
		w.drain(missed)
		w.parts[0].Trim(6)
		w.drain(w.committer())
	})
	t.Run("no fork, and an unreadable old record", func(t *testing.T) {
		w := newWorld(t, 1, true)
		appendEach(w.parts[0], 1, "bad")
		w.drain(w.committer())
		w.restore(1)
		w.forks = nil
		appendEach(w.parts[0], 66, `{"carrier": "UA"}`)
		w.drain(w.committer())
		c := w.committer()
		c.cfg.Sources = func() []translate.Source { return []translate.Source{unreadable{w.parts[0]}} }
		w.drain(c)
	})
}

// The restored metadata are older than a partition that the table has.
func TestRowsOfALostPartitionAreRemoved(t *testing.T) {
	w := newWorld(t, 2, false)
	w.parts[0].AppendValues("a")
	w.parts[1].AppendValues("b")
	w.drain(w.committer())
	w.restore(1)
	w.parts = w.parts[:1]
	c := w.committer()
	w.wantStop(c, "in partition 1 from offset 0.")
	w.accept(c)
	w.drain(c)
	w.wantMatch()
}

// The bucket loses the marker of a transaction, and the restore aborts it. Shows that the table
// stops and then loses its row if it was committed, and does not stop if it was aborted anyway.
func TestTransactionThatLostItsMarker(t *testing.T) {
	for _, committed := range []bool{true, false} {
		w := newWorld(t, 1, false)
		begin := func() {
			w.parts[0] = icebergtest.NewPartition(w.owner.Topic, 0)
			w.parts[0].AppendValues("a")
			w.parts[0].AppendTxn(7, icebergtest.Rec{Value: []byte("b")})
		}
		begin()
		if w.parts[0].EndTxn(7, committed); !committed {
			w.bucket = map[int32]record.Offset{0: 2} // the table passes the record, but not the marker
		}
		w.drain(w.committer())
		begin()
		w.restore(2)
		w.bucket, w.forks[0] = nil, history.Fork{End: 2, Uncommitted: []record.Offset{1}}
		w.parts[0].EndTxn(7, false)
		c := w.committer()
		if committed {
			w.wantStop(c, "from offset 2.")
			w.accept(c)
		}
		w.drain(c)
		w.wantMatch()
	}
}

// unreadable is a log whose records are in a bucket that does not answer.
type unreadable struct{ translate.Source }

func (unreadable) Read(context.Context, logio.ReadRequest) (logio.ReadResult, error) {
	return logio.ReadResult{}, logio.ErrStorage
}

// Shows that a table whose log has lost nothing continues after elections.
func TestHealthyTableIsNotStopped(t *testing.T) {
	for name, event := range map[string]func(w *world, p *icebergtest.Partition){
		"nothing else":            func(*world, *icebergtest.Partition) {},
		"restore":                 func(w *world, _ *icebergtest.Partition) { w.restore(2) },
		"restore without a fork":  func(w *world, _ *icebergtest.Partition) { w.restore(2); w.forks = nil },
		"retention up to the end": func(_ *world, p *icebergtest.Partition) { p.Trim(2) },
		"deletion past the end": func(w *world, p *icebergtest.Partition) {
			appendEach(p, 3, "c", "d")
			p.Trim(4)
			w.drain(w.committer())
			p.Trim(0) // a restore to a past time brings deleted records back
		},
		"marker of a later epoch": func(w *world, p *icebergtest.Partition) {
			p.AppendTxn(7, icebergtest.Rec{Value: []byte("c")})
			p.Elect(3)
			p.EndTxn(7, true)
			w.drain(w.committer())
		},
		"open transaction": func(_ *world, p *icebergtest.Partition) { p.AppendTxn(7, icebergtest.Rec{}) },
		"mark without an epoch": func(w *world, _ *icebergtest.Partition) {
			if err := w.truncate(map[int32]record.Offset{0: 1}); err != nil {
				w.t.Fatal(err)
			}
		},
		"late replica": func(w *world, _ *icebergtest.Partition) {
			late := icebergtest.NewPartition(w.owner.Topic, 0)
			appendEach(late, 1, "a")
			late.Elect(3)
			c := w.committer()
			c.cfg.Sources = func() []translate.Source { return []translate.Source{late} }
			w.drain(c)
		},
		"former leader": func(w *world, p *icebergtest.Partition) {
			w.parts[0] = icebergtest.NewPartition(w.owner.Topic, 0)
			appendEach(w.parts[0], 1, "a")
			w.drain(w.committer())
			w.parts[0] = p
		},
		"unreachable bucket": func(w *world, p *icebergtest.Partition) {
			c := w.committer()
			c.cfg.Sources = func() []translate.Source { return []translate.Source{unreadable{p}} }
			p.Elect(3)
			w.drain(c) // an idle table reads nothing
			p.AppendValues("c")
			w.restore(3)
			restored := w.committer()
			restored.cfg.History.Forks = func(context.Context, uint64) (map[int32]history.Fork, bool, error) {
				return nil, false, logio.ErrStorage
			}
			for _, c := range []*Committer{c, restored} {
				if _, err := c.RunOnce(w.t.Context()); !errors.Is(err, logio.ErrStorage) {
					w.t.Fatalf("the round returns %v, want the bucket's error", err)
				}
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t, 1, false)
			p := w.parts[0]
			appendEach(p, 1, "a")
			appendEach(p, 2, "b")
			w.drain(w.committer())
			event(w, p)
			p.Elect(8) // a term without records
			w.drain(w.committer())
			appendEach(p, 9, "y", "z")
			c := w.committer()
			w.drain(c)
			if o, _ := p.Offsets(); ends(c)[0] != o.LastStable {
				t.Errorf("the table ends at %d, the log at %d", ends(c)[0], o.LastStable)
			}
		})
	}
}

// divergedWorld returns a table and dead letters that have lost the records from offset 2 on.
func divergedWorld(t *testing.T) *world {
	w := newWorld(t, 1, true)
	w.real = true
	appendEach(w.parts[0], 1, `{"carrier": "UA"}`, "bad")
	w.drain(w.committer())
	appendEach(w.parts[0], 1, `{"carrier": "AA"}`, "bad")
	w.drain(w.committer())
	w.restore(2)
	appendEach(w.parts[0], 66, "bad", `{"carrier": "DL"}`, "bad")
	return w
}

// The broker crashes before or after each write of Accept. Shows that the tables then either stay
// stopped or continue, and match the log in the end.
func TestAcceptSurvivesACrashAtEveryWrite(t *testing.T) {
	full := divergedWorld(t)
	step := 1
	if testing.Short() {
		step = 3
	}
	for point, crashed := 1, true; crashed; point += step {
		w, passed := full.clone(), 0
		w.store.Before = func(call objstore.Call) {
			if call.Write() {
				if passed++; passed == point {
					panic(crash{})
				}
			}
		}
		w.store.After = w.store.Before
		crashed = until(func() {
			c := w.committer()
			w.wantStop(c, "from offset 2.")
			w.accept(c)
		})
		w.store.Before, w.store.After = nil, nil
		c := w.committer()
		if _, err := c.RunOnce(t.Context()); err != nil {
			w.wantStop(c, "from offset 2.")
			w.accept(c)
		}
		w.drain(c)
		w.wantMatch()
	}
}

// An engine rolls a diverged table back. Shows that the choice for the rollback does not hide the
// divergence of the dead letters.
func TestRollbackDoesNotHideADivergence(t *testing.T) {
	w := divergedWorld(t)
	c := w.committer()
	if err := c.tables.Main.Load(t.Context()); err != nil {
		t.Fatal(err)
	}
	back := icetable.NewSetSnapshotRefUpdate(icetable.MainBranch, *c.tables.Main.Meta.CurrentSnapshot().ParentSnapshotID, icetable.BranchRef, 0, 0, 0)
	if err := c.tables.Main.Send(t.Context(), nil, []icetable.Update{back}); err != nil {
		t.Fatal(err)
	}
	w.wantStop(c, "rolled the table back")
	w.accept(c)
	w.wantStop(c, "from offset 2.")
	w.accept(c)
	w.drain(c)
	w.wantMatch()
}

// Accept cannot remove rows from a table that lists a data file twice. Shows that it says what to
// do, and that this works.
func TestDivergedTableThatCannotGoBackIsReplaced(t *testing.T) {
	w := newWorld(t, 1, false)
	appendEach(w.parts[0], 1, "a", "b")
	w.drain(w.committer())
	w.list(w.files()[0].DataFile)
	w.restore(1)
	c := w.committer()
	w.wantStop(c, "from offset 1.")
	if err := c.Resolve(t.Context(), snapshot.Accept); !errors.Is(err, snapshot.ErrNoResolution) || !strings.Contains(err.Error(), "rename or drop") {
		t.Fatalf("Accept returns %v", err)
	}
	w.wantStop(c, "from offset 1.")
	aside := ident()
	aside.Name = "lost"
	if err := w.catalog.RenameTable(t.Context(), ident(), aside, c.tables.Main.Meta.TableUUID()); err != nil {
		t.Fatal(err)
	}
	w.drain(c)
	w.wantMatch()
}

// Shows that the text of the property stays readable, and that other text stops the table.
func TestDivergedPropertyFormat(t *testing.T) {
	w := newWorld(t, 1, false)
	c := w.committer()
	w.drain(c)
	for text, valid := range map[string]bool{"0:3 12:9007199254740993": true, "0": false, "0:-1": false} {
		if err := c.tables.Main.Commit(t.Context(), icetable.NewSetPropertiesUpdate(ice.Properties{"tidewater.diverged": text})); err != nil {
			t.Fatal(err)
		}
		if d, err := c.tables.Main.Divergence(); (err == nil) != valid || valid && (d.String() != text || d[0] != 3) {
			t.Errorf("%q is read as %v, error %v", text, d, err)
		}
	}
}
