package server

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/admin"
	"tidewater/broker/bucket"
	"tidewater/broker/replicas/datadir"
	"tidewater/internal/devenv/s3"
	"tidewater/internal/objstore"
	"tidewater/recovery/failover"
	"tidewater/recovery/offline"
	"tidewater/tiering/manifest"
	"tidewater/tiering/restore"
)

// patient are options with which a source on a busy machine has the time to answer.
func patient() offline.PromoteOptions { return offline.PromoteOptions{Wait: patience} }

// replicaConfig is that of a read replica that reaches the bucket whatever happens to w.way.
func (w *world) replicaConfig() Config {
	c := w.config()
	c.Replica, c.Bucket = true, fmt.Sprintf("s3://%s?endpoint=%s&region=%s", s3.Bucket, w.store.Endpoint(), s3.Region)
	c.AdminAddr, c.CatalogAddr = ownAddr(), ownAddr() // a promote listens on the same ports again
	return c
}

// tryPromote runs a promote up to where the promoted cluster would start.
func (n *node) tryPromote(o offline.PromoteOptions) error {
	n.t.Helper()
	if err := n.Promotion.Begin(o); err != nil {
		return err
	}
	var s failover.PromotionStatus
	until(n.t, "the promote ends", func() error {
		if s = n.Promotion.Status(); s.Report == nil && s.State != failover.PromotionFailed {
			return errors.New(s.Step)
		}
		return nil
	})
	if s.State == failover.PromotionFailed {
		return errors.New(s.Error)
	}
	return nil
}

// promote promotes a read replica, and returns the writable broker and the report.
func (n *node) promote(o offline.PromoteOptions) (*node, *offline.PromoteReport) {
	n.t.Helper()
	if err := n.tryPromote(o); err != nil {
		n.t.Fatal(err)
	}
	n.closed = true
	next := &node{t: n.t, logged: n.logged}
	next.Broker, next.failed = OpenPromoted(n.t.Context(), n.Broker, slogOf(n.logged))
	next.begin(n.cfg)
	if next.KafkaAddr() != n.KafkaAddr() {
		n.t.Errorf("the promoted cluster is at %s, the replica was at %s", next.KafkaAddr(), n.KafkaAddr())
	}
	return next, next.Promotion.Status().Report
}

// wantRefusal fails unless err has all the words.
func wantRefusal(t *testing.T, err error, words ...string) {
	t.Helper()
	for _, word := range words {
		if err == nil || !strings.Contains(err.Error(), word) {
			t.Errorf("the error is %v, want one with %q", err, word)
		}
	}
}

// commitAt commits an offset of partition 0 for a group without members.
func (n *node) commitAt(group, topic string, at int64) {
	n.t.Helper()
	var offsets kadm.Offsets
	offsets.Add(kadm.Offset{Topic: topic, At: at, LeaderEpoch: -1})
	until(n.t, "the offset is committed", func() error { return n.admin.CommitAllOffsets(n.t.Context(), group, offsets) })
}

func endTransaction(t *testing.T, k *kgo.Client, how kgo.TransactionEndTry) {
	t.Helper()
	if err := k.EndTransaction(t.Context(), how); err != nil {
		t.Fatal(err)
	}
}

