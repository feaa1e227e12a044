package server

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/broker/replicas/datadir"
	"tidewater/recovery/offline"
)

// savedValues returns the values in the files of a failback, by topic.
func savedValues(t *testing.T, report *offline.FailbackReport) map[string][]string {
	t.Helper()
	values := map[string][]string{}
	for _, f := range report.Files {
		text, err := os.ReadFile(f.Path)
		if err != nil {
			t.Fatal(err)
		}
		name := f.Topic
		if f.Transactional {
			name += ", committed"
		}
		if f.Undecided {
			name += ", undecided"
		}
		for line := range bytes.Lines(text) {
			var r offline.SavedRecord
			if err := json.Unmarshal(line, &r); err != nil {
				t.Fatal(err)
			}
			values[name] = append(values[name], string(r.Value))
		}
	}
	return values
}

// A source loses its way to the bucket and keeps acking, while a replica takes over. Shows that the
// promote needs TakeOver, and that a failback saves exactly what readers of the new cluster do not
// get.
func TestFailbackSavesWhatOnlyTheOldClusterHas(t *testing.T) {
	w := newWorld(t)
	cfg := w.config()
	cfg.MoreDataDirs = []string{t.TempDir()}
	old := openNode(t, cfg)
	old.topic("t", 1, tiered())
	old.topic("txn", 1, tiered())
	old.topic("local", 1, nil)
	old.fill("t", 0, 0, 3)
	old.fill("local", 0, 0, 1)
	endTransaction(t, old.beginWith("a", "txn", "in both"), kgo.TryCommit)
	spanning := old.beginWith("b", "txn", "aborted by the promote")
	old.untilInBucket()
	replica := openNode(t, w.replicaConfig())

	w.way.all(cut)
	endTransaction(t, spanning, kgo.TryCommit)
	old.fill("t", 0, 3, 5)
	endTransaction(t, old.beginWith("c", "txn", "aborted"), kgo.TryAbort)
	old.beginWith("d", "txn", "open")
	old.topic("new", 1, tiered())
	old.fill("new", 0, 0, 1)
	until(t, "the markers are written", func() error { return markersWritten(old, "txn", 7) })
	_, err := Failback(t.Context(), old.cfg, old.log)
	wantRefusal(t, err, "stop this broker")
	old.close()
	direct := old.cfg
	direct.Bucket = replica.cfg.Bucket
	_, err = Failback(t.Context(), direct, old.log)
	wantRefusal(t, err, "nothing to fail back from")

	o := offline.PromoteOptions{Wait: time.Millisecond, WithoutTopics: []string{"local"}}
	wantRefusal(t, replica.tryPromote(o), "does not answer", "--take-over")
	o.TakeOver = true
	n, promoted := replica.promote(o)
	if promoted.Complete || promoted.Restore.NewestTail.IsZero() {
		t.Errorf("the report is %+v", promoted)
	}
	n.fill("t", 0, 3, 10) // other records get the same offsets
	_, err = Open(t.Context(), direct, old.log)
	wantRefusal(t, err, "promoted elsewhere", "replica failback")
	asReplica := direct
	asReplica.Replica, asReplica.MoreDataDirs = true, nil
	_, err = Open(t.Context(), asReplica, old.log)
	wantRefusal(t, err, "replica failback")

	report, err := Failback(t.Context(), direct, old.log)
	if err != nil {
		t.Fatal(err)
	}
	want := map[string][]string{
		"t": {value(0, 3), value(0, 4)}, "local": {value(0, 0)}, "new": {value(0, 0)},
		"txn, committed": {"aborted by the promote"}, "txn, undecided": {"open"},
	}
	if got := savedValues(t, report); !maps.EqualFunc(got, want, slices.Equal) || report.Whole || len(report.Gaps) > 0 {
		t.Errorf("saved %q, want %q; report %+v", got, want, report)
	}
	_, err = Failback(t.Context(), direct, old.log)
	wantRefusal(t, err, "is done", "report.json")

	// The broker's usual command founds no cluster, neither before nor after a read replica has run.
	usual := direct
	usual.MoreDataDirs = nil
	_, err = Open(t.Context(), usual, old.log)
	wantRefusal(t, err, "does not found a new cluster", "tidewater replica")
	openNode(t, asReplica).close()
	_, err = Open(t.Context(), usual, old.log)
	wantRefusal(t, err, "does not found a new cluster", "tidewater replica")

	// The old directory takes over again, from a cluster that runs.
	o = patient()
	o.WithoutTopics = []string{"local"}
	back, promoted := openNode(t, asReplica).promote(o)
	back.fill("t", 0, 10, 12)
	back.mustHold("t", 0, 12)
	n.close()
	if report, err = Failback(t.Context(), n.cfg, n.log); err != nil || len(report.Files) > 0 || !promoted.Complete {
		t.Errorf("after a promote without loss (%+v) the failback has %+v, %v", promoted, report, err)
	}
}

