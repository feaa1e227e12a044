package server

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"tidewater/broker/cluster"
	"tidewater/broker/replicas/datadir"
	"tidewater/internal/disk"
	"tidewater/internal/record"
)

// blockFolder puts a file in the place of a replica's folder, so that the replica cannot be opened.
// The result undoes that.
func blockFolder(t *testing.T, dir, topic string, id record.PartitionID) (repair func()) {
	t.Helper()
	folder, away := filepath.Join(dir, datadir.PartitionFolder(topic, id)), filepath.Join(t.TempDir(), "away")
	if err := errors.Join(os.MkdirAll(folder, 0o700), os.Rename(folder, away), os.WriteFile(folder, nil, 0o600)); err != nil {
		t.Fatal(err)
	}
	return func() {
		if err := errors.Join(os.Remove(folder), os.Rename(away, folder)); err != nil {
			t.Fatal(err)
		}
	}
}

// Partitions that cannot be opened fail neither a start nor a shutdown. They refuse records, and
// the status names them. One that is repaired has all its records, and one that is deleted leaves
// nothing.
func TestPartitionThatCannotBeOpenedIsSetAside(t *testing.T) {
	t.Parallel()
	cfg := testConfig(t.TempDir())
	n := openNode(t, cfg)
	ids := map[string]record.PartitionID{}
	for _, name := range []string{"repaired", "deleted", "healthy"} {
		ids[name] = record.PartitionID{Topic: n.topic(name, 1, nil)}
		n.fill(name, 0, 0, 3)
	}
	n.close()
	repair := blockFolder(t, cfg.DataDir, "repaired", ids["repaired"])
	blockFolder(t, cfg.DataDir, "deleted", ids["deleted"])
	openNode(t, cfg).close()

	n = openNode(t, cfg)
	n.fill("healthy", 0, 3, 5)
	wantCode(t, "produce", n.produce("repaired", 0, batchOf(t, nil, []byte("refused"))).ErrorCode, kerr.KafkaStorageError)
	if found := n.partitions.Aside.Problems(); len(found) != 2 || !strings.Contains(found[0].Cause+found[1].Cause, "repaired-0 is set aside") {
		t.Errorf("problems: %v", found)
	}
	repair()
	n.delete("deleted")
	until(t, "no replica is set aside", func() error { return unless(len(n.partitions.Aside.Problems()) == 0, "one is") })
	n.mustHold("repaired", 0, 3)
	if left := n.dirs[0].Host.Unstarted(); len(left) > 0 || exists(filepath.Join(cfg.DataDir, datadir.PartitionFolder("deleted", ids["deleted"]))) {
		t.Errorf("the deleted topic has left its folder, or the groups %v", left)
	}
}

// withoutFolder is a disk that cannot create the folders of one topic.
type withoutFolder struct {
	disk.FS
	topic string
}

func (d withoutFolder) MkdirAll(dir string) error {
	if strings.Contains(dir, d.topic) {
		return syscall.EMFILE
	}
	return d.FS.MkdirAll(dir)
}

// A restored partition that cannot be opened at the first start still begins where the restore has
// left it. Without the restore's plan it would begin empty, and use its offsets a second time.
func TestRestoredPartitionThatIsSetAsideKeepsItsRecords(t *testing.T) {
	w := newWorld(t)
	old := openNode(t, w.config())
	old.topic("blocked", 1, tiered())
	old.fill("blocked", 0, 0, 5)
	old.flush()
	old.close()
	cfg := w.config()
	if _, err := Restore(t.Context(), cfg, takeOver, nil); err != nil {
		t.Fatal(err)
	}
	blocked := cfg
	blocked.disk = func(d disk.FS) disk.FS { return withoutFolder{d, "blocked"} }
	n := openNode(t, blocked)
	n.topic("other", 1, nil) // the controller's loop has looked at the plan when this topic has a leader
	n.fill("other", 0, 0, 1)
	n.close()
	n = openNode(t, cfg)
	n.fill("blocked", 0, 5, 6)
	n.mustHold("blocked", 0, 6)
}

// A broker does not start without a partition of the groups' offsets.
func TestPartitionOfAnInternalTopicIsNotSkipped(t *testing.T) {
	t.Parallel()
	cfg := testConfig(t.TempDir())
	n := openNode(t, cfg)
	n.topic("t", 1, nil)
	offsets := kadm.Offsets{}
	offsets.AddOffset("t", 0, 0, -1)
	if err := n.admin.CommitAllOffsets(t.Context(), "g", offsets); err != nil {
		t.Fatal(err)
	}
	id := record.PartitionID{Topic: n.controller.View().TopicByName(cluster.ConsumerOffsetsTopic).ID}
	n.close()
	blockFolder(t, cfg.DataDir, cluster.ConsumerOffsetsTopic, id)
	b, err := Open(t.Context(), cfg, slogOf(&logged{}))
	if err == nil {
		err = b.Close()
	}
	if err == nil || !strings.Contains(err.Error(), cluster.ConsumerOffsetsTopic+"-0") {
		t.Errorf("start: %v", err)
	}
}
