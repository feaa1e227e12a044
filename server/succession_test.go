package server

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"tidewater/broker/admin"
	"tidewater/broker/cluster"
	"tidewater/broker/replicas"
	"tidewater/internal/kafkaconfig"
	"tidewater/internal/record"
	"tidewater/internal/topicconfig"
	"tidewater/recovery/mount"
	"tidewater/recovery/offline"
	"tidewater/test/testclient"
	"tidewater/tiering/archive"
	"tidewater/tiering/manifest"
)

// restoreWith restores the bucket's cluster into a new directory, with changed settings.
func (w *world) restoreWith(change func(*Config)) (*node, *offline.RestoreReport) {
	w.t.Helper()
	return w.restoreScope(offline.Scope{}, change)
}

// restoreScope is restoreWith for a part of the cluster, or a past time.
func (w *world) restoreScope(scope offline.Scope, change func(*Config)) (*node, *offline.RestoreReport) {
	w.t.Helper()
	cfg := w.config()
	scope.Confirmed = true
	change(&cfg)
	report, err := Restore(w.t.Context(), cfg, takeOverAt(scope), nil)
	if err != nil {
		w.t.Fatal(err)
	}
	return openNode(w.t, cfg), report
}

// flush brings the newest records and metadata to the bucket.
func (n *node) flush() {
	n.t.Helper()
	ctx, stop := context.WithTimeout(n.t.Context(), patience)
	defer stop()
	until(n.t, "the bucket has the newest records and metadata", func() error { return n.bucket.Flush(ctx) })
}

func (n *node) settingsOf(topic string) topicconfig.Settings {
	return n.controller.Settings(n.controller.View().TopicByName(topic))
}

// setProperty sets a property of some brokers, or of all.
func (n *node) setProperty(name, value string, brokers ...int32) {
	n.t.Helper()
	answers, err := n.admin.AlterBrokerConfigs(n.t.Context(), []kadm.AlterConfig{{Name: name, Value: &value}}, brokers...)
	for _, a := range answers {
		err = errors.Join(err, a.Err)
	}
	if err != nil {
		n.t.Fatal(err)
	}
}

// setProps sets properties of a topic.
func (n *node) setProps(topic string, props map[string]string) {
	n.t.Helper()
	var ops []cluster.ConfigOp
	for name, value := range props {
		ops = append(ops, cluster.ConfigOp{Name: name, Value: value})
	}
	if err := n.topics.AlterTopicConfigs(n.t.Context(), n.controller.View().TopicByName(topic).ID, ops, false); err != nil {
		n.t.Fatal(err)
	}
}

// wantRestoreProblem waits until the status has a problem with a text, or with "" until it has
// none.
func (n *node) wantRestoreProblem(text string) {
	n.t.Helper()
	until(n.t, "the status says "+text, func() error {
		got := n.problemsOfKind(admin.ProblemRestore)
		return unless(text == "" && len(got) == 0 || text != "" && strings.Contains(fmt.Sprint(got), text), fmt.Sprint(got))
	})
}

// untilGone waits until no segment or tail object has a text.
func (w *world) untilGone(text string) {
	w.t.Helper()
	until(w.t, "the bucket no longer has "+text, func() error {
		have := w.objectsWith(text)
		return unless(len(have) == 0, fmt.Sprint(have))
	})
}

// objectsWith returns the objects that contain a text.
func (w *world) objectsWith(text string) []string {
	return slices.DeleteFunc(w.objects("/default/"), func(path string) bool {
		body, _ := os.ReadFile(path) // it may have been deleted since
		return !strings.Contains(string(body), text)
	})
}

