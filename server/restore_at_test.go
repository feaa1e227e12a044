package server

import (
	"errors"
	"fmt"
	"net/http"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/broker/cluster"
	"tidewater/internal/record"
	"tidewater/recovery/mount"
	"tidewater/recovery/offline"
	"tidewater/test/testclient"
	"tidewater/tiering/manifest"
)

// point waits until a restore point has all that is committed, and returns it. Nothing that happens
// afterwards is in a point of that time.
func (n *node) point() (p *manifest.Point, at time.Time) {
	n.t.Helper()
	ctx, store, l := n.t.Context(), n.bucket.Store(), n.bucket.Layout()
	until(n.t, "a restore point has everything", func() (err error) {
		if p, err = manifest.PointAt(ctx, store, l, time.Now().UnixMilli()); err != nil {
			return err
		}
		m, err := manifest.ReadPastMetadata(ctx, store, l, p.Metadata)
		if err != nil {
			return err
		}
		saved, err := cluster.DecodeView(m.Blob)
		for _, h := range n.partitions.All() {
			o, _ := h.Marks()
			if got := p.Spans()[h.ID()]; err == nil && (saved.Topic(h.ID().Topic) == nil ||
				h.Tiered() && got != manifest.Span{Start: o.LogStart, End: o.HighWatermark}) {
				err = fmt.Errorf("it has %v of %s", got, h.Name())
			}
		}
		return err
	})
	return p, time.UnixMilli(p.Created)
}

// A cluster goes back to a past time with its records, deleted topics, group offsets and tables. A
// dry run writes nothing, the restore needs a confirmation, and a later time can still be restored.
func TestRestoreToAPastTime(t *testing.T) {
	w := newWorld(t)
	old := openNode(t, w.config())
	old.topic("t", 1, withTable())
	old.topic("deleted", 1, map[string]string{"remote.storage.enable": "true"})
	old.topic("trimmed", 1, coldOnly())
	for _, topic := range []string{"t", "deleted", "trimmed"} {
		old.fill(topic, 0, 0, 10)
	}
	old.untilCold("trimmed", 0, 10)
	until(t, "a group commits", func() error { return old.commitOffset("g", "t", 7) })
	_, first := old.point()
	old.fill("t", 0, 10, 25)
	old.delete("deleted")
	old.topic("later", 1, tiered())
	trim := kadm.Offsets{}
	trim.Add(kadm.Offset{Topic: "trimmed", At: 10})
	if _, err := old.admin.DeleteRecords(t.Context(), trim); err != nil {
		t.Fatal(err)
	}
	until(t, "a group commits", func() error { return errors.Join(old.commitOffset("g", "t", 20), old.commitOffset("g", "later", 3)) })
	until(t, "the table has later rows", func() error { return old.agrees("t", 25) })
	_, second := old.point()
	old.close()

	cfg := w.config()
	opts := takeOverAt(offline.Scope{At: first, DryRun: true})
	w.way.set(func(r *http.Request) mishap {
		if r.Method != http.MethodGet && r.Method != http.MethodHead {
			t.Errorf("%s %s before the confirmation", r.Method, r.URL)
		}
		return pass
	})
	plan, err := Restore(t.Context(), cfg, opts, nil)
	if err != nil {
		t.Fatal(err)
	}
	if plan.Records != 30 || plan.Topics != 3 || plan.Partitions != 3 || plan.Logs[1].Later != 15 || len(plan.Missing) > 0 ||
		!slices.Equal(plan.Omitted, []string{"later"}) || !slices.Contains(plan.SetAside, "topics.t__before_restore_2") {
		t.Errorf("plan %+v", plan)
	}
	opts.Scope.DryRun = false
	_, err = Restore(t.Context(), cfg, opts, nil)
	if files, _ := os.ReadDir(cfg.DataDir); !errors.Is(err, offline.ErrUnconfirmed) || len(files) > 0 {
		t.Fatalf("without a confirmation: %v, files %v", err, files)
	}
	w.way.all(pass)
	restoreTo := func(scope offline.Scope) *node {
		cfg := w.config()
		if _, err := Restore(t.Context(), cfg, takeOverAt(scope), nil); err != nil {
			t.Fatal(err)
		}
		return openNode(t, cfg)
	}
	n := restoreTo(offline.Scope{At: first, Confirmed: true})
	for _, topic := range []string{"t", "deleted", "trimmed"} {
		n.mustHold(topic, 0, 10)
	}
	until(t, "the group is where it was", func() error { return n.committed("g", "t", 7) })
	n.fill("t", 0, 10, 12)
	until(t, "the table matches the log", func() error { return errors.Join(n.agrees("t", 12), n.has("t__before_restore_2", 25)) })
	n.close()

	n = restoreTo(offline.Scope{At: second, Topics: []string{"t"}, Confirmed: true})
	n.mustHold("t", 0, 25)
	until(t, "table and group match the log", func() error { return errors.Join(n.agrees("t", 25), n.committed("g", "t", 20)) })
	until(t, "the group forgets a topic that is left out", func() error { return unless(n.committed("g", "later", 3) != nil, "it has its offset") })
	if v := n.controller.View(); v.TopicByName("later") != nil || v.TopicByName("trimmed") != nil {
		t.Errorf("topics that were not chosen are restored: %v", v.Topics())
	}
}

