package server

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"
	"weak"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/broker/admin"
	"tidewater/broker/cluster"
	"tidewater/broker/tables"
	"tidewater/iceberg/maintain"
	"tidewater/internal/kafkaconfig"
	"tidewater/internal/topicconfig"
	"tidewater/recovery/mount"
)

// onDemand returns the properties of a table whose target lag never causes a commit.
func onDemand() map[string]string {
	configs := withTable()
	configs[topicconfig.TargetLag] = "3000000000000"
	return configs
}

// waitingTable creates a topic whose table has its first record, and lacks nine more.
func (n *node) waitingTable(topic string) {
	n.t.Helper()
	n.topic(topic, 1, onDemand())
	n.fill(topic, 0, 0, 1)
	until(n.t, "the first record is committed without a reader", func() error { return n.has(topic, 1) })
	n.fill(topic, 0, 1, 10)
}

// load loads a table as an engine does, and returns the status.
func (n *node) load(table string) int {
	n.t.Helper()
	answer, err := http.Get("http://" + n.CatalogAddr() + "/v1/namespaces/topics/tables/" + table)
	if err != nil {
		n.t.Fatal(err)
	}
	defer answer.Body.Close()
	return answer.StatusCode
}

// mustLoad repeats a load that may be retried. The first answer must have all rows.
func (n *node) mustLoad(table string, rows int64) {
	n.t.Helper()
	until(n.t, "a load succeeds", func() error { return unless(n.load(table) == http.StatusOK, "it fails") })
	if err := n.has(table, rows); err != nil {
		n.t.Fatal(err)
	}
}

func (n *node) wantTableProblem(text string) {
	n.t.Helper()
	until(n.t, "the status says "+text, func() error {
		got := fmt.Sprint(n.problemsOfKind(admin.ProblemTable))
		return unless(strings.Contains(got, text), got)
	})
}

// A load at any broker has all acked records of all leaders. While uploads are paused, it gets
// the table as it is, and the status says so.
func TestLoadAtAnyBrokerHasAllRecords(t *testing.T) {
	w, began, configs := newWorld(t), time.Now(), onDemand()
	delete(configs, "segment.ms") // so that only the table writes objects of the topic
	ns := openNodes(t, threeOf(t, w.configIn))
	ns.topic(0, "t", 3, configs)
	client := ns.client(kgo.RecordPartitioner(kgo.ManualPartitioner()))
	produce := func() {
		for p := range int32(3) {
			if err := client.ProduceSync(t.Context(), &kgo.Record{Topic: "t", Partition: p, Value: []byte("x")}).FirstErr(); err != nil {
				t.Fatal(err)
			}
		}
	}
	for i := range 6 {
		produce()
		ns.all[i%3].mustLoad("t", int64(3*i+3))
	}
	// One broker has written the table, and each reports that.
	for _, n := range ns.all {
		until(t, "the bill has the requests of the table", func() error {
			b := n.adminCluster().Bill.Read(t.Context())
			puts := b.Monthly["t"].Puts * time.Since(began).Hours() / 730
			return unless(len(b.Missing) == 0 && puts >= 6*4 && b.Monthly[""].Puts > 0, fmt.Sprint(puts, b))
		})
	}
	ns.all[0].setProperty(kafkaconfig.UploadPaused, "true")
	for _, n := range ns.all {
		until(t, "uploads are paused", func() error {
			return unless(n.controller.View().BrokerConfigs(cluster.ClusterDefault)[kafkaconfig.UploadPaused] != "", "not yet")
		})
		until(t, "the last upload has ended", func() error { return n.bucket.UploadTail(t.Context()) })
	}
	produce()
	for _, n := range ns.all {
		until(t, "a load gets the table as it is", func() error { return unless(n.load("t") == http.StatusOK, "it fails") })
	}
	ns.all[0].wantTableProblem("lacked the newest records of topic t")
}

// A load fails instead of returning an old table, unless the topic allows that. Metrics and the
// status cause no commit.
func TestLoadFailsIfTheTableCannotCatchUp(t *testing.T) {
	w := newWorld(t)
	n := openNode(t, w.config())
	n.waitingTable("t")
	n.untilInBucket()
	n.problemsOfKind(admin.ProblemTable)
	until(t, "records wait", n.measures(`tidewater_table_lag_records{topic="t"} 9`, `tidewater_table_behind_seconds{topic="t"} 0`))
	w.way.set(func(r *http.Request) mishap {
		if pointer(r) {
			return busy
		}
		return pass
	})
	if status := n.load("t"); status != http.StatusServiceUnavailable {
		t.Errorf("the load has status %d", status)
	}
	n.setProps("t", map[string]string{topicconfig.AllowIncomplete: "true"})
	n.mustLoad("t", 1)
	n.wantTableProblem("lacked the newest records of topic t, because the tables did not catch up in time")
	n.setProps("t", map[string]string{topicconfig.AllowIncomplete: "false"})
	w.way.set(nil)
	n.mustLoad("t", 10)
}

