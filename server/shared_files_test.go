package server

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"tidewater/broker/admin"
	"tidewater/broker/replicas/datadir"
	"tidewater/internal/record"
)

// largeBatches of each of two topics are enough for the journal to release its first shared file.
const largeBatches = 80

// largeValue is a value of half a megabyte that repeats its topic and offset.
func largeValue(topic string, offset int) []byte {
	unit := fmt.Appendf(nil, "<%s %d>", topic, offset)
	return bytes.Repeat(unit, (512<<10)/len(unit))
}

// withSharedFile starts a broker with the topics "kept" and "deleted", whose batches take turns in
// a released shared file. Its disk is so small that sweeps free space at once.
func withSharedFile(t *testing.T, cfg *Config) *node {
	small(cfg, 2<<30)
	n := openNode(t, *cfg)
	if !n.dirs[0].Disk.Sparse() {
		t.Fatal("the file system of the temporary directory cannot punch holes")
	}
	for _, topic := range []string{"kept", "deleted"} {
		n.topic(topic, 1, map[string]string{"segment.bytes": fmt.Sprint(16 << 20)})
		if err := n.moveReplicas(topic, n.dirs[0].Path, 0); err != nil {
			t.Fatal(err)
		}
		n.liesIn(topic, 0, 1)
	}
	for offset := range largeBatches {
		for _, topic := range []string{"kept", "deleted"} {
			until(t, "produce", func() error {
				code := n.produce(topic, 0, batchOf(t, nil, largeValue(topic, offset))).ErrorCode
				return unless(code == 0, fmt.Sprint("error code ", code))
			})
		}
	}
	n.untilShared("kept", true)
	n.untilShared("deleted", true)
	return n
}

// untilShared waits until released files have bytes of a topic, or until none has.
func (n *node) untilShared(topic string, want bool) {
	n.t.Helper()
	until(n.t, fmt.Sprintf("shared files have bytes of %s: %t", topic, want), func() error {
		names, _ := filepath.Glob(filepath.Join(n.cfg.DataDir, datadir.JournalDir, "*.shared"))
		has := false
		for _, name := range names {
			b, _ := os.ReadFile(name) // a sweep may have removed it
			has = has || bytes.Contains(b, []byte("<"+topic+" "))
		}
		return unless(has == want, "not yet")
	})
}

func (n *node) mustHoldLarge(topic string) {
	n.t.Helper()
	var values []string
	until(n.t, "read "+topic, func() (err error) {
		values, err = n.read(topic, 0, 0)
		return err
	})
	if len(values) != largeBatches {
		n.t.Fatalf("%s has %d records, want %d", topic, len(values), largeBatches)
	}
	for offset, v := range values {
		if v != string(largeValue(topic, offset)) {
			n.t.Fatalf("%s has another value at offset %d", topic, offset)
		}
	}
}

// Large batches are in no segment file, and count for their partition. A deleted topic leaves the
// shared files, and so does a replica that moves to another directory.
func TestLargeBatchesStayInSharedFiles(t *testing.T) {
	cfg := twoDirs(t)
	n := withSharedFile(t, &cfg)
	n.close()
	n = openNode(t, cfg)
	own, all := int64(0), int64(largeBatches*len(largeValue("kept", 0)))
	names, _ := filepath.Glob(filepath.Join(cfg.DataDir, datadir.PartitionsDir, "kept-*", "*"))
	for _, name := range names {
		if info, err := os.Stat(name); err == nil {
			own += info.Size()
		}
	}
	if local := n.part("kept").LocalBytes(); own > all/4 || local < all*99/100 {
		t.Errorf("of %d bytes, the partition's folder has %d, and the partition reports %d", all, own, local)
	}
	n.delete("deleted")
	n.untilShared("deleted", false)
	n.mustHoldLarge("kept")

	if err := n.moveReplicas("kept", n.dirs[1].Path, 0); err != nil {
		t.Fatal(err)
	}
	n.liesIn("kept", 1, 1)
	n.untilShared("kept", false)
	n.close()
	openNode(t, cfg).mustHoldLarge("kept")
}

// While an operator has moved a replica's folder away, it is set aside, and its batches stay in the
// shared files. With the planted fault they do not, which shows that the sweeps reach them in this
// test.
func TestSharedFilesKeepAReplicaThatIsSetAside(t *testing.T) {
	for _, planted := range []bool{false, true} {
		t.Run(fmt.Sprint("planted fault ", planted), func(t *testing.T) {
			cfg := testConfig(t.TempDir())
			n := withSharedFile(t, &cfg)
			id := record.PartitionID{Topic: n.controller.View().TopicByName("kept").ID}
			n.close()
			folder, away := filepath.Join(cfg.DataDir, datadir.PartitionFolder("kept", id)), filepath.Join(t.TempDir(), "away")
			if err := os.Rename(folder, away); err != nil {
				t.Fatal(err)
			}
			cfg.replicasFault.SweepSetAside = planted
			n = openNode(t, cfg)
			if problems := fmt.Sprint(n.problemsOfKind(admin.ProblemReplica)); !strings.Contains(problems, "is missing, and has the records from offset 0") {
				t.Fatalf("the problems are %s", problems)
			}
			n.delete("deleted")
			n.untilShared("deleted", false) // so the sweeps have seen both topics
			n.untilShared("kept", !planted)
			n.close()
			if err := os.Rename(away, folder); err != nil {
				t.Fatal(err)
			}
			if !planted {
				openNode(t, cfg).mustHoldLarge("kept")
			}
		})
	}
}

// hasSharedFile reports whether the header of a journal file has the flag of shared files.
func (n *node) hasSharedFile() bool {
	const flagsAt = 56 // docs/formats/journal.md
	names, _ := filepath.Glob(filepath.Join(n.cfg.DataDir, datadir.JournalDir, "*"))
	return slices.ContainsFunc(names, func(name string) bool {
		b, _ := os.ReadFile(name)
		return bytes.HasPrefix(b, []byte("TWJOURNL")) && b[flagsAt]&1 != 0
	})
}