// Shows that a promoted and a restored cluster go by the defaults of their source, however these
// were set, and pass them on. Booleans count as Kafka reads them.
func TestSuccessorsKeepTheDefaultsOfTheirSource(t *testing.T) {
	w := newWorld(t)
	cfg := w.config()
	cfg.KafkaProperties, cfg.RestoreWindow = map[string]string{"log.retention.hours": "-1", "offsets.retention.minutes": "100000"}, 48*time.Hour
	source := openNode(t, cfg)
	source.setProperty("log.cleanup.policy", "compact", cfg.NodeID)
	source.topic("t", 1, map[string]string{"remote.storage.enable": " True"})
	source.fill("t", 0, 0, 5)
	source.untilInBucket()
	cfg = w.replicaConfig()
	cfg.KafkaProperties = map[string]string{"log.retention.ms": "1"}
	n, _ := openNode(t, cfg).promote(patient())
	for range 2 {
		s, all := n.settingsOf("t"), n.controller.View().Settings()
		if s.Retention != topicconfig.Unlimited || s.CleanupDelete || !s.CleanupCompact || all.RestoreWindow != 48*time.Hour ||
			all.OffsetsRetention != 100000*time.Minute {
			t.Errorf("the topic has %+v, the cluster %+v", s, all)
		}
		n.mustHold("t", 0, 5)
		n.wantRestoreProblem("")
		n.close()
		n, _ = w.restoreWith(func(c *Config) { c.KafkaProperties = map[string]string{"log.retention.bytes": "1"} })
	}
	if s := n.settingsOf("t"); s.RetentionBytes != topicconfig.Unlimited {
		t.Errorf("retention.bytes is %d", s.RetentionBytes)
	}
}

// Shows that leader epochs and schema ids rise over restores that abandon each other, also for a
// topic that is created again.
func TestEpochsAndIDsNeverGoBack(t *testing.T) {
	w := newWorld(t)
	withRegistry := func(c *Config) { c.RegistryAddr = "127.0.0.1:0" }
	cfg := w.config()
	withRegistry(&cfg)
	n, a := openNode(t, cfg), &testclient.API{T: t, Client: http.DefaultClient}
	n.topic("t", 1, tiered())
	a.Want("http://"+n.RegistryAddr()+"/subjects/s/versions", testclient.IntSchema, `200 {"id":1}`)
	_, at := n.point()
	var highest int32
	for _, id := range []string{"100002", "200002"} {
		n.close()
		n, _ = w.restoreScope(offline.Scope{At: at}, withRegistry)
		a.Want("http://"+n.RegistryAddr()+"/subjects/s/versions", testclient.LongSchema, `200 {"id":`+id+`}`)
		for range 2 {
			n.leaderOf(n.idOf("t"))
			epoch := n.epochOf("t", 0)
			if epoch <= highest {
				t.Errorf("epoch %d follows %d", epoch, highest)
			}
			highest = epoch
			n.delete("t")
			n.topic("t", 1, tiered())
		}
	}
}

// Shows that a restore names the acked records that the bucket lacks, and so does the next one if
// no broker has run in between. It says nothing of a topic that was deleted.
func TestRestoreNamesRecordsThatWereNotUploaded(t *testing.T) {
	w := newWorld(t)
	old := openNode(t, w.config())
	old.topic("deleted", 1, map[string]string{"remote.storage.enable": "true"})
	old.topic("t", 1, tiered())
	old.fill("deleted", 0, 0, 1)
	old.fill("t", 0, 0, 5)
	old.untilInBucket()
	old.delete("deleted")
	old.setProperty(kafkaconfig.UploadPaused, "true")
	old.fill("t", 0, 5, 12)
	until(t, "the deletion is marked", func() error { return unless(len(w.objects("/deleted/")) > 0, "not yet") })
	old.flush()
	old.close()
	for range 2 {
		_, report := w.restore()
		if want := []offline.MissingRecords{{Topic: "t", Span: manifest.Span{Start: 5, End: 12}}}; !slices.Equal(report.NotUploaded, want) ||
			len(report.Unlisted) > 0 {
			t.Errorf("the report is %+v", report)
		}
	}
}

// Shows that offsets come back although the cluster had groups before it had a bucket.
func TestGroupsOlderThanTheBucketAreRestored(t *testing.T) {
	w := newWorld(t)
	cfg := testConfig(t.TempDir())
	old := openNode(t, cfg)
	old.topic("t", 1, nil)
	old.fill("t", 0, 0, 5)
	old.commitAt("g", "t", 3)
	old.close()
	old = openNode(t, w.configIn(cfg.DataDir))
	old.setProps("t", tiered())
	until(t, "the offsets are tiered", func() error { return unless(old.settingsOf(cluster.ConsumerOffsetsTopic).Tiered, "not yet") })
	old.wantCommitted("g", "t", 3)
	old.untilInBucket()
	old.close()
	n, _ := w.restoreWith(func(*Config) {})
	n.wantCommitted("g", "t", 3)
}