// Each operation that takes records from a table has them committed first. If that is not
// possible, it fails until the operator allows the loss, and the status then names the offsets.
func TestTableCommitsBeforeItsRecordsGo(t *testing.T) {
	n := openNode(t, newWorld(t).config())
	operations := map[string]func(topic string) error{
		"delete": func(topic string) error { _, err := n.admin.DeleteTopic(t.Context(), topic); return err },
		"off":    func(topic string) error { return n.alter(topic, "redpanda.iceberg.mode", "disabled") },
		"trim": func(topic string) error {
			answers, err := n.admin.DeleteRecords(t.Context(), kadm.Offsets{topic: {0: {Topic: topic, At: -1}}})
			return errors.Join(err, answers.Error())
		},
	}
	for topic, run := range operations {
		n.waitingTable(topic)
		until(t, topic+" succeeds", func() error { return run(topic) })
		if err := n.has(topic, 10); err != nil {
			t.Errorf("after %s: %v", topic, err)
		}
	}
	n.waitingTable("unmount")
	n.mustJob(mount.Request{Action: mount.Unmount, Topic: "unmount"})
	if err := n.has("unmount", 10); err != nil {
		t.Error(err)
	}

	for name := range operations {
		n.waitingTable("held_" + name)
		n.freshen("held_" + name)
	}
	n.setProperty(kafkaconfig.UploadPaused, "true")
	n.flush() // the last upload that began before the pause
	for name, run := range operations {
		topic := "held_" + name
		n.fill(topic, 0, 10, 15)
		if err := run(topic); !errors.Is(err, kerr.RequestTimedOut) {
			t.Fatalf("%s while uploads are paused: %v", name, err)
		}
		if err := n.alter(topic, "tidewater.iceberg.invalid.record.action", "drop"); !errors.Is(err, kerr.RequestTimedOut) {
			t.Fatalf("a change of the rules for records that wait: %v", err)
		}
		n.mustHold(topic, 0, 15)
		n.setProps(topic, map[string]string{topicconfig.AllowIncomplete: "true"})
		until(t, name+" is forced", func() error { return run(topic) })
		n.wantTableProblem("table topics." + topic + " lacked records")
	}
	n.wantTableProblem("its topic was deleted, at most these: partition 0 offsets 10 to 14")
}

// A change of the cluster's default reaches the tables that run. A broker without a catalog has a
// shorter default.
func TestDefaultTargetLag(t *testing.T) {
	cfg := newWorld(t).config()
	cfg.CatalogAddr = ""
	n := openNode(t, cfg)
	configs := withTable()
	delete(configs, topicconfig.TargetLag)
	n.topic("t", 1, configs)
	if lag := n.settingsOf("t").Iceberg.TargetLag; lag != time.Minute {
		t.Errorf("the default without a catalog is %v", lag)
	}
	n.setProperty(topicconfig.TargetLag, onDemand()[topicconfig.TargetLag])
	n.fill("t", 0, 0, 1)
	n.freshen("t")
	n.fill("t", 0, 1, 10)
	n.setProperty(topicconfig.TargetLag, "200")
	until(t, "the table commits without a reader", func() error { return n.agrees("t", 10) })
}

// The properties of a topic can take 1 MiB, and only the current ones count towards a limit.
func TestTableKeepsNoOldVersionOfItsTopic(t *testing.T) {
	n := openNode(t, newWorld(t).config())
	n.topic("t", 1, tiered())
	n.fill("t", 0, 0, 1)
	n.setProps("t", withTable())
	old := weak.Make(n.controller.View().TopicByName("t"))
	until(t, "the table has the record", func() error { return n.agrees("t", 1) })
	n.setProps("t", map[string]string{"retention.ms": "999999999"})
	until(t, "the old version is freed", func() error {
		runtime.GC()
		return unless(old.Value() == nil, "something keeps it")
	})
}

// Each leader of a busy topic writes data files, and the table equals the log.
func TestLeadersWriteTheFilesOfABusyTable(t *testing.T) {
	cfgs := threeOf(t, newWorld(t).configIn)
	for i := range cfgs {
		cfgs[i].AdminAddr = "127.0.0.1:0"
	}
	ns := openNodes(t, cfgs)
	ns.topic(0, "t", 3, onDemand())
	client, first, rows := ns.client(kgo.RecordPartitioner(kgo.ManualPartitioner())), ns.all[0], int64(0)
	produce := func(records int32) {
		for i := range records {
			if err := client.ProduceSync(t.Context(), &kgo.Record{Topic: "t", Partition: i % 3, Value: make([]byte, 800<<10)}).FirstErr(); err != nil {
				t.Fatal(err)
			}
		}
		rows += int64(records)
		first.mustLoad("t", rows)
	}
	produce(1) // shows the owner how large the records are
	until(t, "each broker has run a task", func() error {
		leaders := map[int32]bool{}
		for _, p := range first.controller.View().TopicByName("t").Partitions {
			leaders[p.Leader] = true
		}
		if len(leaders) < 3 {
			return fmt.Errorf("the leaders are %v", leaders)
		}
		produce(12)
		return unless(!slices.ContainsFunc(ns.all, func(n *node) bool { return n.measures("tidewater_table_tasks_total 0")() == nil }), "one has not")
	})
	until(t, "the table equals the log", func() error { return first.agrees("t", rows) })
}

