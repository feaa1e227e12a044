package offline

import (
	"os"
	"path/filepath"
	"slices"
	"testing"

	"tidewater/broker/cluster"
	"tidewater/broker/replicas/datadir"
)

// Shows that the start after a crash at any step of the switch finds the restored cluster, and
// nothing of the read replica.
func TestSwitchToPromotedContinuesAfterACrash(t *testing.T) {
	for done, all := 0, 1; done <= all; done++ {
		dir := t.TempDir()
		staged := filepath.Join(dir, PromoteDir)
		for _, folder := range []string{PromoteDir, datadir.JournalDir, datadir.ControllerDir, datadir.PartitionsDir} {
			check(t, os.Mkdir(filepath.Join(dir, folder), 0o700))
		}
		check(t, os.WriteFile(filepath.Join(dir, datadir.JournalEndFile), nil, 0o600))
		check(t, datadir.Identity{Cluster: cluster.FormatID([16]byte{1}), Incarnation: 1}.Save(dir))
		source := cluster.FormatID([16]byte{2})
		check(t, datadir.Identity{Cluster: source, Incarnation: 2}.Save(staged))
		check(t, (&RestorePlan{NextProducerID: 7}).Save(staged))
		if p, err := SwitchToPromoted(dir); p != nil || err != nil || !exists(filepath.Join(dir, datadir.JournalDir)) {
			t.Fatalf("a promote that is not staged changes the directory: %v, %v", p, err)
		}
		promotion := Promotion{Report: PromoteReport{Restore: &RestoreReport{ClusterID: source, Incarnation: 2}}, Offsets: []GroupOffsets{{Group: "g"}}}
		check(t, promotion.Stage(dir))

		steps := switchSteps(dir)
		all = len(steps)
		check(t, runSteps(steps[:done]))
		p, err := SwitchToPromoted(dir)
		if err != nil || p == nil || len(p.Offsets) != 1 {
			t.Fatalf("after %d steps: %+v, %v", done, p, err)
		}
		if plan, err := LoadRestorePlan(dir); err != nil || plan == nil || plan.NextProducerID != 7 {
			t.Fatalf("after %d steps the plan is %+v, %v", done, plan, err)
		}
		left, _ := filepath.Glob(filepath.Join(dir, "[a-z]*"))
		for i := range left {
			left[i] = filepath.Base(left[i])
		}
		if want := []string{datadir.IdentityFile, PromoteFile, RestoreFile}; !slices.Equal(left, want) {
			t.Fatalf("after %d steps the directory has %v, want %v", done, left, want)
		}
		if done == all {
			t.Logf("crash points: %d", all+1)
		}
	}
}

// Shows that a failback that crashed at any step of its moves goes on, reports the same, and loses
// no file.
func TestFailbackContinuesAfterACrash(t *testing.T) {
	names := []string{datadir.JournalDir, datadir.PartitionsDir, datadir.JournalEndFile, datadir.IdentityFile}
	// Before step 2 no journal has moved, and a failback begins again.
	for done, all := 2, 3; done < all; done++ {
		dirs := []string{t.TempDir(), t.TempDir()}
		for _, dir := range dirs {
			for _, name := range names {
				check(t, os.WriteFile(filepath.Join(dir, name), nil, 0o600))
			}
			check(t, datadir.Identity{Cluster: cluster.FormatID([16]byte{1}), Incarnation: 3, InBucket: true}.Save(dir))
		}
		first := dirs[1]
		check(t, os.Mkdir(filepath.Join(first, "failback-3"), 0o700))
		check(t, os.WriteFile(filepath.Join(first, "failback-3", failbackReportFile), []byte(`{"version":1,"files":[{"topic":"t"}]}`), 0o600))
		steps := asideSteps(dirs, "failback-3")
		all = len(steps)
		check(t, runSteps(steps[:done]))

		report, err := Failback(t.Context(), FailbackConfig{Dirs: datadir.Config{First: first, More: dirs[:1]}})
		if err != nil || len(report.Files) != 1 {
			t.Fatalf("after %d steps: %+v, %v", done, report, err)
		}
		for _, dir := range dirs {
			for _, name := range names {
				if exists(filepath.Join(dir, name)) || !exists(filepath.Join(dir, "failback-3", "old", name)) {
					t.Fatalf("after %d steps %s has not moved", done, name)
				}
			}
		}
		if done == all-1 {
			t.Logf("crash points: %d", all-2)
		}
	}
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
