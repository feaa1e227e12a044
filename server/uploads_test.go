package server

import (
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"

	"tidewater/broker/admin"
	"tidewater/broker/peer/rpc"
	"tidewater/internal/kafkaconfig"
	"tidewater/internal/record"
)

// setForBrokers sets a dynamic property, for one broker or as the default of all. An empty value
// deletes it.
func (n *node) setForBrokers(name, value string, node ...int32) error {
	change := kadm.AlterConfig{Name: name, Value: &value}
	if value == "" {
		change.Op = kadm.DeleteConfig
	}
	rs, err := n.admin.AlterBrokerConfigs(n.t.Context(), []kadm.AlterConfig{change}, node...)
	if err == nil && rs[0].Err != nil {
		err = fmt.Errorf("%s: %w", rs[0].ErrMessage, rs[0].Err)
	}
	return err
}

// mustKeep does all that frees local space, and checks that the disk still has a topic's records
// from an offset on, in sealed segments that do not count as archived.
func (n *node) mustKeep(topic string, from, end record.Offset) {
	t, h := n.t, n.part(topic)
	t.Helper()
	until(t, "all is sealed", func() error { return errors.Join(n.seal(), unless(len(h.Sealed(end-1)) > 0, "it is not")) })
	// Neither a table that wants the newest records nor a tail object takes them along.
	if err := n.bucket.UploadTopic(t.Context(), h.ID().Topic); err != nil && !errors.Is(err, rpc.ErrUploadsHeld) {
		t.Fatal(err)
	}
	if err := n.bucket.UploadTail(t.Context()); err != nil {
		t.Fatal(err)
	}
	until(t, "what the bucket has is freed", func() error {
		_, err := n.partitions.FreeSegments(t.Context(), n.dirs[0], 1<<40)
		o, _ := h.Marks()
		return errors.Join(err, h.Retain(t.Context()), unless(o.LocalLogStart >= from, "it is not"))
	})
	if o, _ := h.Marks(); o.LocalLogStart != from || o.Archived != from || n.bucket.End(h.ID()) != from {
		t.Fatalf("the offsets are %+v and the bucket ends at %d; want both to stay at %d", o, n.bucket.End(h.ID()), from)
	}
	n.mustHold(topic, 0, int(end))
}

// While uploads are paused, neither local retention nor a short disk frees a record that the bucket
// lacks. The status and a metric show the pause, and it outlasts a restart. A broker's own property
// overrides the default of all.
func TestPausedUploadsFreeNothingAndResume(t *testing.T) {
	w := newWorld(t)
	cfg := w.config()
	free := small(&cfg, 1<<30)
	n := openNode(t, cfg)
	n.topic("t", 1, coldOnly())
	n.fill("t", 0, 0, 10)
	n.untilCold("t", 0, 10)
	for name, bad := range map[string]string{kafkaconfig.UploadPaused: "soon", kafkaconfig.UploadRate: "0"} {
		if err := n.setForBrokers(name, bad); err == nil || !strings.Contains(err.Error(), "allowed: ") {
			t.Errorf("%s=%s: %v", name, bad, err)
		}
	}
	if err := n.setForBrokers(kafkaconfig.UploadPaused, "true"); err != nil {
		t.Fatal(err)
	}
	paused := func(want bool) func() error {
		return func() error {
			ps, metric := n.problemsOfKind(admin.ProblemBucket), n.values("bucket_upload_paused")[""]
			shown := len(ps) == 1 && strings.Contains(ps[0].Remedy, "--entity-default --delete-config "+kafkaconfig.UploadPaused)
			return unless(shown == want && (metric == 1) == want, fmt.Sprintf("the metric is %v, the problems are %+v", metric, ps))
		}
	}
	until(t, "the pause is shown", paused(true))
	// A tail object that was begun before the pause is completed. This waits for it.
	if err := n.bucket.UploadTail(t.Context()); err != nil {
		t.Fatal(err)
	}
	free.Store(shortPercent)
	n.fill("t", 0, 10, 20)
	n.mustKeep("t", 10, 20)

	n.close()
	free.Store(100)
	n = openNode(t, cfg)
	n.mustHold("t", 0, 20)
	until(t, "the pause is shown again", paused(true))
	n.mustKeep("t", 10, 20)

	if err := n.setForBrokers(kafkaconfig.UploadPaused, "false", cfg.NodeID); err != nil {
		t.Fatal(err)
	}
	until(t, "the pause has ended", paused(false))
	n.untilCold("t", 0, 20)
	n.mustHold("t", 0, 20)
}

