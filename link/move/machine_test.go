package move

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"testing"

	"tidewater/broker/cluster"
	"tidewater/internal/record"
)

// want checks the state, and that the source is blocked or has exactly its old properties.
func (w *world) want(state cluster.MirrorState) {
	w.t.Helper()
	for i, own := range []map[string]string{nil, ownOfB} {
		if state == cluster.MirrorCutOver {
			own = Block
		}
		if m := w.mirrors[i]; m.State != state || !maps.Equal(w.modelCluster[m.Name].own, own) {
			w.t.Fatalf("%s is %s (%s), with %v at the source; want %s with %v", m.Name, m.State, m.Undone, w.modelCluster[m.Name].own, state, own)
		}
	}
}

func (w *world) wantEqualLogs() {
	w.t.Helper()
	for name, there := range w.modelCluster {
		if here := w.local[name]; !slices.Equal(here.values, there.values) || here.committed != there.committed {
			w.t.Fatalf("%s has %q here and %q at the source; its group is at %d and %d", name, here.values, there.values, here.committed, there.committed)
		}
	}
}

// thereAndBack takes all steps: a cutover that times out, one that succeeds, a rollback, another
// cutover, and a rollback that meets a foreign record.
func (w *world) thereAndBack() {
	for range 60 {
		w.tick()
	}
	w.timeOutAt = stepDrain
	if undone := w.move(cluster.MirrorCutOver, cluster.Switch{}); !strings.Contains(undone, "timed out") {
		w.t.Fatalf("want a time-out, got %q", undone)
	}
	w.want(cluster.Mirroring)

	w.load, w.timeOutAt = true, ""
	w.move(cluster.MirrorCutOver, cluster.Switch{})
	w.want(cluster.MirrorCutOver)
	w.wantEqualLogs()

	w.load = false
	for i := range 60 {
		w.local[w.mirrors[i%2].Name].add([]string{"", fmt.Sprint(i), fmt.Sprintf("%200d", i)}[w.random.IntN(3)])
	}
	w.local["a"].committed = w.local["a"].end()
	w.move(cluster.Mirroring, cluster.Switch{})
	w.want(cluster.Mirroring)
	w.wantEqualLogs()

	w.move(cluster.MirrorCutOver, cluster.Switch{})
	w.local["a"].add("new")
	w.beforeWrite = func() {
		if there := w.modelCluster["a"]; !there.blocked() {
			there.add("foreign")
		}
	}
	if undone := w.move(cluster.Mirroring, cluster.Switch{}); !strings.Contains(undone, "foreign record") {
		w.t.Fatalf("want a foreign record, got %q", undone)
	}
	w.want(cluster.MirrorCutOver)
}

func TestMovesSurviveCrashesAtEachStep(t *testing.T) {
	for _, step := range slices.Sorted(maps.Keys(steps)) {
		crashes := 0
		for seed := range uint64(30) {
			t.Run(fmt.Sprint(step, "/", seed), func(t *testing.T) {
				w := newWorld(t, seed)
				w.crashAt = step
				w.thereAndBack()
				crashes += w.crashes
			})
		}
		if crashes == 0 {
			t.Errorf("no crash at %s", step)
		}
	}
}

func TestRollbackFindsRefusalsBeforeItChangesTheSource(t *testing.T) {
	for want, prepare := range map[string]func(here, there *modelTopic){
		"raise max.message.bytes":     func(here, _ *modelTopic) { here.add(strings.Repeat("x", 1000)) },
		"names a schema":              func(here, _ *modelTopic) { here.add("\x00\x00\x00\x00\x07data") },
		"has no key":                  func(_, there *modelTopic) { there.own["cleanup.policy"] = "compact" },
		"is too old":                  func(_, there *modelTopic) { there.own["message.timestamp.before.max.ms"] = "1000" },
		"--accept-gap":                func(here, _ *modelTopic) { here.start = here.end() },
		"foreign record":              func(_, there *modelTopic) { there.add("new") },
		"the source lacks the record": func(_, there *modelTopic) { there.add("") },
	} {
		w := newWorld(t, 1)
		w.move(cluster.MirrorCutOver, cluster.Switch{})
		here, there := w.local["a"], w.modelCluster["a"]
		here.add("new")
		prepare(here, there)
		changes, end := there.changes, there.end()
		if undone := w.move(cluster.Mirroring, cluster.Switch{}); !strings.Contains(undone, want) || there.changes != changes || there.end() != end {
			t.Errorf("want %q and no change; got %q, %d changes and %q", want, undone, there.changes-changes, there.values)
		}
	}
}