// Acked records lie behind an open transaction. They cannot be deleted before the table has them.
func TestRecordsBehindAnOpenTransactionAreNotDeleted(t *testing.T) {
	n := openNode(t, newWorld(t).config())
	n.waitingTable("t")
	open := n.beginWith("open", "t", "undecided", kgo.TransactionTimeout(10*time.Minute))
	if err := code(n.produce("t", 0, batchOf(t, nil, []byte("acked"))).ErrorCode); err != nil {
		t.Fatal(err)
	}
	trim := func() error {
		answers, err := n.admin.DeleteRecords(t.Context(), kadm.Offsets{"t": {0: {Topic: "t", At: -1}}})
		return errors.Join(err, answers.Error())
	}
	if err := trim(); !errors.Is(err, kerr.RequestTimedOut) {
		t.Fatalf("while the transaction is open: %v", err)
	}
	if err := open.EndTransaction(t.Context(), kgo.TryAbort); err != nil {
		t.Fatal(err)
	}
	until(t, "the records are deleted", trim)
	if err := n.has("t", 11); err != nil {
		t.Error(err)
	}
}

// The broker of one partition is gone. A forced deletion loses only the rows of that partition.
func TestLostPartitionKeepsNoOtherFromItsTable(t *testing.T) {
	ns := openNodes(t, threeOf(t, newWorld(t).configIn))
	ns.whole()
	configs := map[string]*string{topicconfig.AllowIncomplete: new("true")}
	for name, value := range onDemand() {
		configs[name] = &value
	}
	if _, err := ns.all[0].admin.CreateTopic(t.Context(), 3, 1, configs, "t"); err != nil {
		t.Fatal(err)
	}
	client := ns.client(kgo.RecordPartitioner(kgo.ManualPartitioner()))
	produce := func() {
		for p := range int32(3) {
			if err := client.ProduceSync(t.Context(), &kgo.Record{Topic: "t", Partition: p, Value: []byte("x")}).FirstErr(); err != nil {
				t.Fatal(err)
			}
		}
	}
	produce()
	until(t, "the table has the first records", func() error { ns.all[0].load("t"); return ns.all[0].has("t", 3) })
	produce()
	partitions := ns.all[0].controller.View().TopicByName("t").Partitions
	owner := ns.all[partitions[0].Leader-1]
	ns.all[partitions[2].Leader-1].close()
	until(t, "the topic is deleted", func() error {
		_, err := owner.admin.DeleteTopic(t.Context(), "t")
		return unless(owner.controller.View().TopicByName("t") == nil, fmt.Sprint(err))
	})
	// A round may have taken the sixth record before its broker was gone.
	if rows, err := owner.count("t"); err != nil || rows < 5 {
		t.Errorf("the table has %d rows, want 5 or 6: %v", rows, err)
	}
}

// A topic allows an incomplete table, and its client does not wait. A working table gets its rows.
func TestShortTimeoutOfAForcedDeletionLosesNoRows(t *testing.T) {
	n := openNode(t, newWorld(t).config())
	n.waitingTable("t")
	n.setProps("t", map[string]string{topicconfig.AllowIncomplete: "true"})
	over, cancel := context.WithDeadline(t.Context(), time.Now())
	defer cancel()
	// On a very slow machine the commit may need more than its least time.
	until(t, "the table has its rows when the topic is deleted", func() error {
		return n.tables.Final.Delete(over, n.controller.View().TopicByName("t"), func() error { return n.has("t", 10) })
	})
}

// While partition 0 has no leader, another broker writes the table, and the third one finds it.
func TestTableHasAWriterWithoutPartitionZero(t *testing.T) {
	ns := openNodes(t, threeOf(t, newWorld(t).configIn))
	ns.whole()
	configs := map[string]*string{topicconfig.AllowIncomplete: new("true")}
	for name, value := range onDemand() {
		configs[name] = &value
	}
	if _, err := ns.all[0].admin.CreateTopic(t.Context(), 3, 1, configs, "t"); err != nil {
		t.Fatal(err)
	}
	client := ns.client(kgo.RecordPartitioner(kgo.ManualPartitioner()))
	produce := func(partitions ...int32) {
		for _, p := range partitions {
			if err := client.ProduceSync(t.Context(), &kgo.Record{Topic: "t", Partition: p, Value: []byte("x")}).FirstErr(); err != nil {
				t.Fatal(err)
			}
		}
	}
	produce(0, 1, 2)
	until(t, "the table has the first records", func() error { ns.all[0].load("t"); return ns.all[0].has("t", 3) })
	partitions := ns.all[0].controller.View().TopicByName("t").Partitions
	third := ns.all[partitions[2].Replicas[0].Node-1]
	ns.all[partitions[0].Replicas[0].Node-1].close()
	produce(1, 2)
	until(t, "the table has the later records", func() error { third.load("t"); return third.has("t", 5) })
	until(t, "a request reaches the writer", func() error {
		_, err := third.tables.Maintain(t.Context(), tables.Ident("t", "topics"), maintain.Job{Kind: maintain.JobExpire})
		return err
	})
}