// markersWritten fails while partition 0 of a topic has fewer offsets than want.
func markersWritten(n *node, topic string, want int) error {
	values, err := n.read(topic, 0, 0)
	if err == nil && len(values) < want {
		err = errors.New("the log has only " + strings.Join(values, ", "))
	}
	return err
}

// Brokers that restart together after a failback found no cluster, not even with a broker whose
// directory is empty. A restore works on such a directory, and the others then join its cluster.
func TestBrokersOnlyJoinAfterAFailback(t *testing.T) {
	w := newWorld(t)
	source := openNode(t, w.config())
	source.topic("t", 1, tiered())
	source.fill("t", 0, 0, 3)
	source.untilInBucket()
	source.close()
	cfgs := threeOf(t, func(string) Config { return w.config() })
	for _, cfg := range cfgs[1:] { // node 1 would be the founder
		folder := filepath.Join(cfg.DataDir, "failback-1")
		if err := errors.Join(os.Mkdir(folder, 0o700), os.WriteFile(filepath.Join(folder, "report.json"), []byte("{}"), 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	ended := make(chan error, len(cfgs))
	logs := []*logged{{}, {}, {}}
	for i, cfg := range cfgs {
		go func() {
			b, err := Open(ctx, cfg, slogOf(logs[i]))
			if err == nil {
				_ = b.Close() // the test fails anyway
			}
			ended <- err
		}()
	}
	for _, l := range logs {
		until(t, "the broker says why it waits", func() error { return unless(l.count("does not found a new cluster") > 0, l.tail()) })
	}
	stop()
	for range cfgs {
		wantRefusal(t, <-ended, "join a cluster")
	}

	if _, err := Restore(t.Context(), cfgs[1], takeOver, nil); err != nil {
		t.Fatal(err)
	}
	openNode(t, cfgs[1]).mustHold("t", 0, 3)
	joined := openNode(t, cfgs[2])
	if joined.ClusterID() != source.ClusterID() {
		t.Errorf("the broker is in cluster %s, want %s", joined.ClusterID(), source.ClusterID())
	}
	joined.close()
	openNode(t, cfgs[2])
}

// Shows that a failback names a journal that it cannot read, keeps the files of that directory, and
// saves the records of the other one. The first directory also has the controller's log.
func TestUnreadableJournalStopsOnlyItsDirectory(t *testing.T) {
	for damaged, damage := range []func(journal string) error{
		func(journal string) error {
			return os.WriteFile(filepath.Join(journal, "..", datadir.JournalEndFile), []byte("damaged"), 0o600)
		},
		os.RemoveAll,
	} {
		t.Run(fmt.Sprint("directory ", damaged), func(t *testing.T) {
			w := newWorld(t)
			cfg := w.config()
			cfg.MoreDataDirs = []string{t.TempDir()}
			dirs, topics := []string{cfg.DataDir, cfg.MoreDataDirs[0]}, []string{"a-1", "b-1", "c-1", "d-1"}
			old := openNode(t, cfg)
			for _, topic := range topics {
				old.topic(topic, 1, nil)
				old.fill(topic, 0, 0, 1)
			}
			old.flush()
			old.close()
			w.restore()
			if err := damage(filepath.Join(dirs[damaged], datadir.JournalDir)); err != nil {
				t.Fatal(err)
			}
			report, err := Failback(t.Context(), old.cfg, old.log)
			if err != nil {
				t.Fatal(err)
			}
			saved, unread := savedValues(t, report), strings.Join(report.Unread, "\n")
			for _, topic := range topics {
				aside, _ := filepath.Glob(filepath.Join(dirs[damaged], "failback-1", "old", datadir.PartitionsDir, topic+"-0~*"))
				if lost := len(aside) > 0; lost != strings.Contains(unread, topic+"-0: ") || lost == slices.Equal(saved[topic], []string{value(0, 0)}) {
					t.Errorf("%s has the files %v in the damaged directory; saved %q, unread %q", topic, aside, saved, unread)
				}
			}
			if len(saved) == 0 || len(saved) == len(topics) || !strings.Contains(fmt.Sprint(report.UnreadJournals), dirs[damaged]) {
				t.Errorf("the report is %+v", report)
			}
		})
	}
}