func TestRollbackFillsWhatAnApplicationHasTrimmed(t *testing.T) {
	w := newWorld(t, 1)
	w.move(cluster.MirrorCutOver, cluster.Switch{})
	here := w.local["a"]
	here.add("trimmed", "kept")
	here.start, here.own = 3, map[string]string{"retention.ms": "-1", "retention.bytes": "-1"}
	w.move(cluster.Mirroring, cluster.Switch{})
	w.want(cluster.Mirroring)
	if got := w.modelCluster["a"].values; !slices.Equal(got, []string{"old", "", "", "kept"}) {
		t.Errorf("the source has %q", got)
	}
}

func TestCutoverNeverStoresAnotherBlockAsTheOldProperties(t *testing.T) {
	w := newWorld(t, 1)
	maps.Copy(w.modelCluster["a"].own, Block)
	if undone := w.move(cluster.MirrorCutOver, cluster.Switch{}); !strings.Contains(undone, "--no-block") || w.modelCluster["a"].changes > 0 {
		t.Errorf("got %q, and %d changes", undone, w.modelCluster["a"].changes)
	}
}

// With one request for all topics, neither the block nor its undoing would ever end.
func TestSourceThatChangesTopicsSlowlyGetsSmallerRequests(t *testing.T) {
	w := newWorld(t, 1)
	w.slowAlters = true
	w.thereAndBack()
}

func TestForceNeedsNoSource(t *testing.T) {
	w := newWorld(t, 1)
	begun, err := Begin(w.mirrors, w.mirrors, cluster.MirrorCutOver, cluster.Switch{Force: true})
	if err != nil || w.Store(begun) != nil {
		t.Fatal(err)
	}
	m := w.machine()
	for m.Source = nil; w.mirrors[0].State != cluster.MirrorCutOver; {
		if err := m.Step(w.mirrors); err != nil {
			t.Fatal(err)
		}
	}
}

func TestRollbackFindsAKeyWhoseTombstoneHasExpired(t *testing.T) {
	w := newWorld(t, 1)
	here, there := w.local["a"], w.modelCluster["a"]
	here.own, there.key = map[string]string{"cleanup.policy": "compact", "delete.retention.ms": "1000"}, []byte("k")
	there.add("deleted later")
	w.move(cluster.MirrorCutOver, cluster.Switch{})
	here.batches[2] = record.NewHole(2, 3, 0)
	here.add("") // where the tombstone was
	if undone := w.move(cluster.Mirroring, cluster.Switch{}); !strings.Contains(undone, "offset 2: only the source") {
		t.Errorf("got %q", undone)
	}
	w.move(cluster.Mirroring, cluster.Switch{AcceptGap: true})
	w.want(cluster.Mirroring)
}

func TestNoBlockBeginsAfterTheDeadline(t *testing.T) {
	w := newWorld(t, 1)
	w.timeOutAt = stepBlock
	if undone := w.move(cluster.MirrorCutOver, cluster.Switch{}); !strings.Contains(undone, "step block: timed out") {
		t.Errorf("got %q", undone)
	}
	w.want(cluster.Mirroring)
}

func TestCutoverNoticesABlockThatWasLiftedDuringAnOutage(t *testing.T) {
	w := newWorld(t, 1)
	w.begin(cluster.MirrorCutOver, cluster.Switch{})
	w.runUntil(stepAccept)
	clear(w.modelCluster["a"].own)
	w.modelCluster["a"].add("later")
	w.runUntil("")
	w.want(cluster.Mirroring)
	w.wantEqualLogs()
}

