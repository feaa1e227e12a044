package server

import (
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"tidewater/broker/admin"
	"tidewater/broker/replicas"
	"tidewater/internal/disk"
	"tidewater/internal/record"
)

// faulty has a broker use a disk that goes wrong on order.
func faulty(cfg *Config) *atomic.Pointer[disk.Fault] {
	var d atomic.Pointer[disk.Fault]
	cfg.disk = func(below disk.FS) disk.FS {
		f := disk.NewFault(emptyDisk{below})
		d.Store(f)
		return f
	}
	return &d
}

// Shows that a full disk of one broker stops no producer, consumer group or change of the
// cluster: other brokers lead everything within seconds, nobody does anything for it, and
// the status says what is wrong. The broker stays ready, since it still serves reads.
func TestFullDiskOfOneBrokerStopsNobody(t *testing.T) {
	t.Parallel()
	cfgs := threeOf(t, testConfig)
	d := faulty(&cfgs[0])
	ns := openNodes(t, cfgs)
	const partitions = 6
	ns.topic(1, "t", partitions, map[string]string{"segment.bytes": fmt.Sprint(1 << 20)})
	l := ns.load("t")
	l.more(t, 50)
	until(t, "a group commits", func() error { return ns.all[1].commitOffset("g", "t", 1) })
	until(t, "broker 1 leads something", func() error {
		if ns.all[0].values("partitions_led")[""] == 0 {
			return errors.New("it does not")
		}
		return nil
	})

	fill(d.Load(), new(atomic.Int64))
	until(t, "others lead everything", func() error {
		if n := ns.all[0].values("partitions_led")[""]; n > 0 || ns.all[0].controller.Leadership().Leading {
			return fmt.Errorf("the broker with the full disk leads %v partitions, controller %+v", n, ns.all[0].controller.Leadership())
		}
		return nil
	})
	l.more(t, 50)
	until(t, "a group commits", func() error { return ns.all[1].commitOffset("g", "t", 2) })
	ns.topic(1, "made-meanwhile", 1, nil)
	until(t, "the status says so", func() error {
		for _, p := range ns.all[1].problemsOfKind(admin.ProblemDisk) {
			if p.Broker == 1 && strings.Contains(p.Cause, cfgs[0].DataDir+" is full") && p.Remedy != "" {
				return nil
			}
		}
		return fmt.Errorf("%+v", ns.all[1].adminCluster().Status(t.Context()).Problems)
	})
	until(t, "the metric says so", func() error { // it is 0 while a check of the disk is overdue
		if full := ns.all[0].values("data_dir_full")[cfgs[0].DataDir]; full != 1 {
			return fmt.Errorf("it is %v", full)
		}
		return nil
	})
	if err := ns.all[0].Readiness(); err != nil {
		t.Errorf("a broker with a full disk is not ready: %v", err)
	}

	d.Load().Clear()
	l.more(t, 50)
	l.end(t)
	ns.whole()
	ns.sameLog("t", partitions, l)
}

// Shows that a disk that runs short of space lets go of what the bucket has, although the
// topic's properties keep all of it there, and of nothing else; the log reads as before.
func TestShortSpaceFreesWhatBucketHas(t *testing.T) {
	w := newWorld(t)
	cfg := w.config()
	d := faulty(&cfg)
	n := openNode(t, cfg)
	n.topic("local", 1, map[string]string{"segment.ms": "200"})
	n.topic("t", 1, tiered())
	n.fill("local", 0, 0, 10)
	n.fill("t", 0, 0, 10)
	until(t, "all is archived", func() error {
		h := n.part("t")
		if o, err := h.Offsets(); err != nil || o.Archived < 10 {
			return errors.Join(n.seal(), err, fmt.Errorf("%+v", o))
		}
		return nil
	})
	if start, err := n.localStart("t", 0); start != 0 || err != nil {
		t.Fatalf("with enough space the disk has the log from %d on, %v", start, err)
	}
	total, err := n.dirs[0].Disk.Total()
	if err != nil {
		t.Fatal(err)
	}
	d.Load().Add(disk.Rule{FreeBytes: replicas.TightBytes(total) - 1, When: func(c disk.Call) bool { return c.Op == disk.OpFree }})
	n.untilCold("t", 0, 10)
	n.fill("t", 0, 10, 20)
	n.mustHold("t", 0, 20)
	if start, err := n.localStart("local", 0); start != 0 || err != nil {
		t.Errorf("of a topic that is not in the bucket the disk has the log from %d on, %v", start, err)
	}
	n.mustHold("local", 0, 10)
	// The bytes are counted after the last segment of the round is gone.
	until(t, "the freed bytes are counted", func() error {
		if freed := n.dirs[0].Freed(); freed <= 0 {
			return fmt.Errorf("%d bytes are counted", freed)
		}
		return nil
	})
}

// Shows that the oldest segments go first, whichever topic they belong to, and no more than
// is needed.
func TestOldestSegmentsAreFreedFirst(t *testing.T) {
	w := newWorld(t)
	n := openNode(t, w.config())
	configs := tiered()
	delete(configs, "segment.ms") // only seal ends a segment, so each has five records
	n.topic("a", 1, configs)
	n.topic("b", 1, configs)
	for i := range 3 { // a and b in turn
		for _, topic := range []string{"a", "b"} {
			n.fill(topic, 0, 5*i, 5*i+5)
			if err := n.seal(); err != nil {
				t.Fatal(err)
			}
			time.Sleep(2 * time.Millisecond) // timestamps are milliseconds
		}
	}
	until(t, "all is archived", func() error {
		for _, topic := range []string{"a", "b"} {
			if s := n.part(topic).Spares(); len(s) < 3 {
				return fmt.Errorf("%s: %+v", topic, s)
			}
		}
		return nil
	})
	spares := n.part("a").Spares()
	need := spares[0].Bytes + n.part("b").Spares()[0].Bytes + 1 // two are not enough
	if freed, err := n.partitions.FreeSegments(t.Context(), n.dirs[0], need); err != nil || freed < need {
		t.Errorf("%d of %d bytes are freed, %v", freed, need, err)
	}
	for topic, want := range map[string]record.Offset{"a": 10, "b": 5} {
		if start, err := n.localStart(topic, 0); start != want || err != nil {
			t.Errorf("the disk has %s from %d on, want %d, %v", topic, start, want, err)
		}
		n.mustHold(topic, 0, 15)
	}
}

// part is the replica of a topic's first partition.
func (n *node) part(topic string) *replicas.Replica {
	n.t.Helper()
	h, err := n.partitions.Get(record.PartitionID{Topic: n.controller.View().TopicByName(topic).ID})
	if err != nil {
		n.t.Fatal(err)
	}
	return h
}