// Shows that a successor deletes what its source had deleted, and the source's tail objects. It
// keeps what a restore to a past time needs, and a topic that it has left out.
func TestSuccessorFinishesDeletions(t *testing.T) {
	w := newWorld(t)
	brief := func(c *Config) { c.DeleteGrace, c.RestoreWindow = time.Second, time.Hour }
	inTails := map[string]string{"remote.storage.enable": "true"}
	old := openNode(t, w.config())
	for topic, props := range map[string]map[string]string{"before": coldOnly(), "off": coldOnly(), "after": inTails, "kept": inTails} {
		old.topic(topic, 1, props)
	}
	secret := func(n *node, topic string) { n.produce(topic, 0, batchOf(t, nil, []byte("secret of "+topic))) }
	secret(old, "before")
	secret(old, "off")
	old.untilCold("before", 0, 1)
	old.untilCold("off", 0, 1)
	secret(old, "after")
	old.fill("kept", 0, 0, 5)
	_, at := old.point()
	old.delete("before")
	old.setProps("off", map[string]string{"remote.storage.enable": "false", "remote.log.delete.on.disable": "true"})
	old.flush()
	old.close()

	n, _ := w.restoreWith(brief)
	n.delete("after")
	w.untilGone("secret of")
	n.mustJob(mount.Request{Action: mount.Restore, Topic: "kept", As: "copy", At: at})
	n.mustHold("copy", 0, 5)

	// The next restore leaves out a topic whose records are in tail objects, and which is deleted
	// later.
	n.topic("left", 1, inTails)
	n.fill("left", 0, 0, 3)
	n.fill("kept", 0, 5, 7)
	_, at = n.point()
	n.fill("kept", 0, 7, 9)
	_, later := n.point()
	n.close()
	if err := archive.MarkDeleted(t.Context(), n.bucket.Store(), n.bucket.Layout(), "left", n.idOf("left").Topic); err != nil {
		t.Fatal(err)
	}
	n, _ = w.restoreScope(offline.Scope{At: at, Topics: []string{"kept"}}, brief)
	until(t, "the old marks and tail objects are gone", func() error {
		left := slices.Concat(w.objects("/00000002/deleted/"), w.objects("/00000002/tail/"))
		return unless(len(left) == 0, fmt.Sprint(left))
	})
	n.mustJob(mount.Request{Action: mount.Restore, Topic: "left", At: at})
	n.mustHold("left", 0, 3)
	n.mustJob(mount.Request{Action: mount.Restore, Topic: "kept", As: "later", At: later})
	n.mustHold("later", 0, 9)
}

// Shows that the objects of a topic go when its tiering is switched off, or when it is deleted
// later. It can be tiered again meanwhile.
func TestSwitchingTieringOffDeletesObjects(t *testing.T) {
	w := newWorld(t)
	cfg := w.config()
	cfg.DeleteGrace = time.Second
	n := openNode(t, cfg)
	off := map[string]string{"remote.storage.enable": "false", "remote.log.delete.on.disable": "true"}
	segments := func(topic string) []string {
		return slices.DeleteFunc(w.objects("/"+topic+"~"), func(key string) bool { return !strings.HasSuffix(key, ".segment") })
	}
	for _, topic := range []string{"t", "deleted"} {
		n.topic(topic, 1, tiered())
		n.fill(topic, 0, 0, 5)
	}
	until(t, "the topics are archived", func() error {
		return errors.Join(n.seal(), unless(!slices.ContainsFunc(n.partitions.All(), notArchived), "not yet"))
	})
	n.setProps("t", off)
	n.setProps("deleted", off)
	n.delete("deleted")
	until(t, "the objects are gone", func() error {
		left := append(segments("t"), w.objects("/deleted~")...)
		return unless(len(left) == 0, fmt.Sprint(left))
	})
	n.setProps("t", coldOnly())
	n.fill("t", 0, 5, 8)
	n.untilCold("t", 0, 8)
	n.mustHold("t", 0, 8)
}