// committedUpTo reads a topic as a reader of committed data, up to a value.
func (n *node) committedUpTo(topic, last string) (values []string) {
	n.t.Helper()
	k, _ := openClient(n.t, n.KafkaAddr(), kgo.ConsumeTopics(topic), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	ctx, stop := context.WithTimeout(n.t.Context(), patience)
	defer stop()
	for !slices.Contains(values, last) && ctx.Err() == nil {
		k.PollFetches(ctx).EachRecord(func(r *kgo.Record) { values = append(values, string(r.Value)) })
	}
	return values
}

// Shows that a promote brings over what the source acked and had not uploaded: records, group
// offsets and open transactions. The table goes on, the replica's groups keep their offsets,
// and the source is fenced and says why.
func TestPromoteContinuesTheSource(t *testing.T) {
	w := newWorld(t)
	cfg := w.config()
	cfg.TailEvery = time.Hour // only the promote brings the newest records to the bucket
	source := openNode(t, cfg)
	source.topic("t", 1, withTable())
	source.topic("txn", 1, map[string]string{"remote.storage.enable": "true"})
	source.fill("t", 0, 0, 10)
	source.freshen("t")
	source.untilMetadataHas("txn")
	replica := openNode(t, w.replicaConfig())
	replica.commitAt("on-replica", "t", 3)
	replica.commitAt("on-both", "t", 4)
	source.commitAt("on-both", "t", 7)
	source.fill("t", 0, 10, 20)
	endTransaction(t, source.beginWith("a", "txn", "committed"), kgo.TryCommit)
	source.beginWith("b", "txn", "abandoned")
	var target atomic.Pointer[node]
	target.Store(source)
	open := source.beginWith("c", "txn", "before", kgo.Dialer(func(ctx context.Context, network, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, target.Load().KafkaAddr())
	}))
	commitInTransaction(t, open, "c", "in-transaction", "t", 9)

	n, report := replica.promote(patient())
	if !report.Complete || !slices.Equal(report.Groups, []string{"on-replica"}) || !slices.Equal(report.SourceGroups, []string{"on-both"}) {
		t.Errorf("the report is %+v", report)
	}
	wantCode(t, "produce to the source", source.produce("t", 0, batchOf(t, nil, []byte("late"))).ErrorCode, kerr.NotLeaderForPartition)
	n.fill("t", 0, 20, 30)
	n.mustHold("t", 0, 30)
	n.wantCommitted("on-replica", "t", 3)
	n.wantCommitted("on-both", "t", 7)
	until(t, "the table goes on", func() error { return n.agrees("t", 30) })
	until(t, "the source says why it is fenced", func() error {
		if p := source.problemsOfKind(admin.ProblemBucket); len(p) != 1 || !strings.Contains(p[0].Cause, "was promoted") {
			return fmt.Errorf("%+v", p)
		}
		return nil
	})
	_, err := source.bucket.Resume(t.Context())
	if !errors.Is(err, bucket.ErrPromoting) {
		t.Errorf("the source resumes after the promote: %v", err)
	}

	// One producer reconnects and commits its transaction. A new instance aborts that of the other.
	target.Store(n)
	source.close()
	if err := open.ProduceSync(t.Context(), &kgo.Record{Topic: "txn", Value: []byte("after")}).FirstErr(); err != nil {
		t.Fatal(err)
	}
	endTransaction(t, open, kgo.TryCommit)
	endTransaction(t, n.beginWith("b", "txn", "next"), kgo.TryCommit)
	if got := n.committedUpTo("txn", "next"); !slices.Equal(got, []string{"committed", "before", "after", "next"}) {
		t.Errorf("readers of committed data get %q", got)
	}
	n.wantCommitted("in-transaction", "t", 9)
}

// commitInTransaction adds an offset of partition 0 to the open transaction of a producer.
func commitInTransaction(t *testing.T, k *kgo.Client, id, group, topic string, at int64) {
	t.Helper()
	req := kmsg.NewPtrTxnOffsetCommitRequest()
	req.TransactionalID, req.Group = id, group
	req.Topics = []kmsg.TxnOffsetCommitRequestTopic{{Topic: topic, Partitions: []kmsg.TxnOffsetCommitRequestTopicPartition{{Offset: at, LeaderEpoch: -1}}}}
	until(t, "the offset is in the transaction", func() (err error) {
		if req.ProducerID, req.ProducerEpoch, err = k.ProducerID(t.Context()); err != nil {
			return err
		}
		topics, err := kadm.NewClient(k).ListTopics(t.Context(), topic)
		if err != nil {
			return err
		}
		req.Topics[0].TopicID = topics[topic].ID
		resp, err := req.RequestWith(t.Context(), k)
		if err != nil {
			return err
		}
		return code(resp.Topics[0].Partitions[0].ErrorCode)
	})
}

// untilMetadataHas waits until the metadata in the bucket has a topic.
func (n *node) untilMetadataHas(topic string) {
	n.t.Helper()
	id := n.controller.View().TopicByName(topic).ID
	until(n.t, "the metadata has the topic", func() error {
		m, err := manifest.NewestMetadata(n.t.Context(), n.bucket.Store(), n.bucket.Layout())
		if err == nil && !strings.Contains(string(m.Blob), string(id[:])) {
			err = errors.New("not yet")
		}
		return err
	})
}