// Wherever a restore point ends the two logs of some transactions, the restored topic has each
// transaction in both partitions or in neither, and no record from after the last commit.
func TestRestoreToAPastTimeTearsNoTransaction(t *testing.T) {
	n := openNode(t, newWorld(t).config())
	id := n.topic("t", 2, map[string]string{"remote.storage.enable": "true"})
	k, _ := openClient(t, n.KafkaAddr(), kgo.TransactionalID("x"))
	// Each log is: a, commit, b, abort, c, commit, d, commit.
	for _, v := range []string{"a", "b", "c", "d"} {
		if err := testclient.Transact(t.Context(), k, "t", 2, v, v != "b"); err != nil {
			t.Fatal(err)
		}
	}
	until(t, "the markers are written", func() error {
		values, err := n.read("t", 0, 0)
		more, _ := n.read("t", 1, 0)
		return errors.Join(err, unless(len(values)+len(more) == 16, "not yet"))
	})
	p, _ := n.point()
	for i, c := range []struct {
		ends    [2]record.Offset
		decided bool // the point has the whole state of transactions
		want    string
	}{
		{[2]record.Offset{1, 1}, false, ""}, {[2]record.Offset{2, 0}, false, "a"}, {[2]record.Offset{3, 4}, false, "a"},
		{[2]record.Offset{6, 1}, false, "ac"}, {[2]record.Offset{3, 7}, false, "ac"}, {[2]record.Offset{0, 8}, false, "acd"},
		{[2]record.Offset{5, 2}, true, "acd"},
	} {
		// The points are from long before the cluster's own, so these do not interfere.
		crafted := manifest.Point{Header: p.Header, Created: p.Created - int64(60_000+i), Metadata: p.Metadata}
		for _, l := range p.Logs {
			if l.Partition.Topic == id {
				l.End = c.ends[l.Partition.Partition]
			} else if !c.decided {
				l.End = 0
			}
			crafted.Logs = append(crafted.Logs, l)
		}
		if err := n.bucket.Store().Put(t.Context(), n.bucket.Layout().Point(uint64(crafted.Created)), crafted.AppendTo(nil)); err != nil {
			t.Fatal(err)
		}
		name := fmt.Sprint("copy", i)
		r := n.mustJob(mount.Request{Action: mount.Restore, Topic: "t", As: name, At: time.UnixMilli(crafted.Created)})
		for number := range int32(2) {
			if got := n.committedOf(name, number); got != c.want || r.Logs[number].Torn {
				t.Errorf("ends %v: partition %d has the transactions %q, want %q; %+v", c.ends, number, got, c.want, r.Logs)
			}
		}
	}
}

// committedOf appends a record to a partition, and returns the values before it as a reader of
// committed data gets them.
func (n *node) committedOf(topic string, partition int32) string {
	n.t.Helper()
	if err := n.client.ProduceSync(n.t.Context(), &kgo.Record{Topic: topic, Partition: partition, Value: []byte(".")}).FirstErr(); err != nil {
		n.t.Fatal(err)
	}
	k, _ := openClient(n.t, n.KafkaAddr(), kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: {partition: kgo.NewOffset().AtStart()}}))
	var values string
	until(n.t, "the last record is read", func() error {
		k.PollFetches(nil).EachRecord(func(r *kgo.Record) { values += string(r.Value) }) //lint:ignore SA1012 nil does not wait
		return unless(strings.HasSuffix(values, "."), "only "+values)
	})
	return strings.TrimSuffix(values, ".")
}
