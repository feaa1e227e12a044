package server

import (
	"errors"
	"io"
	"strings"
	"testing"

	"go.etcd.io/raft/v3/raftpb"

	"tidewater/broker/cluster"
	"tidewater/broker/log/journal"
	"tidewater/broker/replicas/datadir"
	"tidewater/internal/disk"
	"tidewater/internal/record"
	"tidewater/recovery/offline"
)

// Shows that a broker which knows less of a tiered partition than the bucket
// holds does not go on alone with it, nor without a look into the bucket, and
// that one which knows all of it may.
func TestRecoveryIsRefusedBehindBucket(t *testing.T) {
	w := newWorld(t)
	n := openNode(t, w.config())
	id := record.PartitionID{Topic: n.topic("t", 1, tiered())}
	n.fill("t", 0, 0, 40)
	until(t, "it is archived", func() error {
		h, err := n.partitions.Get(id)
		if err != nil {
			return err
		}
		if o, _ := h.Marks(); o.Archived < 40 {
			return errors.New("it is not")
		}
		return nil
	})
	topic := n.controller.View().Topic(id.Topic)
	n.close()
	who, _, err := datadir.LoadIdentity(n.cfg.DataDir)
	if err != nil {
		t.Fatal(err)
	}
	r := &offline.BucketCheck{Store: n.bucket.Store(), Identity: &who}
	group := &journal.Group{ID: id}
	if _, err := r.End(t.Context(), topic, group, 40); err != nil {
		t.Errorf("it knows all: %v", err)
	}
	if _, err := r.End(t.Context(), topic, group, 39); err == nil || !strings.Contains(err.Error(), "t-0 up to offset 40, this broker only up to 39") {
		t.Errorf("it knows less: %v", err)
	}
	r.Store = nil
	if _, err := r.End(t.Context(), topic, group, 40); err == nil || !strings.Contains(err.Error(), "--bucket") {
		t.Errorf("without a bucket: %v", err)
	}
}

// The bucket has records in tail objects that the broker which is left lacks. They are reported,
// since the recovery gives them up; where the topic has a table, it is refused. A replica that has
// the newest of them lacks nothing, although it does not know yet that they are committed.
func TestRecoveryReportsWhatTailObjectsHave(t *testing.T) {
	w := newWorld(t)
	n := openNode(t, w.config())
	ids := map[string]record.PartitionID{}
	for name, configs := range map[string]map[string]string{"plain": tiered(), "table": withTable()} {
		delete(configs, "segment.ms") // nothing is in segments of the bucket
		ids[name] = record.PartitionID{Topic: n.topic(name, 1, configs)}
		n.fill(name, 0, 0, 10)
	}
	n.untilInBucket()
	who, _, err := datadir.LoadIdentity(n.cfg.DataDir)
	if err != nil {
		t.Fatal(err)
	}
	r := &offline.BucketCheck{Store: n.bucket.Store(), Identity: &who}
	for name, id := range ids {
		topic := n.controller.View().Topic(id.Topic)
		h, err := n.partitions.Get(id)
		if err != nil {
			t.Fatal(err)
		}
		batches, err := h.Batches(t.Context(), 0, 10, 1<<20)
		if err != nil {
			t.Fatal(err)
		}
		whole := &journal.Group{ID: id}
		for _, b := range batches {
			whole.Entries = append(whole.Entries, raftpb.Entry{Data: b})
		}
		if end, err := r.End(t.Context(), topic, whole, 4); err != nil || end != 0 {
			t.Errorf("%s: a replica with all records lacks some up to %d, %v", name, end, err)
		}
		short := &journal.Group{ID: id, Entries: whole.Entries[:len(batches)-1]}
		end, err := r.End(t.Context(), topic, short, 4)
		if end != 10 || (err != nil) != (name == "table") {
			t.Errorf("%s: a replica without the newest batch lacks records up to %d, want 10; %v", name, end, err)
		}
	}
}

// Shows that whoever recovers a broker that runs is told to end it, and not to take another
// directory, as who starts one twice is.
func TestRunningBrokerIsNotRecovered(t *testing.T) {
	t.Parallel()
	cfg := testConfig(t.TempDir())
	openNode(t, cfg)
	_, err := PlanRecovery(t.Context(), cfg, []int32{2}, slogOf(io.Discard))
	for _, err := range []error{err, offline.CancelRecovery(cfg.DataDir)} {
		if !errors.Is(err, cluster.ErrNoRecovery) || errors.Is(err, disk.ErrLocked) || !strings.Contains(err.Error(), "stop this broker first") {
			t.Errorf("%v", err)
		}
	}
}
