package server

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"

	"tidewater/broker/admin"
	"tidewater/broker/cluster"
	"tidewater/internal/record"
	"tidewater/recovery/offline"
	"tidewater/tiering/manifest"
)

// untilInBucket waits until the newest cut holds all that is committed of tiered topics, and the
// newest metadata has all topics. A cut may have a topic that was created after its metadata.
func (n *node) untilInBucket() {
	n.t.Helper()
	until(n.t, "the bucket has it", func() error {
		cut, err := manifest.NewestCut(n.t.Context(), n.bucket.Store(), n.bucket.Layout())
		if err != nil {
			return err
		}
		ends := map[record.PartitionID]record.Offset{}
		for _, e := range cut.Ends {
			ends[e.Partition] = e.End
		}
		for _, h := range n.partitions.All() {
			o, err := h.Offsets()
			if err != nil {
				return err
			}
			if h.Tiered() && !h.CopyDisabled() && ends[h.ID()] < o.HighWatermark {
				return fmt.Errorf("cut %d holds %s to %d of %d", cut.Number, h.Name(), ends[h.ID()], o.HighWatermark)
			}
		}
		m, err := manifest.NewestMetadata(n.t.Context(), n.bucket.Store(), n.bucket.Layout())
		if err != nil {
			return err
		}
		saved, err := cluster.DecodeView(m.Blob)
		if err != nil {
			return err
		}
		for _, topic := range n.controller.View().Topics() {
			if saved.Topic(topic.ID) == nil {
				return fmt.Errorf("metadata %d lacks topic %s", m.Number, topic.Name)
			}
		}
		return nil
	})
}

// takeOver has the options of a restore that does not wait until the old cluster is quiet.
var takeOver = offline.RestoreOptions{TakeOver: true}

// takeOverAt is takeOver for a part of the cluster, or a past time.
func takeOverAt(scope offline.Scope) offline.RestoreOptions {
	return offline.RestoreOptions{TakeOver: true, Scope: scope}
}

// restore brings the bucket's cluster into a new directory.
func (w *world) restore() (Config, *offline.RestoreReport) {
	w.t.Helper()
	cfg := w.config()
	report, err := Restore(w.t.Context(), cfg, takeOver, nil)
	if err != nil {
		w.t.Fatal(err)
	}
	return cfg, report
}

// Shows that a cluster whose disk is lost goes on from the bucket: records, group offsets,
// producers' state, quotas, properties of groups and the table; and that the old one, should it
// still run, acks nothing tiered any more, says so once, and does not start again. Topics that are
// not tiered are its own still.
func TestRestoreContinuesAndFencesTheOldCluster(t *testing.T) {
	w := newWorld(t)
	cfg := w.config()
	old := openNode(t, cfg)
	old.clients().SetQuota("app", "consumer_byte_rate", 1e9)
	old.clients().SetGroup("g", "consumer.heartbeat.interval.ms", "7000")
	old.topic("t", 2, withTable())
	old.topic("plain", 1, nil)
	old.fill("t", 1, 0, 10)
	old.fill("t", 0, 0, 20)
	if err := old.seal(); err != nil {
		t.Fatal(err)
	}
	producer := &record.Producer{ID: 1000}
	first := old.produce("t", 0, batchOf(t, producer, []byte("once")))
	if first.ErrorCode != 0 {
		t.Fatal(code(first.ErrorCode))
	}
	until(t, "a group commits", func() error { return old.commitOffset("g", "t", 7) })
	until(t, "a group commits", func() error { return old.commitOffset("g", "plain", 2) })
	until(t, "a group commits", func() error { return old.commitOffset("ahead", "t", 1000) })
	until(t, "the table is there", func() error { return old.agrees("t", 31) })
	old.untilInBucket()

	newCfg, report := w.restore()
	if report.ClusterID != old.ClusterID() || report.Source != 1 || report.Incarnation != 2 {
		t.Errorf("report %+v of cluster %s", report, old.ClusterID())
	}
	until(t, "the old cluster is fenced", func() error {
		p := old.produce("t", 0, batchOf(t, nil, []byte("lost")))
		if p.ErrorCode == 0 {
			return fmt.Errorf("record %d is acked", p.BaseOffset)
		}
		wantCode(t, "produce to a fenced cluster", p.ErrorCode, kerr.NotLeaderForPartition)
		return nil
	})
	old.fill("plain", 0, 0, 3)
	if told := old.logged.count("a newer incarnation of this cluster owns the bucket; tiered"); told != 1 {
		t.Errorf("the log tells %d times that the cluster is fenced", told)
	}
	if p := old.problemsOfKind(admin.ProblemBucket); len(p) != 1 || !strings.Contains(p[0].Cause, "restored elsewhere") ||
		old.values("bucket_fenced")[""] != 1 {
		t.Errorf("the status of the fenced cluster lists %+v", p)
	}
	if err := old.Readiness(); err != nil {
		t.Errorf("a fenced cluster, which still serves reads, is not ready: %v", err)
	}
	old.close()
	refused(t, cfg, manifest.ErrFenced, "incarnation 2", "incarnation 1")

	n := openNode(t, newCfg)
	if n.ClusterID() != report.ClusterID {
		t.Errorf("restored cluster is %s, was %s", n.ClusterID(), report.ClusterID)
	}
	if got := n.quota("app"); got != "[consumer_byte_rate=1000000000.000000]" {
		t.Errorf("the quota is %s", got)
	}
	if got := n.heartbeat("g"); got != 7000 {
		t.Errorf("members of the group are to be heard every %d ms", got)
	}
	n.mustHold("t", 1, 10)
	n.sameAgain("t", first.BaseOffset, producer)
	until(t, "the group's offset is back", func() error { return n.committed("g", "t", 7) })
	until(t, "an offset above the log is lowered to its end", func() error { return n.committed("ahead", "t", int64(first.BaseOffset+1)) })
	// A topic that was not in the bucket starts empty, so its groups must start at 0.
	until(t, "the group's offset in an empty topic is 0", func() error { return n.committed("g", "plain", 0) })
	n.fill("t", 1, 10, 20)
	n.mustHold("t", 1, 20)
	until(t, "the table goes on", func() error { return n.agrees("t", 41) })
	n.close()
	n = openNode(t, newCfg)
	n.mustHold("t", 1, 20)
}

