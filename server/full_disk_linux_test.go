package server

import (
	"bytes"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/broker/replicas/datadir"
	"tidewater/internal/disk"
)

// ownFileSystem returns a directory on a new file system of 256 MiB. That needs a mount namespace,
// so the test runs again in a child process. In the parent, ownFileSystem returns "" afterwards.
func ownFileSystem(t *testing.T) string {
	const variable = "TIDEWATER_TEST_MOUNT"
	if dir := os.Getenv(variable); dir != "" {
		if err := syscall.Mount("none", dir, "tmpfs", 0, "size=256m"); err != nil {
			t.Skip(err)
		}
		return dir
	}
	child := exec.CommandContext(t.Context(), os.Args[0], "-test.v", "-test.run=^"+t.Name()+"$")
	child.Env = append(os.Environ(), variable+"="+t.TempDir())
	child.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWUSER | syscall.CLONE_NEWNS,
		UidMappings: []syscall.SysProcIDMap{{HostID: os.Getuid(), Size: 1}}, GidMappings: []syscall.SysProcIDMap{{HostID: os.Getgid(), Size: 1}}}
	switch out, err := child.CombinedOutput(); {
	case child.Process == nil || bytes.Contains(out, []byte("--- SKIP")):
		t.Skipf("this machine allows no private mounts: %v %s", err, out)
	case err != nil:
		t.Fatalf("%v: %s", err, out)
	}
	return ""
}

// takeAllSpace writes a file until the file system has no block left.
func takeAllSpace(t *testing.T, dir string) {
	f, err := os.CreateTemp(dir, "other")
	for block := make([]byte, 1<<20); err == nil; {
		_, err = f.Write(block)
	}
	if _ = f.Close(); !errors.Is(err, syscall.ENOSPC) {
		t.Fatal(err)
	}
}

// Another file takes the last byte of a real file system, before each of two starts. The broker
// starts, refuses records, serves a group, ends a transaction, and deletes a topic.
func TestHotPathNeedsNoFreeSpace(t *testing.T) {
	t.Parallel()
	dir := ownFileSystem(t)
	if dir == "" {
		return
	}
	cfg := testConfig(filepath.Join(dir, "data"))
	cfg.disk, cfg.journalFileBytes = nil, 4<<20
	n := openNode(t, cfg)
	n.topic("big", 1, nil)
	n.topic("t", 1, nil)
	n.commitAt("g", "t", 0)
	open := n.beginWith("app", "t", "last")
	for range 64 {
		n.produce("big", 0, batchOf(t, nil, make([]byte, 900<<10)))
	}
	until(t, "the records have left the journal, which keeps its space", func() error {
		released, _ := filepath.Glob(filepath.Join(cfg.DataDir, datadir.JournalDir, "*.shared"))
		return errors.Join(n.seal(), unless(partitionBytes(cfg.DataDir)+int64(len(released))*cfg.journalFileBytes > 40<<20, "not yet"))
	})
	until(t, "the reserve exists", func() error { return unless(exists(filepath.Join(cfg.DataDir, disk.ReserveFile)), "not yet") })
	for i := range int64(2) {
		n.close()
		takeAllSpace(t, dir)
		n = openNode(t, n.cfg)
		until(t, "records are refused", func() error {
			return unless(n.produce("big", 0, batchOf(t, nil, make([]byte, 100<<10))).ErrorCode == kerr.KafkaStorageError.Code, "not yet")
		})
		until(t, "the group has its offset", func() error { return n.committed("g", "t", i) })
		n.commitAt("g", "t", i+1)
	}
	endTransaction(t, open, kgo.TryCommit)
	if got := n.committedUpTo("t", "last"); len(got) != 1 {
		t.Errorf("the transaction has committed %q", got)
	}
	n.delete("big")
	until(t, "records are accepted", func() error { return code(n.produce("t", 0, batchOf(t, nil, []byte("more"))).ErrorCode) })
}
