package server

import (
	"crypto/rand"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/admin"
	"tidewater/broker/log/partition"
	"tidewater/internal/disk"
	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// smallDisk reports a size, and the share of it that the test declares free.
type smallDisk struct {
	disk.FS
	total       int64
	freePercent *atomic.Int64
}

// Total implements disk.FS.
func (d smallDisk) Total() (int64, error) { return d.total, nil }

// Free implements disk.FS.
func (d smallDisk) Free() (int64, error) { return d.total / 100 * d.freePercent.Load(), nil }

// Free percents of a smallDisk below its first and its second limit.
const shortPercent, nearlyFullPercent = 12, 5

// small gives a broker a smallDisk that is empty, and returns its free percent.
func small(cfg *Config, total int64) *atomic.Int64 {
	free := new(atomic.Int64)
	free.Store(100)
	cfg.disk = func(below disk.FS) disk.FS { return smallDisk{below, total, free} }
	return free
}

// slowTiered are the properties of a tiered topic whose segments are never due.
func slowTiered() map[string]string { return map[string]string{"remote.storage.enable": "true"} }

// One broker of three runs short of space, and all that it has is in open segments. It frees them,
// also where it follows a leader that has plenty of space. The others keep theirs.
func TestOpenSegmentsLeaveAShortDisk(t *testing.T) {
	w := newWorld(t)
	cfgs := threeOf(t, w.configIn)
	free := small(&cfgs[0], 64<<20)
	ns := openNodes(t, cfgs)
	// Each partition gets enough to be sealed early, and less than would make the tail seal it.
	const partitions, count = 3, 3
	large := make([]byte, 400<<10)
	_, _ = rand.Read(large) // never fails
	id := ns.topic(1, "t", partitions, slowTiered())
	for p := range int32(partitions) {
		ns.all[1].leaderOf(record.PartitionID{Topic: id, Partition: p})
		for range count {
			if err := ns.all[1].client.ProduceSync(t.Context(), &kgo.Record{Topic: "t", Partition: p, Value: large}).FirstErr(); err != nil {
				t.Fatal(err)
			}
		}
	}
	// each waits until all replicas of a broker pass a check.
	each := func(n *node, what string, ok func(partition.Usage, logio.Offsets) bool) {
		until(t, what, func() error {
			for p := range int32(partitions) {
				h, err := n.partitions.Get(record.PartitionID{Topic: id, Partition: p})
				if err == nil {
					err = h.WriteSegments(t.Context(), false)
				}
				if err != nil {
					return err
				}
				if o, _ := h.Marks(); !ok(h.Usage(), o) {
					return fmt.Errorf("%s: %+v, %+v", h.Name(), h.Usage(), o)
				}
			}
			return nil
		})
	}
	each(ns.all[0], "all is in open segments", func(u partition.Usage, o logio.Offsets) bool {
		return o.HighWatermark == count && u.OpenBytes > 0 && u.SealedEnd == 0 && o.Archived == 0
	})
	free.Store(shortPercent)
	each(ns.all[0], "the short disk has no record", func(_ partition.Usage, o logio.Offsets) bool { return o.LocalLogStart == count })
	each(ns.all[1], "another disk has all", func(_ partition.Usage, o logio.Offsets) bool { return o.Archived == count && o.LocalLogStart == 0 })
	for p := range int32(partitions) {
		until(t, "the log reads as before", func() error {
			values, err := ns.all[0].read("t", p, 0)
			return errors.Join(err, unless(len(values) == count && values[0] == string(large), "it does not"))
		})
	}
}

// A disk that is nearly full accepts records, but tells their producer to wait, until it has space
// again. The status and a metric say so.
func TestNearlyFullDiskSlowsProducers(t *testing.T) {
	t.Parallel()
	cfg := testConfig(t.TempDir())
	free := small(&cfg, 1<<30)
	n := openNode(t, cfg)
	id := n.topic("t", 1, nil)
	batch := batchOf(t, nil, make([]byte, 256<<10))
	waits := func(want bool) func() error {
		return func() error {
			req := kmsg.NewPtrProduceRequest()
			req.Acks, req.TimeoutMillis = -1, int32(patience.Milliseconds())
			for range 8 { // twice what the limit allows in a second
				rt := kmsg.ProduceRequestTopic{Topic: "t", TopicID: id, Partitions: []kmsg.ProduceRequestTopicPartition{{Records: batch}}}
				req.Topics = []kmsg.ProduceRequestTopic{rt}
				resp, err := req.RequestWith(t.Context(), n.client.Broker(int(cfg.NodeID)))
				if err == nil {
					err = code(resp.Topics[0].Partitions[0].ErrorCode)
				}
				if err != nil {
					t.Fatalf("produce: %v", err)
				}
				if resp.ThrottleMillis > 0 {
					return unless(want, "the producer has to wait")
				}
			}
			return unless(!want, "the producer does not have to wait")
		}
	}
	until(t, "the partition takes records", func() error { return code(n.produce("t", 0, batch).ErrorCode) })
	if err := waits(false)(); err != nil {
		t.Fatal(err)
	}
	free.Store(nearlyFullPercent)
	until(t, "the metric has a limit", func() error {
		return unless(n.values("data_dir_producer_limit_bytes")[cfg.DataDir] > 0, "it has none")
	})
	until(t, "the producer is slowed", waits(true))
	if ps := n.problemsOfKind(admin.ProblemDisk); len(ps) != 1 || !strings.Contains(ps[0].Cause, "producers of partitions led there are limited") {
		t.Errorf("the problems are %+v", ps)
	}
	free.Store(100)
	until(t, "the producer is not slowed any more", waits(false))
}

// unless returns an error with a text unless ok is true.
func unless(ok bool, text string) error {
	if ok {
		return nil
	}
	return errors.New(text)
}

// Segments that a table has yet to read go last, although they are the oldest. When they have gone,
// too, the table gets their records from the bucket.
func TestSegmentsThatATableNeedsAreFreedLast(t *testing.T) {
	w := newWorld(t)
	n := openNode(t, w.config())
	stopped := slowTiered() // its table stops at the first record, which is no JSON
	stopped["tidewater.iceberg.mode"], stopped["tidewater.iceberg.invalid.record.action"] = "json", "fail"
	stopped["tidewater.iceberg.json.schema"] = `{"type":"object","properties":{"n":{"type":"integer"}}}`
	stopped["tidewater.iceberg.target.lag.ms"] = "100"
	n.topic("older", 1, stopped)
	n.topic("plain", 1, slowTiered())
	for _, topic := range []string{"older", "plain"} {
		n.fill(topic, 0, 0, 5)
		until(t, "all is archived", func() error {
			o, _ := n.part(topic).Marks()
			return errors.Join(n.seal(), unless(o.Archived == 5 && len(n.part(topic).Spares()) > 0, "it is not"))
		})
	}
	// A busy partition is passed over, so the order in which segments go is not always this one.
	if first := n.partitions.NextToFree(n.dirs[0]); first == nil || first.ID() != n.part("plain").ID() {
		t.Error("the table's segments would go first")
	}
	for _, topic := range []string{"plain", "older"} {
		until(t, topic+" is freed", func() error {
			_, err := n.partitions.FreeSegments(t.Context(), n.dirs[0], 1)
			o, _ := n.part(topic).Marks()
			return errors.Join(err, unless(o.LocalLogStart == 5, "it is not"))
		})
	}
	if err := n.alter("older", "tidewater.iceberg.invalid.record.action", "dlq_table"); err != nil {
		t.Fatal(err)
	}
	until(t, "the table has read the records", func() error {
		end, _ := n.pin(n.part("older").ID())
		return unless(end == 5, fmt.Sprint("it ends at ", end))
	})
}

// alter sets a property of a topic.
func (n *node) alter(topic, name, value string) error {
	rs, err := n.admin.AlterTopicConfigs(n.t.Context(), []kadm.AlterConfig{{Name: name, Value: &value}}, topic)
	if err == nil && rs[0].Err != nil {
		err = fmt.Errorf("%s: %w", rs[0].ErrMessage, rs[0].Err)
	}
	return err
}

// DescribeLogDirs and the metrics say how much of a topic is local, in the bucket, and waiting. A
// client that does not ask for the sizes in the bucket gets no tag.
func TestSizesOfATieredTopicAreReported(t *testing.T) {
	w := newWorld(t)
	n := openNode(t, w.config())
	n.topic("t", 1, slowTiered())
	first, second := batchOf(t, nil, make([]byte, 3000)), batchOf(t, nil, make([]byte, 1000))
	until(t, "the partition takes records", func() error { return code(n.produce("t", 0, first).ErrorCode) })
	until(t, "all is archived", func() error {
		o, _ := n.part("t").Marks()
		return errors.Join(n.seal(), unless(o.Archived == 1, "it is not"))
	})
	if err := code(n.produce("t", 0, second).ErrorCode); err != nil {
		t.Fatal(err)
	}
	want := logio.TieredSize{BucketBytes: int64(len(first)), WaitingBytes: int64(len(second))}
	describe := func(tagged bool) (local int64, tags []logio.TieredSize) {
		req := kmsg.NewPtrDescribeLogDirsRequest()
		req.Topics = []kmsg.DescribeLogDirsRequestTopic{{Topic: "t", Partitions: []int32{0}}}
		if tagged {
			req.UnknownTags.Set(logio.TieredSizeTag, nil)
		}
		resp, err := req.RequestWith(t.Context(), n.client.Broker(int(n.cfg.NodeID)))
		if err != nil {
			t.Fatal(err)
		}
		p := resp.Dirs[0].Topics[0].Partitions[0]
		p.UnknownTags.Each(func(_ uint32, value []byte) {
			size, _ := logio.DecodeTieredSize(value)
			tags = append(tags, size)
		})
		return p.Size, tags
	}
	until(t, "the sizes are reported", func() error {
		local, tags := describe(true)
		metrics := logio.TieredSize{BucketBytes: int64(n.values("topic_bucket_bytes")["t"]), WaitingBytes: int64(n.values("topic_upload_waiting_bytes")["t"])}
		metrics.BucketBytes -= want.WaitingBytes // the metric includes the tail objects
		inTails := want
		inTails.TailBytes = want.WaitingBytes
		ok := len(tags) == 1 && tags[0] == inTails && metrics == want && local >= 4000 && n.values("topic_local_bytes")["t"] == float64(local)
		return unless(ok, fmt.Sprintf("%d bytes are local, the tags are %+v, the metrics %+v; want %+v", local, tags, metrics, want))
	})
	if _, tags := describe(false); len(tags) != 0 {
		t.Errorf("a plain request gets the tags %+v", tags)
	}
}

func TestBatchNeedsSpaceForAllItsCopies(t *testing.T) {
	t.Parallel()
	cfg := testConfig(t.TempDir())
	free := small(&cfg, 64<<20)
	n := openNode(t, cfg)
	n.topic("t", 1, nil)
	free.Store(3)
	until(t, "a large batch is refused", func() error {
		return unless(n.produce("t", 0, batchOf(t, nil, make([]byte, 700<<10))).ErrorCode == kerr.KafkaStorageError.Code, "not yet")
	})
	until(t, "a small batch is accepted", func() error { return code(n.produce("t", 0, batchOf(t, nil, []byte("a"))).ErrorCode) })
}
