package server

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/broker/cluster"
	"tidewater/broker/log/partition"
	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/recovery/mount"
	"tidewater/recovery/offline"
	"tidewater/tiering/archive"
	"tidewater/tiering/manifest"
)

// runJob runs a job to its end.
func runJob(t *testing.T, s *mount.Service, r mount.Request) (mount.Result, error) {
	t.Helper()
	job, err := s.Begin(r)
	until(t, "the job ends", func() error {
		if err == nil {
			job, err = s.Job(job.ID)
		}
		return unless(err != nil || job.Done, job.Step)
	})
	if job.Error != "" {
		err = errors.New(job.Error)
	}
	return job.Result, err
}

func (n *node) mustJob(r mount.Request) mount.Result {
	n.t.Helper()
	result, err := runJob(n.t, n.mounts, r)
	if err != nil {
		n.t.Fatal(err)
	}
	return result
}

func (n *node) jobFails(r mount.Request, words ...string) {
	n.t.Helper()
	_, err := runJob(n.t, n.mounts, r)
	wantRefusal(n.t, err, words...)
}

// A topic is restored next to itself and after its deletion. The copies need none of its objects.
func TestTopicIsRestoredIntoARunningCluster(t *testing.T) {
	w := newWorld(t)
	n := openNode(t, w.config())
	configs := withTable()
	delete(configs, "segment.ms")
	id := n.topic("t", 2, configs)
	n.fill("t", 0, 0, 10)
	_, at := n.point()
	n.fill("t", 0, 10, 20)
	if err := n.seal(); err != nil {
		t.Fatal(err)
	}
	n.fill("t", 0, 20, 25)
	n.point()
	n.jobFails(mount.Request{Action: mount.Restore, Topic: "t", At: at}, "never overwritten", "--as")
	r := mount.Request{Action: mount.Restore, Topic: "t", As: "before", At: at, DryRun: true}
	if plan := n.mustJob(r); plan.Logs[0].End != 10 || plan.Logs[0].Later != 15 || len(w.objects("before~")) > 0 {
		t.Errorf("plan %+v", plan)
	}
	r.DryRun = false
	n.mustJob(r)

	n.delete("t")
	store, l := n.bucket.Store(), n.bucket.Layout()
	until(t, "the newest records of the deleted topic are in a segment", func() error {
		m := manifest.NewReader(store, manifest.Dir{Layout: l, Topic: "t", ID: record.PartitionID{Topic: id}})
		return unless(m.Load(t.Context()) == nil && m.Current().End == 25, "not yet")
	})
	n.mustJob(mount.Request{Action: mount.Restore, Topic: "t"})
	if gone, err := (&archive.Reaper{Store: store, Layout: l}).Run(t.Context(), -time.Hour); err != nil || len(gone) != 1 {
		t.Fatalf("deleted the objects of %v: %v", gone, err)
	}
	n.client.PurgeTopicsFromClient("t")
	n.mustHold("t", 0, 25)
	n.fill("before", 0, 10, 12)
	n.mustHold("before", 0, 12)
	until(t, "the tables match", func() error { return errors.Join(n.agrees("before", 12), n.agrees("t", 25)) })
}

// A topic under load moves from a cluster of three to another one. No acked record is lost, a
// broker that is down holds the unmount up but not the mount, and no restore of the source takes
// the topic.
func TestTopicMovesBetweenClusters(t *testing.T) {
	w := newWorld(t)
	from, to := openNodes(t, threeOf(t, w.configIn)), openNodes(t, threeOf(t, w.configIn))
	id := from.topic(0, "t", 3, map[string]string{"remote.storage.enable": "true"})
	from.whole()
	source := from.all[0]
	var acked [3][]string
	var producing sync.WaitGroup
	for p := range int32(3) {
		producing.Go(func() {
			for i := 0; source.client.ProduceSync(t.Context(), &kgo.Record{Topic: "t", Partition: p, Value: []byte(value(p, i))}).FirstErr() == nil; i++ {
				acked[p] = append(acked[p], value(p, i))
			}
		})
	}
	until(t, "the bucket has a restore point with the topic", func() error {
		p, err := manifest.PointAt(t.Context(), source.bucket.Store(), source.bucket.Layout(), time.Now().UnixMilli())
		return unless(err == nil && p.Spans()[record.PartitionID{Topic: id}].End > 0, "none")
	})
	groups := []string{"a", "b", "c", "d", "e", "f", "g", "h"} // their coordinators are on all brokers
	for _, g := range groups {
		source.commitAt(g, "t", 1)
	}
	before := time.Now()
	source.mustJob(mount.Request{Action: mount.Unmount, Topic: "t"})
	producing.Wait()

	to.whole()
	to.again(2, func() { to.all[0].mustJob(mount.Request{Action: mount.Mount, Topic: "t", As: "moved", Replicas: 2}) })
	source.jobFails(mount.Request{Action: mount.Mount, Topic: "t"}, "mounted already")
	target := to.all[0]
	for _, g := range groups {
		target.wantCommitted(g, "moved", 1)
	}
	for p := range int32(3) {
		target.mustHold("moved", p, len(acked[p]))
		target.fill("moved", p, len(acked[p]), len(acked[p])+1)
	}
	// A replica that joins later continues the same log.
	moved := target.controller.View().TopicByName("moved").ID
	if _, err := target.controller.SetReplicas(t.Context(), moved, 3); err != nil {
		t.Fatal(err)
	}
	until(t, "the third replicas have joined", func() error { return unless(len(target.controller.View().Moving()) == 0, "they move") })
	to.again(1, func() {
		for p := range int32(3) {
			target.mustHold("moved", p, len(acked[p])+1)
		}
		target.jobFails(mount.Request{Action: mount.Unmount, Topic: "moved", Wait: time.Millisecond}, "broker 2", "--cancel")
	})

	cfg := w.config()
	cfg.ReplicaOf = source.ClusterID()
	dryRun := offline.RestoreOptions{Scope: offline.Scope{At: before, DryRun: true}}
	if plan, err := Restore(t.Context(), cfg, dryRun, nil); err != nil || plan.Topics != 0 || len(plan.Unmounted) != 1 {
		t.Errorf("restore of the source: %+v, %v", plan, err)
	}
}