// A restored partition without records is one that was never archived. It is not one whose archive
// was forgotten: the next leader would begin that again, and for a moment the bucket would name
// nothing.
func TestEmptyPartitionIsRestoredAsNew(t *testing.T) {
	w := newWorld(t)
	old := openNode(t, w.config())
	old.topic("t", 2, coldOnly())
	old.fill("t", 1, 0, 1)
	old.untilInBucket()
	old.close()
	cfg, _ := w.restore()
	n := openNode(t, cfg)
	h, err := n.partitions.Get(record.PartitionID{Topic: n.controller.View().TopicByName("t").ID})
	if err != nil {
		t.Fatal(err)
	}
	if end, number := h.Archived(); end != 0 || number != 0 {
		t.Errorf("archived up to %d by manifest %d", end, number)
	}
}

// Shows that a restore is refused, by what is wrong: a directory of a cluster,
// a bucket without one.
func TestRestoreIsRefusedByName(t *testing.T) {
	w := newWorld(t)
	empty := w.config()
	_, err := Restore(t.Context(), empty, offline.RestoreOptions{}, nil)
	if err == nil || !strings.Contains(err.Error(), "holds nothing to restore") {
		t.Errorf("restore from an empty bucket: %v", err)
	}
	cfg := w.config()
	openNode(t, cfg).close()
	_, err = Restore(t.Context(), cfg, offline.RestoreOptions{}, nil)
	if err == nil || !strings.Contains(err.Error(), cfg.DataDir) || !strings.Contains(err.Error(), "empty") {
		t.Errorf("restore into a directory in use: %v", err)
	}
}

// Shows that two clusters in one bucket do not touch each other's records, and
// that a directory does not change its cluster with the bucket.
func TestClustersShareABucket(t *testing.T) {
	w := newWorld(t)
	a, b := openNode(t, w.config()), openNode(t, w.config())
	for i, n := range []*node{a, b} {
		n.topic("t", 1, coldOnly())
		n.fill("t", 0, 0, 10+i)
	}
	for i, n := range []*node{a, b} {
		n.untilCold("t", 0, record.Offset(10+i))
		n.mustHold("t", 0, 10+i)
	}
	b.topic("u", 1, coldOnly())
	until(t, "who does not name one of the clusters is told what they are", func() error {
		_, err := Restore(t.Context(), w.config(), offline.RestoreOptions{}, nil)
		for _, want := range []string{a.ClusterID() + ": written last 20", "topics (1): t", b.ClusterID() + ": written last 20", "topics (2): t, u"} {
			if err == nil || !strings.Contains(err.Error(), want) {
				return fmt.Errorf("no %q in: %w", want, err)
			}
		}
		return nil
	})
}

// Shows that a directory whose cluster has used a bucket is refused without
// it, and on a bucket that does not know the cluster: archived records would be
// out of reach while everything else seemed well.
func TestABucketOnceUsedIsNeeded(t *testing.T) {
	t.Run("one data directory", func(t *testing.T) { bucketOnceUsedIsNeeded(t, newWorld(t).config()) })
	t.Run("two data directories", func(t *testing.T) {
		cfg := newWorld(t).config()
		cfg.MoreDataDirs = []string{t.TempDir()}
		bucketOnceUsedIsNeeded(t, cfg)
	})
}

func bucketOnceUsedIsNeeded(t *testing.T, cfg Config) {
	t.Helper()
	n := openNode(t, cfg)
	n.topic("t", 1, coldOnly())
	n.fill("t", 0, 0, 1)
	n.untilCold("t", 0, 1) // a bucket that is slow to answer is waited for in the background
	n.close()

	without := cfg
	without.Bucket = ""
	refused(t, without, nil, "stores records in a bucket", "--bucket")
	elsewhere := cfg
	elsewhere.Bucket = strings.Replace(cfg.Bucket, "?", "/elsewhere?", 1)
	refused(t, elsewhere, nil, "has no data of cluster")
	openNode(t, cfg).close()
}

// Shows that a restore ends where some of its partitions are led by other brokers before
// all have begun here: what waits for its end would wait for ever.
func TestRestoreEndsWhereOthersLead(t *testing.T) {
	t.Parallel()
	ns := openNodes(t, threeOf(t, testConfig))
	id := ns.topic(0, "t", 3, nil) // each broker leads one
	file := filepath.Join(ns.all[0].cfg.DataDir, offline.RestoreFile)
	ns.again(0, func() {
		var plan offline.RestorePlan
		for p := range int32(3) {
			plan.Partitions = append(plan.Partitions, offline.RestoredPartition{ID: record.PartitionID{Topic: id, Partition: p}})
		}
		if err := plan.Save(ns.all[0].cfg.DataDir); err != nil {
			t.Fatal(err)
		}
	})
	until(t, "the restore is over", func() error {
		if _, err := os.Stat(file); !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("its plan is there: %v", err)
		}
		return nil
	})
}
