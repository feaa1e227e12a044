package offline

import (
	"os"
	"path/filepath"
	"slices"
	"testing"

	"tidewater/broker/cluster"
	"tidewater/broker/replicas/datadir"
)

// Shows that the start after a crash at any step of a join finds nothing of the read replica, and
// that a Join never deletes the files of another cluster.
func TestSwitchToJoinContinuesAfterACrash(t *testing.T) {
	replica, promoted, other := cluster.FormatID([16]byte{1}), cluster.FormatID([16]byte{2}), cluster.FormatID([16]byte{3})
	staged := func(id string) string {
		dir := t.TempDir()
		for _, folder := range []string{PromoteDir, datadir.JournalDir, datadir.ControllerDir, datadir.PartitionsDir} {
			check(t, os.Mkdir(filepath.Join(dir, folder), 0o700))
		}
		check(t, os.WriteFile(filepath.Join(dir, datadir.JournalEndFile), nil, 0o600))
		check(t, datadir.Identity{Cluster: id, Incarnation: 1}.Save(dir))
		join := Join{Version: joinVersion, Replica: replica, Addr: "a:1", Report: PromoteReport{Restore: &RestoreReport{ClusterID: promoted}}}
		check(t, join.Stage(dir))
		return dir
	}
	for done := range len(joinSteps("")) + 1 {
		dir := staged(replica)
		check(t, runSteps(joinSteps(dir)[:done]))
		j, err := SwitchToJoin(dir)
		left, _ := filepath.Glob(filepath.Join(dir, "[a-z]*"))
		if err != nil || j == nil || !slices.Equal(left, []string{filepath.Join(dir, JoinFile)}) {
			t.Fatalf("after %d steps: %+v, %v; the directory has %v", done, j, err, left)
		}
	}
	t.Logf("crash points: %d", len(joinSteps(""))+1)
	for _, id := range []string{promoted, other} {
		dir := staged(id)
		if j, err := SwitchToJoin(dir); err != nil || (j != nil) != (id == promoted) || !exists(filepath.Join(dir, datadir.JournalDir)) {
			t.Errorf("a directory of cluster %s: %+v, %v", id, j, err)
		}
	}
}