// Shows that the old segments of a topic go although a promoted cluster has switched its tiering on
// again within the grace period, and that the new ones stay.
func TestTieringAgainAfterAPromoteKeepsOnlyNewObjects(t *testing.T) {
	w := newWorld(t)
	old := openNode(t, w.config())
	old.topic("t", 1, coldOnly())
	old.produce("t", 0, batchOf(t, nil, []byte("given up")))
	old.untilCold("t", 0, 1)
	old.setProps("t", map[string]string{"remote.storage.enable": "false", "remote.log.delete.on.disable": "true"})
	old.flush()
	o := patient()
	o.WithoutTopics = []string{"t"}
	n, _ := openNode(t, w.replicaConfig()).promote(o)
	n.setProps("t", coldOnly())
	n.fill("t", 0, 0, 3)
	n.untilCold("t", 0, 3)
	if _, err := (&archive.Reaper{Store: n.bucket.Store(), Layout: n.bucket.Layout()}).Run(t.Context(), 0); err != nil {
		t.Fatal(err)
	}
	if left := w.objects("/00000001/t~"); len(left) > 0 {
		t.Errorf("the bucket still has %v", left)
	}
	n.mustHold("t", 0, 3)
}

// Shows that one damaged topic stops neither a restore nor the others, and comes back after a
// repair. A promote refuses it before the source notices.
func TestDamagedTopicIsSetAside(t *testing.T) {
	w := newWorld(t)
	old := openNode(t, w.config())
	for _, topic := range []string{"good", "bad"} {
		old.topic(topic, 1, coldOnly())
		old.fill(topic, 0, 0, 5)
		old.untilCold(topic, 0, 5)
	}
	_, at := old.point()
	index := slices.DeleteFunc(w.objects("/bad~"), func(key string) bool { return !strings.HasSuffix(key, ".index") })
	hidden := index[len(index)-1]
	if err := os.Rename(hidden, hidden+".hidden"); err != nil {
		t.Fatal(err)
	}
	replica, o := openNode(t, w.replicaConfig()), patient()
	wantRefusal(t, replica.tryPromote(o), "damaged in the bucket: bad", "Nothing has changed", "--without-topics")
	old.fill("good", 0, 5, 6)
	o.WithoutTopics = []string{"bad"}
	n, report := replica.promote(o)
	if d := report.Restore.Damaged; len(d) != 1 || d[0].Topic != "bad" || !strings.Contains(d[0].Reason, ".index") {
		t.Errorf("the report has %+v", d)
	}
	n.mustHold("good", 0, 6)
	n.wantRestoreProblem("topic bad is set aside")
	_, err := n.topics.CreateTopic(t.Context(), cluster.TopicSpec{Name: "bad", Partitions: 1, ReplicationFactor: 1}, false)
	wantRefusal(t, err, "set aside")

	if err := os.Rename(hidden+".hidden", hidden); err != nil {
		t.Fatal(err)
	}
	n.mustJob(mount.Request{Action: mount.Restore, Topic: "bad", At: at})
	n.mustHold("bad", 0, 5)
	until(t, "the name is free", func() error { return unless(len(n.controller.View().Settings().SetAside) == 0, "not yet") })
}

// Shows that a cluster which is restored on one broker gets its replicas back when brokers join,
// also for a topic that was created before they did. The status says so until then.
func TestRestoredClusterGetsItsReplicasBack(t *testing.T) {
	w := newWorld(t)
	old := openNodes(t, threeOf(t, w.configIn))
	old.topic(0, "t", 2, tiered())
	old.all[0].fill("t", 0, 0, 5)
	until(t, "the bucket has the records", func() error {
		report, err := Restore(t.Context(), w.config(), offline.RestoreOptions{Scope: offline.Scope{DryRun: true}}, nil)
		return unless(err == nil && report.Records == 5, fmt.Sprint(report, err))
	})
	for _, n := range old.all {
		n.close()
	}
	cfgs := threeOf(t, w.configIn)
	n, _ := w.restoreWith(func(c *Config) { c.RPCAddr = cfgs[0].RPCAddr })
	create := func(name string) {
		if _, err := n.topics.CreateTopic(t.Context(), cluster.TopicSpec{Name: name, Partitions: 1, ReplicationFactor: -1}, false); err != nil {
			t.Fatal(err)
		}
	}
	create("early")
	n.wantRestoreProblem("early (1 of 3), t (1 of 3)")
	for _, cfg := range cfgs[1:] {
		cfg.Seeds, cfg.KafkaProperties = []string{cfgs[0].RPCAddr}, map[string]string{"log.retention.hours": "1"}
		if s := openNode(t, cfg).settingsOf("t"); s.Retention != 7*24*time.Hour {
			t.Errorf("a broker that joins keeps records for %s", s.Retention)
		}
	}
	n.wantRestoreProblem("")
	create("late")
	for _, topic := range n.controller.View().Topics() {
		if topic.ReplicationFactor() != 3 {
			t.Errorf("%s has %d replicas", topic.Name, topic.ReplicationFactor())
		}
	}
	n.mustHold("t", 0, 5)
}