// Shows that a promote under load loses no record that one of three brokers acked.
func TestPromoteStopsEveryBroker(t *testing.T) {
	w := newWorld(t)
	ns := openNodes(t, threeOf(t, w.configIn))
	ns.topic(0, "t", 3, map[string]string{"remote.storage.enable": "true"})
	ns.all[0].untilMetadataHas("t")
	replica := openNode(t, w.replicaConfig())
	l := ns.load("t")
	l.more(t, 50)
	n, report := replica.promote(patient())
	l.stop()
	l.running.Wait()
	l.client.Close() // fails the records that the source refuses
	if !report.Complete {
		t.Errorf("the report is %+v", report)
	}
	var values []string
	for p := range int32(3) {
		until(t, "the log is read", func() error {
			got, err := n.read("t", p, 0)
			values = append(values, got...)
			return err
		})
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for v := range l.acked {
		if !slices.Contains(values, v) {
			t.Fatalf("%q was acked and is not among the %d records", v, len(values))
		}
	}
}

// Shows that a promote that would lose data, or cannot work, is refused with the reason, and that
// the source continues.
func TestPromoteIsRefusedWithTheReason(t *testing.T) {
	w := newWorld(t)
	source := openNode(t, w.config())
	source.topic("t", 1, tiered())
	source.topic("local", 1, nil)
	source.untilMetadataHas("local")
	wantRefusal(t, source.tryPromote(patient()), "not a read replica")
	replica := openNode(t, w.replicaConfig())
	wantRefusal(t, replica.tryPromote(patient()), "local", "--without-topics")

	o := patient()
	o.WithoutTopics = []string{"loc*"}
	cfg := w.replicaConfig()
	cfg.BucketAccessKey, cfg.BucketSecretKey = w.store.ReadOnlyKey(), w.store.ReadOnlySecret()
	wantRefusal(t, openNode(t, cfg).tryPromote(o), "may not write")

	// The source stops its writes, but cannot upload the last records.
	w.way.set(func(r *http.Request) mishap {
		if r.Method == http.MethodPut && (strings.Contains(r.URL.Path, "/tail/") || strings.Contains(r.URL.Path, "/t~")) {
			return cut
		}
		return pass
	})
	source.fill("t", 0, 0, 5)
	o.Wait = 1500 * time.Millisecond
	wantRefusal(t, replica.tryPromote(o), "--take-over", "Nothing has changed")
	source.fill("t", 0, 5, 10)
}

// Shows that a source whose promote has died stays stopped across a restart, and continues by
// itself when the stop expires.
func TestSourceResumesAfterAnAbandonedPromote(t *testing.T) {
	w := newWorld(t)
	source := openNode(t, w.config())
	source.topic("t", 1, tiered())
	steps := restore.Handover{Store: source.bucket.Store(), Layout: source.bucket.Layout()}
	stop := func(expires time.Duration) restore.Step {
		last, err := steps.Newest(t.Context(), restore.Step{})
		if err == nil {
			last, err = steps.Follow(t.Context(), last, restore.Step{Action: restore.Stop, ExpiresMs: expires.Milliseconds()})
		}
		if err != nil {
			t.Fatal(err)
		}
		return last
	}
	stop(time.Hour)
	source.close()
	source = openNode(t, source.cfg)
	// The broker has not answered this stop, so only the bucket has it.
	until(t, "the broker has reached the bucket", func() error { return unless(source.bucket.Connected(), "not yet") })
	if p := source.produce("t", 0, batchOf(t, nil, []byte("v"))); p.ErrorMessage == nil || !strings.Contains(*p.ErrorMessage, "being promoted") {
		t.Errorf("produce to a stopped source: %+v", p)
	}
	if resumed, err := source.bucket.Resume(t.Context()); !resumed || err != nil {
		t.Fatalf("resume: %v, %v", resumed, err)
	}
	source.fill("t", 0, 0, 5)

	expired := stop(time.Millisecond)
	until(t, "the source resumes", func() error {
		if next, err := steps.Newest(t.Context(), expired); err != nil || next.Action != restore.Resume {
			return errors.Join(err, errors.New("not yet"))
		}
		return nil
	})
	source.fill("t", 0, 5, 10)
	// A promote that was only slow must not go on: the source has acked again.
	if step, err := steps.Follow(t.Context(), expired, restore.Step{Action: restore.Promote, Complete: true}); err != nil || step.Action != restore.Resume {
		t.Errorf("a late promote gets %+v, %v", step, err)
	}
}

// Shows that a broker which has answered a stop acks nothing after a restart without its bucket,
// and that it does again once it has seen the promote canceled.
func TestAnswerToAStopHoldsWithoutTheBucket(t *testing.T) {
	w := newWorld(t)
	source := openNode(t, w.config())
	source.topic("t", 1, tiered())
	steps := restore.Handover{Store: source.bucket.Store(), Layout: source.bucket.Layout()}
	stop, err := steps.Follow(t.Context(), restore.Step{}, restore.Step{Action: restore.Stop, ExpiresMs: time.Hour.Milliseconds()})
	if err != nil {
		t.Fatal(err)
	}
	until(t, "the source answers", func() error {
		answers, err := steps.Answers(t.Context(), stop)
		return errors.Join(err, unless(len(answers) == 1, "it has not"))
	})
	restart := func() {
		source.close()
		w.way.all(busy)
		source = openNode(t, source.cfg)
	}
	restart()
	if !source.bucket.Stopped() {
		t.Error("the source accepts records behind its answer")
	}
	w.way.set(nil)
	until(t, "the promote is canceled", func() error {
		_, err := source.bucket.Resume(t.Context())
		saved, errSaved := datadir.LoadStop(source.cfg.DataDir, &source.identity)
		return errors.Join(err, errSaved, unless(saved.Step == 0, "the data directory has the stop"))
	})
	restart()
	source.fill("t", 0, 0, 5)
}

// Shows that a promote names the topics whose copy is disabled, and does not wait for their records
// once the operator has given them up.
func TestPromoteWithADisabledCopy(t *testing.T) {
	w := newWorld(t)
	source := openNode(t, w.config())
	source.topic("frozen", 1, map[string]string{"remote.storage.enable": "true", "remote.log.copy.disable": "true"})
	source.fill("frozen", 0, 0, 5)
	source.untilMetadataHas("frozen")
	replica := openNode(t, w.replicaConfig())
	o := patient()
	wantRefusal(t, replica.tryPromote(o), "frozen", "remote.log.copy.disable", "--without-topics")
	o.WithoutTopics = []string{"frozen"}
	if _, report := replica.promote(o); !report.Complete || report.TransactionsContinue {
		t.Errorf("the report is %+v", report)
	}
}

// dyingStore is the bucket of a process that dies at a write. That write is carried out, and every
// later one is not. Probes do not count.
type dyingStore struct {
	objstore.Store
	mu   sync.Mutex
	left int
}

var errDied = errors.New("the process has died")

func (s *dyingStore) PutIfAbsent(ctx context.Context, key string, body []byte) error {
	if strings.HasPrefix(key, "probe/") {
		return s.Store.PutIfAbsent(ctx, key, body)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.left--; s.left < 0 {
		return errDied
	}
	if err := s.Store.PutIfAbsent(ctx, key, body); err != nil || s.left > 0 {
		return err
	}
	return errDied
}

// Shows that a promote can die after each of its writes to the bucket: before it has decided to go
// on, the source can continue, and afterwards the next promote loses nothing.
func TestPromoteSurvivesACrashAtEveryWrite(t *testing.T) {
	w := newWorld(t)
	cfg := w.config()
	cfg.TailEvery = time.Hour
	source := openNode(t, cfg)
	source.topic("t", 1, map[string]string{"remote.storage.enable": "true"})
	source.untilMetadataHas("t")
	replica := openNode(t, w.replicaConfig())
	crash := func(writes int) {
		t.Helper()
		store := &dyingStore{Store: replica.bucket.Store(), left: writes}
		_, err := offline.Promote(t.Context(), replica.cfg.restoreConfig(store, replica.replica.SourceID(), replica.log), patient(), func(string) {})
		if !errors.Is(err, errDied) {
			t.Fatalf("a promote that dies at write %d ends with %v", writes, err)
		}
	}
	source.fill("t", 0, 0, 10)
	crash(1) // after the stop
	if resumed, err := source.bucket.Resume(t.Context()); !resumed || err != nil {
		t.Fatalf("resume: %v, %v", resumed, err)
	}
	source.fill("t", 0, 10, 20)
	crash(1)
	crash(3) // after the resume of that stop, its own stop, and the decision
	if _, err := source.bucket.Resume(t.Context()); !errors.Is(err, bucket.ErrPromoting) {
		t.Fatalf("resume after the decision: %v", err)
	}
	writes := 0
	for complete := false; !complete; {
		writes++
		crash(writes)
		l, err := restore.Find(t.Context(), replica.bucket.Store(), "", replica.replica.SourceID(), bucket.ReadTopics)
		if err != nil {
			t.Fatal(err)
		}
		complete = l.Incarnation > 1
	}
	t.Logf("crash points: 3 in the handover, %d in the restore, 1 before the switch", writes)

	// The replica starts again, and dies once more when its directory is ready for the switch.
	replica.close()
	replica = openNode(t, replica.cfg)
	if replica.logged.count("a promote was interrupted") != 1 {
		t.Errorf("the replica does not say what to run: %s", replica.logged.tail())
	}
	replica.commitAt("g", "t", 5)
	if err := replica.tryPromote(patient()); err != nil {
		t.Fatal(err)
	}
	if err := replica.Broker.stagePromote(t.Context()); err != nil {
		t.Fatal(err)
	}
	replica.close()
	n := openNode(t, replica.cfg)
	n.fill("t", 0, 20, 30)
	n.mustHold("t", 0, 30)
	n.wantCommitted("g", "t", 5)
}