// The limit that a broker starts with holds segments back, but not the newest records. A dynamic
// property lifts it at once.
func TestUploadLimitLeavesTheTailAlone(t *testing.T) {
	w := newWorld(t)
	cfg := w.config()
	cfg.KafkaProperties = map[string]string{kafkaconfig.UploadRate: "1"}
	n := openNode(t, cfg)
	n.topic("t", 1, coldOnly())
	// One batch, whose object takes hours at the limit.
	first := batchOf(t, nil, make([]byte, 50_000))
	until(t, "the partition takes records", func() error { return code(n.produce("t", 0, first).ErrorCode) })
	n.untilCold("t", 0, 1)
	n.fill("t", 0, 1, 10)
	h := n.part("t")
	until(t, "all is sealed", func() error { return errors.Join(n.seal(), unless(len(h.Sealed(9)) > 0, "it is not")) })
	n.untilInBucket()
	if o, _ := h.Marks(); o.Archived != 1 {
		t.Errorf("segments were uploaded beyond the limit: %+v", o)
	}
	if err := n.setForBrokers(kafkaconfig.UploadRate, "1000000"); err != nil {
		t.Fatal(err)
	}
	n.untilCold("t", 0, 10)
}

// With a disabled copy, a short disk frees only what the bucket had before. That is also what a
// restore has. With a delayed copy a restore has all records, although no segment was uploaded.
func TestDisabledAndDelayedCopy(t *testing.T) {
	w := newWorld(t)
	cfg := w.config()
	free := small(&cfg, 1<<30)
	n := openNode(t, cfg)
	n.topic("disabled", 1, slowTiered())
	n.fill("disabled", 0, 0, 10)
	n.untilInBucket()
	if err := n.alter("disabled", "remote.log.copy.disable", "true"); err != nil {
		t.Fatal(err)
	}
	until(t, "what the tail has is archived", func() error {
		o, _ := n.part("disabled").Marks()
		return unless(o.Archived == 10, fmt.Sprintf("%+v", o))
	})
	n.fill("disabled", 0, 10, 20)
	free.Store(shortPercent)
	n.mustKeep("disabled", 10, 20)
	free.Store(100)
	n.close() // so that no round for the short disk is left to end the delay

	n = openNode(t, cfg)
	delayed := tiered()
	delayed["remote.copy.lag.ms"] = "3600000"
	id := record.PartitionID{Topic: n.topic("delayed", 1, delayed)}
	n.fill("delayed", 0, 0, 10)
	h := n.part("delayed")
	until(t, "all is sealed", func() error { return errors.Join(n.seal(), unless(len(h.Sealed(9)) > 0, "it is not")) })
	until(t, "the tail has all, and nothing counts as late", func() error {
		return unless(n.bucket.End(id) == 10 && n.values("bucket_lag_records")[""] == 0, "not yet")
	})
	n.untilInBucket()
	if o, _ := h.Marks(); o.Archived != 0 {
		t.Errorf("a delayed segment was uploaded: %+v", o)
	}
	n.close()

	restoredCfg, _ := w.restore()
	restored := openNode(t, restoredCfg)
	restored.mustHold("delayed", 0, 10)
	restored.mustHold("disabled", 0, 10)
}

// The log start of a topic with a disabled copy moves past all that the bucket has. A restore
// brings no deleted record back, and the topic takes new records.
func TestRestoreOfDisabledCopyKeepsItsLogStart(t *testing.T) {
	w := newWorld(t)
	n := openNode(t, w.config())
	id := record.PartitionID{Topic: n.topic("t", 1, slowTiered())}
	n.fill("t", 0, 0, 10)
	n.untilInBucket()
	if err := n.alter("t", "remote.log.copy.disable", "true"); err != nil {
		t.Fatal(err)
	}
	until(t, "what the tail has is archived", func() error {
		o, _ := n.part("t").Marks()
		return unless(o.Archived == 10, fmt.Sprintf("%+v", o))
	})
	n.fill("t", 0, 10, 20)
	var before kadm.Offsets
	before.Add(kadm.Offset{Topic: "t", At: 15})
	if rs, err := n.admin.DeleteRecords(t.Context(), before); err != nil || rs.Error() != nil {
		t.Fatal(err, rs)
	}
	until(t, "the bucket has the log start", func() error { return unless(n.bucket.Start(id) == 15, "not yet") })
	n.untilInBucket()
	n.close()

	cfg, _ := w.restore()
	restored := openNode(t, cfg)
	restored.fill("t", 0, 15, 16)
	if o, _ := restored.part("t").Marks(); o.LogStart != 15 {
		t.Errorf("the restored offsets are %+v", o)
	}
}

// Shows that the status says what a restore would lose while uploads hang without an error.
func TestStatusSaysWhatARestoreWouldLose(t *testing.T) {
	w := newWorld(t)
	n := openNode(t, w.config())
	n.topic("t", 1, map[string]string{"remote.storage.enable": "true"})
	w.way.set(func(r *http.Request) mishap {
		if r.Method == http.MethodPut && strings.Contains(r.URL.Path, "/tail/") {
			return hung
		}
		return pass
	})
	n.fill("t", 0, 0, 7)
	until(t, "the loss is reported", func() error {
		ps := n.problemsOfKind(admin.ProblemBucket)
		return unless(len(ps) == 1 && strings.Contains(ps[0].Cause, "(records: up to 7, partitions: 1)") && ps[0].Remedy != "", fmt.Sprint(ps))
	})
	w.way.all(pass)
	until(t, "the problem has ended", func() error {
		ps := n.problemsOfKind(admin.ProblemBucket)
		return unless(len(ps) == 0, fmt.Sprint(ps))
	})
}