func TestForceAfterARestoreStoresWhereTheLogsPart(t *testing.T) {
	w := newWorld(t, 1)
	w.begin(cluster.MirrorCutOver, cluster.Switch{})
	w.runUntil(stepAccept)
	w.local["a"] = &modelTopic{}
	w.local["b"].add("produced")
	w.move(cluster.MirrorCutOver, cluster.Switch{Force: true})
	if a, b := w.mirrors[0].Ends[0], w.mirrors[1].Ends[0]; a != 0 || b != 2 {
		t.Errorf("the cutover is at the offsets %d and %d, want 0 and 2", a, b)
	}
}

func TestCompactionDoesNotExcuseARecordWhoseOffsetAMarkerHasTaken(t *testing.T) {
	w := newWorld(t, 1)
	w.move(cluster.MirrorCutOver, cluster.Switch{})
	here := w.local["a"]
	here.own, here.key = map[string]string{"cleanup.policy": "compact"}, []byte("k")
	here.add("first", "second")
	w.modelCluster["a"].add("")
	if undone := w.move(cluster.Mirroring, cluster.Switch{}); !strings.Contains(undone, "its marker has that offset") {
		t.Errorf("got %q", undone)
	}
	w.want(cluster.MirrorCutOver)
}

func TestTopicCountsAsForcedUntilItMirrorsAgain(t *testing.T) {
	w := newWorld(t, 1)
	for range 60 {
		w.tick()
	}
	for _, to := range []cluster.MirrorState{cluster.MirrorCutOver, cluster.Mirroring} {
		force := to == cluster.MirrorCutOver
		if w.move(to, cluster.Switch{Force: force}); w.mirrors[0].State != to || w.mirrors[0].Forced != force {
			t.Fatalf("on the way to %s: %+v", to, w.mirrors[0])
		}
	}
}

func TestSuspendedMoveWaitsForItsCommand(t *testing.T) {
	w := newWorld(t, 1)
	w.begin(cluster.MirrorCutOver, cluster.Switch{})
	w.runUntil(stepBlock)
	w.mirrors[0].Switch.Suspended = true
	m := w.machine()
	for range 100 {
		_ = m.Step(w.mirrors)
		w.tick()
	}
	if changes := w.modelCluster["a"].changes; changes > 0 || !NeedsPlan(w.mirrors[0]) {
		t.Fatalf("%d changes at the source; the move is %+v", changes, w.mirrors[0].Switch)
	}
	w.move(cluster.MirrorCutOver, cluster.Switch{})
	w.want(cluster.MirrorCutOver)
}

// A rollback continues from a sequence at or just below the last one, and goes on with 0.
func TestSequenceOfARollbackWraps(t *testing.T) {
	for below := range int32(3) {
		w := newWorld(t, 1)
		w.move(cluster.MirrorCutOver, cluster.Switch{})
		w.local["a"].add("first", "b", "c", "", "d")
		w.begin(cluster.Mirroring, cluster.Switch{})
		// The first write is replaced by one with a preset sequence, and its sender crashes.
		w.beforeWrite = func() {
			writer, there := w.mirrors[0].Writer, w.modelCluster["a"]
			producer := record.Producer{ID: writer.RecordsID, Epoch: writer.Epoch}
			there.sequences[producer] = math.MaxInt32 - below
			producer.Sequence, w.beforeWrite = math.MaxInt32-below, nil
			b := record.Builder{Producer: &producer}
			b.Add(modelTimeMs, nil, []byte("first"))
			batch, _ := b.Build(0)
			if _, err := w.Produce(Partition{Topic: "a"}, batch); err != nil {
				t.Fatal(err)
			}
			panic(errCrash)
		}
		w.runUntil("")
		w.want(cluster.Mirroring)
		w.wantEqualLogs()
		if all := w.modelCluster["a"].batches; all[len(all)-1].BaseSequence() != 2-below {
			t.Errorf("the last batch has sequence %d, want %d", all[len(all)-1].BaseSequence(), 2-below)
		}
	}
}