// An unmount waits for open transactions and can be canceled. The mounted topic hides aborted
// records, and takes no batch of the new cluster for a duplicate, also after a restore of that
// cluster.
func TestMountKeepsTransactionsAndForgetsProducers(t *testing.T) {
	w := newWorld(t)
	forever := w.config()
	forever.KafkaProperties = map[string]string{"log.retention.ms": "-1"}
	source, target := openNode(t, forever), openNode(t, w.config())
	source.topic("t", 1, tiered())
	producer := &record.Producer{ID: 77}
	source.produce("t", 0, batchOf(t, producer, []byte("a")))
	endTransaction(t, source.beginWith("x", "t", "aborted"), kgo.TryAbort)
	open := source.beginWith("y", "t", "b")
	hasty := mount.Request{Action: mount.Unmount, Topic: "t", Wait: time.Millisecond}
	source.jobFails(hasty, "open transaction")
	wantCode(t, "produce to a closed topic", source.produce("t", 0, batchOf(t, nil, []byte("refused"))).ErrorCode, kerr.PolicyViolation)
	source.mustJob(mount.Request{Action: mount.Cancel, Topic: "t"})
	source.produce("t", 0, batchOf(t, nil, []byte("c")))
	source.jobFails(hasty, "open transaction")
	endTransaction(t, open, kgo.TryCommit)
	source.mustJob(mount.Request{Action: mount.Unmount, Topic: "t"})

	target.topic("t", 1, nil)
	target.jobFails(mount.Request{Action: mount.Mount, Topic: "t"}, "never overwritten")
	target.mustJob(mount.Request{Action: mount.Mount, Topic: "t", As: "u"})
	if s := target.controller.Settings(target.controller.View().TopicByName("u")); s.Retention >= 0 {
		t.Errorf("the topic kept its records for ever, and now for %s", s.Retention)
	}
	target.untilInBucket()
	target.close()
	cfg := w.config()
	cfg.ReplicaOf = target.ClusterID()
	if _, err := Restore(t.Context(), cfg, takeOver, nil); err != nil {
		t.Fatal(err)
	}
	cfg.ReplicaOf = ""
	n := openNode(t, cfg)
	n.epochOf("u", 0)
	n.produce("u", 0, batchOf(t, producer, []byte("d")))
	if got := n.committedOf("u", 0); got != "abcd" {
		t.Errorf("the mounted topic has %q", got)
	}
}

// dyingJob runs a job in a process that dies at a step: before or after one of its calls to the
// bucket. It reports whether the job had ended before that.
func (n *node) dyingJob(t *testing.T, r mount.Request, step int64) (ended bool) {
	ctx, kill := context.WithCancel(t.Context())
	var steps atomic.Int64
	count := func(c objstore.Call) {
		// The first read of each wait stands for the moment after a command of the controller.
		if (c.Write() || c.Op == objstore.OpList && strings.HasSuffix(c.Key, "/meta/") && steps.Load() < 2 || c.Op == objstore.OpList && steps.Load() == 0) &&
			steps.Add(1) == step {
			kill()
		}
	}
	s := mount.New(mount.Config{
		Node: n.cfg.NodeID, Layout: n.bucket.Layout(), Controller: n.controller,
		Dir: t.TempDir(), Log: slog.New(slog.DiscardHandler),
		Store: &objstore.Fault{Store: n.bucket.Store(), Before: count, After: count,
			Rule: func(objstore.Call) objstore.Effect { return objstore.Effect{Err: ctx.Err()} }},
		Replica: func(id record.PartitionID) *partition.Partition {
			if h, err := n.partitions.Get(id); err == nil {
				return h.Partition
			}
			return nil
		},
	})
	var running sync.WaitGroup
	running.Go(func() { _ = s.Run(ctx) })
	defer running.Wait()
	defer kill()
	_, err := runJob(t, s, r)
	if err != nil && ctx.Err() == nil {
		t.Errorf("step %d: %v", step, err)
	}
	return ctx.Err() == nil
}