// Shows that a new cluster in the bucket of a lost one says so.
func TestNewClusterNamesTheLostOne(t *testing.T) {
	w := newWorld(t)
	lost := openNode(t, w.config())
	lost.untilInBucket()
	lost.close()
	for _, path := range w.objects("/default/") {
		if err := os.Chtimes(path, time.Time{}, time.Now().Add(-time.Hour)); err != nil {
			t.Fatal(err)
		}
	}
	cfg := w.config()
	cfg.DeleteGrace = time.Second
	n := openNode(t, cfg)
	until(t, "the status names it", func() error {
		got := fmt.Sprint(n.problemsOfKind(admin.ProblemBucket))
		return unless(strings.Contains(got, "--replica-of "+lost.ClusterID()), got)
	})
	if n.logged.count("tidewater restore") != 1 {
		t.Error("the log does not name it")
	}
}

func notArchived(h *replicas.Replica) bool { end, _ := h.Archived(); return end == 0 }

// idOf returns the first partition of a topic.
func (n *node) idOf(topic string) record.PartitionID {
	return record.PartitionID{Topic: n.controller.View().TopicByName(topic).ID}
}

// Shows that a restore to a time before a rename has the topic under its old name, with its
// offsets. A topic that was not tiered then has nothing to copy, so its name stays free.
func TestRenamedTopicComesBack(t *testing.T) {
	w := newWorld(t)
	old := openNode(t, w.config())
	old.topic("t", 1, tiered())
	old.topic("local", 1, nil)
	old.fill("t", 0, 0, 5)
	old.commitAt("g", "t", 3)
	_, at := old.point()
	old.fill("t", 0, 5, 7)
	old.setProps("local", map[string]string{"remote.storage.enable": "true"})
	for _, name := range []string{"t", "local"} {
		old.mustJob(mount.Request{Action: mount.Unmount, Topic: name})
		old.mustJob(mount.Request{Action: mount.Mount, Topic: name, As: name + "-renamed"})
	}
	old.close()
	n, report := w.restoreScope(offline.Scope{At: at}, func(*Config) {})
	if !slices.Equal(report.CopyBack, []string{"t"}) || !slices.Equal(report.Unmounted, []string{"local"}) {
		t.Errorf("the report is %+v", report)
	}
	n.wantRestoreProblem("")
	n.leaderOf(n.idOf("t"))
	n.mustHold("t", 0, 5)
	n.wantCommitted("g", "t", 3)
}

// Shows that the cleanup of earlier incarnations keeps the past of a topic that a restore has
// brought back, and of one that it has left out after a restore that never ran.
func TestPastOfRevivedAndLeftOutTopicsStays(t *testing.T) {
	w := newWorld(t)
	brief := func(c *Config) { c.DeleteGrace = time.Second }
	old := openNode(t, w.config())
	for _, topic := range []string{"revived", "left"} {
		old.topic(topic, 1, map[string]string{"remote.storage.enable": "true"})
		old.fill(topic, 0, 0, 5)
	}
	_, at := old.point()
	old.fill("revived", 0, 5, 7)
	_, later := old.point()
	old.delete("revived")
	old.flush()
	old.close()
	n, _ := w.restoreScope(offline.Scope{At: at}, brief)
	until(t, "the old tail objects are gone", func() error { return unless(len(w.objects("/00000001/tail/")) == 0, "not yet") })
	n.mustJob(mount.Request{Action: mount.Restore, Topic: "revived", As: "copy", At: later})
	n.mustHold("copy", 0, 7)

	n.point()
	at = time.Now()
	n.close()
	w.restore()
	n, _ = w.restoreScope(offline.Scope{Topics: []string{"revived"}}, brief)
	until(t, "the old tail objects are gone", func() error { return unless(len(w.objects("/00000002/tail/")) == 0, "not yet") })
	n.mustJob(mount.Request{Action: mount.Restore, Topic: "left", At: at})
	n.mustHold("left", 0, 5)
}