// An unmount and a mount can die at every step, and their brokers can restart. Each then continues,
// and exactly one cluster gets all records.
func TestUnmountAndMountSurviveACrashAtEveryStep(t *testing.T) {
	w := newWorld(t)
	source, target := openNode(t, w.config()), openNode(t, w.config())
	const steps = 20
	name := func(step int64) string { return fmt.Sprint("t", step) }
	// all runs a job for each topic at the same time, since each waits for the cluster's metadata.
	all := func(n *node, action mount.Action, dies bool) {
		var jobs sync.WaitGroup
		var died atomic.Int64
		for step := int64(1); step <= steps; step++ {
			v, r := n.controller.View(), mount.Request{Action: action, Topic: name(step)}
			if dies {
				jobs.Go(func() {
					if ended := n.dyingJob(t, r, step); step == 1 && ended || step == steps && !ended {
						t.Errorf("%s: the test does not cover all steps", action)
					} else if !ended {
						died.Add(1)
					}
				})
			} else if len(w.objects("unmounted/"+r.Topic+"~")) < 3 && (action == mount.Mount || v.TopicByName(r.Topic) != nil || released(v, r.Topic)) {
				jobs.Go(func() { n.dyingJob(t, r, 0) })
			}
		}
		if jobs.Wait(); dies {
			t.Logf("%s: crash points: %d", action, died.Load())
		}
	}
	for step := int64(1); step <= steps; step++ {
		source.topic(name(step), 2, map[string]string{"remote.storage.enable": "true"})
		source.fill(name(step), 0, 0, 5)
		source.fill(name(step), 1, 0, 3)
	}
	all(source, mount.Unmount, true)
	source.close()
	source = openNode(t, source.cfg)
	source.jobFails(mount.Request{Action: mount.Mount, Topic: name(1), As: "early"}, "no such unmounted topic")
	wantCode(t, "produce to a closed topic after a restart", func() (c int16) {
		source.epochOf(name(1), 0)
		return source.produce(name(1), 0, batchOf(t, nil, []byte("refused"))).ErrorCode
	}(), kerr.PolicyViolation)
	source.wantRestoreProblem("topic t1 rejects records")
	source.wantRestoreProblem("cannot be mounted until its unmount has ended")
	all(source, mount.Unmount, false)
	source.wantRestoreProblem("")
	if v := source.controller.View(); v.TopicCount()+len(v.Released()) > 0 {
		t.Fatalf("the source keeps %v and %v", v.Topics(), v.Released())
	}
	all(target, mount.Mount, true)
	source.jobFails(mount.Request{Action: mount.Mount, Topic: name(8)}, target.ClusterID(), "is mounting it")
	target.close()
	target = openNode(t, target.cfg)
	all(target, mount.Mount, false)
	for step := int64(1); step <= steps; step++ {
		target.fill(name(step), 0, 5, 6)
		target.mustHold(name(step), 0, 6)
		target.mustHold(name(step), 1, 3)
	}
	if left := source.mustJob(mount.Request{Action: mount.List}).Offers; len(left) > 0 {
		t.Errorf("can be mounted again: %+v", left)
	}
}

func released(v *cluster.View, name string) bool {
	for _, t := range v.Released() {
		if t.Name == name {
			return true
		}
	}
	return false
}

// A mount that died before its receipt does not bring back a topic that was deleted since: its
// objects are about to be deleted.
func TestMountDoesNotReviveADeletedTopic(t *testing.T) {
	n := openNode(t, newWorld(t).config())
	id := n.topic("t", 1, tiered())
	n.fill("t", 0, 0, 5)
	n.mustJob(mount.Request{Action: mount.Unmount, Topic: "t"})
	n.mustJob(mount.Request{Action: mount.Mount, Topic: "t"})
	if err := n.bucket.Store().Delete(t.Context(), strings.TrimSuffix(n.bucket.Layout().Offer("t", id), "offer")+"receipt"); err != nil {
		t.Fatal(err)
	}
	n.delete("t")
	until(t, "the deletion is cleaned up", func() error { return unless(len(n.controller.View().Deletions()) == 0, "not yet") })
	n.jobFails(mount.Request{Action: mount.Mount, Topic: "t"}, "deleted or unmounted since")
}
