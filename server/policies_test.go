package server

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/apache/arrow-go/v18/parquet/file"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/broker/admin"
	"tidewater/broker/cluster"
	"tidewater/broker/log/partition"
	"tidewater/internal/logio"
	"tidewater/internal/observe/loglevel"
	"tidewater/internal/record"
	"tidewater/internal/topicconfig"
	"tidewater/recovery/drill"
	"tidewater/recovery/failover/replay"
	"tidewater/recovery/mount"
	"tidewater/recovery/offline"
	"tidewater/test/testclient"
)

const positiveRule = "positive: value.n > 0"

// unpacked returns a file, and the decompressed form of its Parquet pages and of all batches in it,
// wherever they begin.
func unpacked(t *testing.T, body []byte) [][]byte {
	all := [][]byte{body}
	for at := 0; at+record.HeaderBytes <= len(body); at++ {
		if body[at+16] != 2 { // the magic of a batch
			continue
		}
		var r record.Reader
		if b, _, err := record.Next(body[at:]); err == nil && b.Check() == nil && r.Reset(b, 0) == nil {
			all = append(all, r.Body())
		}
	}
	if !bytes.HasPrefix(body, []byte("PAR1")) {
		return all
	}
	table, err := file.NewParquetReader(bytes.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	for group := range table.NumRowGroups() {
		for column := range table.RowGroup(group).NumColumns() {
			pages, err := table.RowGroup(group).GetColumnPageReader(column)
			if err != nil {
				t.Fatal(err)
			}
			for pages.Next() {
				all = append(all, bytes.Clone(pages.Page().Data()))
			}
		}
	}
	return all
}

// filesWith returns, for each text, the files below a directory that have it once unpacked.
func filesWith(t *testing.T, dir string, texts ...string) map[string][]string {
	found := map[string][]string{}
	err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || !d.Type().IsRegular() {
			return err
		}
		body, err := os.ReadFile(path)
		parts := unpacked(t, body)
		for _, text := range texts {
			if slices.ContainsFunc(parts, func(part []byte) bool { return bytes.Contains(part, []byte(text)) }) {
				found[text] = append(found[text], path)
			}
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return found
}

// Two topics get the same kind of records in the same requests. The secret of the one with masks is
// in no data directory, object or log line, and that of the other one is found.
func TestMaskedValueIsNowhere(t *testing.T) {
	w := newSecretWorld(t)
	cfg := w.world.config()
	cfg.PolicyKeyFile, cfg.AuditLog = w.keys(firstKey), "on"
	n := openNode(t, cfg)
	if err := n.levels.Alter([]loglevel.Change{{Name: loglevel.Root, Level: "TRACE"}}, false); err != nil {
		t.Fatal(err)
	}
	secrets := map[string]string{"masked": "QZXJ-7301-WVKP", "plain": "MBFH-5826-YDTG"}
	props := withTable()
	props[topicconfig.TableMode] = "auto"
	n.topic("plain", 1, props)
	props[topicconfig.PolicyMasks] = `card: remove; user.email: hash; user.name: replace "***"`
	n.topic("masked", 1, props)
	codecs := []kgo.CompressionCodec{kgo.NoCompression(), kgo.GzipCompression(), kgo.SnappyCompression(), kgo.Lz4Compression(), kgo.ZstdCompression()}
	for i, codec := range codecs {
		k, _ := openClient(t, n.KafkaAddr(), kgo.ProducerBatchCompression(codec), kgo.ManualFlushing())
		for topic, secret := range secrets {
			// The first batches are large enough for shared files.
			value := fmt.Sprintf(`{"c\u0061rd": %q, "user": {"email": %[1]q, "name": %[1]q}, "pad": %q}`, secret, strings.Repeat("x", 60_000>>i))
			k.Produce(t.Context(), &kgo.Record{Topic: topic, Value: []byte(value)}, nil)
		}
		if err := k.Flush(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	// Without the mask, a dead letter would keep this value.
	wantCode(t, "broken JSON", n.produce("masked", 0, batchOf(t, nil, []byte(`{"card": "`+secrets["masked"]))).ErrorCode, kerr.InvalidRecord)
	for topic := range secrets {
		until(t, "the table has the records", func() error { return n.agrees(topic, int64(len(codecs))) })
	}
	n.flush()
	n.close()

	if n.logged.count("policy refused a batch") != 1 || n.logged.count(secrets["masked"]) > 0 {
		t.Errorf("the log is %s", n.logged)
	}
	for dir, kinds := range map[string][]string{cfg.DataDir: {""}, w.dir: {".parquet", "/default/"}} {
		found := filesWith(t, dir, secrets["masked"], secrets["plain"])
		if paths := found[secrets["masked"]]; len(paths) > 0 {
			t.Errorf("the secret is in %v", paths)
		}
		for _, kind := range kinds {
			if !slices.ContainsFunc(found[secrets["plain"]], func(path string) bool { return strings.Contains(path, kind) }) {
				t.Errorf("without a mask, the search finds no %q in %s, only %v", kind, dir, found)
			}
		}
	}
}

// Shows the answers for an idempotent producer, batch by batch.
func TestRefusedBatchLeavesNoGap(t *testing.T) {
	t.Parallel()
	n := openNode(t, testConfig(t.TempDir()))
	n.topic("t", 1, nil)
	send := func(producer int64, epoch int16, sequence int32, values ...string) string {
		b := record.Builder{Producer: &record.Producer{ID: producer, Epoch: epoch, Sequence: sequence}}
		for _, v := range values {
			b.Add(-1, nil, []byte(`{"n":`+v+`}`))
		}
		batch, _ := b.Build(0)
		p := n.produce("t", 0, batch)
		if p.ErrorCode == 0 {
			return fmt.Sprint("offset ", p.BaseOffset)
		}
		said := kerr.TypedErrorForCode(p.ErrorCode).Message
		for _, r := range p.ErrorRecords {
			said += fmt.Sprintf("; %d %s", r.RelativeOffset, *r.ErrorMessage)
		}
		return said
	}
	until(t, "a batch without a policy", func() error { return unless(send(1, 0, 0, "-1") == "offset 0", "not yet") })
	if err := n.alter("t", topicconfig.PolicyRules, "typo: value.n >"); !errors.Is(err, kerr.InvalidConfig) {
		t.Errorf("an invalid rule: %v", err)
	}
	if err := n.alter("t", topicconfig.PolicyRules, positiveRule); err != nil {
		t.Fatal(err)
	}
	for _, c := range [][2]string{
		{send(1, 0, 0, "-1"), "offset 0"}, // it was stored before the policy
		{send(1, 0, 1, "1", "-1", "2", `"x"`), "INVALID_RECORD; 1 rule positive: is false; " +
			"3 rule positive: cannot be evaluated: a field is missing, or has another type"},
		{send(1, 0, 5, "1"), "OUT_OF_ORDER_SEQUENCE_NUMBER"},
		{send(1, 0, 1, "1"), "offset 1"},
		// The log does not know this producer, so it would accept any first sequence.
		{send(2, 0, 0, "-1"), "INVALID_RECORD; 0 rule positive: is false"},
		{send(2, 0, 1, "1"), "OUT_OF_ORDER_SEQUENCE_NUMBER"},
		{send(2, 0, 0, "1"), "offset 2"},
		// Java begins a new epoch, and its third batch overtakes the second.
		{send(3, 0, 0, "-1"), "INVALID_RECORD; 0 rule positive: is false"},
		{send(3, 0, 1, "1"), "OUT_OF_ORDER_SEQUENCE_NUMBER"},
		{send(3, 1, 1, "2"), "OUT_OF_ORDER_SEQUENCE_NUMBER"},
		{send(3, 1, 0, "1"), "offset 3"},
		{send(3, 1, 1, "2"), "offset 4"},
	} {
		if c[0] != c[1] {
			t.Errorf("got %s, want %s", c[0], c[1])
		}
	}
	until(t, "metrics", n.measures(`tidewater_policy_records_total{topic="t"} 15`,
		`tidewater_policy_violations_total{action="refused",check="rule positive",topic="t"} 5`))
}

// An idempotent producer goes on after a refusal, and a transactional one aborts and begins again.
// The log has exactly what was acked or committed.
func TestProducersGoOnAfterARefusal(t *testing.T) {
	t.Parallel()
	n := openNode(t, testConfig(t.TempDir()))
	n.topic("t", 1, map[string]string{topicconfig.PolicyRules: positiveRule})
	valued := func(i int) *kgo.Record {
		return &kgo.Record{Topic: "t", Value: fmt.Appendf(nil, `{"n":%d,"pad":"%0400d"}`, i, 0)}
	}
	var want []string
	k, _ := openClient(t, n.KafkaAddr(), kgo.ProducerBatchMaxBytes(600)) // one record each, several in flight
	for _, numbers := range [][]int{{-1, 1, 2}, {3}, {4, 5, 6, 7, -2, 8, 9, 10}, {11}} {
		var records []*kgo.Record
		for _, i := range numbers {
			records = append(records, valued(i))
		}
		results := k.ProduceSync(t.Context(), records...)
		if err := results.FirstErr(); (len(numbers) > 1) != errors.Is(err, kerr.InvalidRecord) || len(numbers) == 1 && err != nil {
			t.Fatalf("%v: %v", numbers, err)
		}
		for _, r := range results {
			if r.Err == nil {
				want = append(want, string(r.Record.Value))
			}
		}
	}
	k = n.beginWith("id", "t", string(valued(12).Value))
	for range 2 { // the second transaction begins with the refusal
		if err := k.ProduceSync(t.Context(), valued(-3)).FirstErr(); !errors.Is(err, kerr.InvalidRecord) {
			t.Fatalf("in a transaction: %v", err)
		}
		endTransaction(t, k, kgo.TryAbort)
		if err := k.BeginTransaction(); err != nil {
			t.Fatal(err)
		}
	}
	if err := k.ProduceSync(t.Context(), valued(13)).FirstErr(); err != nil {
		t.Fatal(err)
	}
	endTransaction(t, k, kgo.TryCommit)
	want = append(want, string(valued(13).Value))
	if got := n.committedUpTo("t", want[len(want)-1]); !slices.Equal(got, want) {
		t.Errorf("got %.10q, want %.10q", got, want)
	}
}

// replayAs replays one value to the topic t.
func replayAs(n *node, login []kgo.Opt, value string) error {
	t := n.t
	k, _ := openClient(t, n.KafkaAddr(), login...)
	path := filepath.Join(t.TempDir(), "t.jsonl")
	if err := os.WriteFile(path, fmt.Appendf(nil, `{"topic":"t","timestamp_ms":-1,"value":%q}`, value), 0o600); err != nil {
		t.Fatal(err)
	}
	cfg := replay.Config{Client: k, Timeout: patience, Followed: func(context.Context, string) bool { return false }}
	r, err := replay.Prepare(t.Context(), cfg, []string{path})
	if err != nil {
		t.Fatal(err)
	}
	return r.Run(t.Context())
}

// A user with all rights on a topic can add a policy, and can neither weaken nor evade it.
func TestOnlyAdministratorsWeakenPolicies(t *testing.T) {
	w, ctx := newSecretWorld(t), t.Context()
	cfg := w.config("")
	cfg.PolicyKeyFile = w.keys(firstKey)
	n := w.source(cfg)
	if made, err := n.admin.CreateACLs(ctx, kadm.NewACLs().Topics("t").ResourcePatternType(kadm.ACLPatternLiteral).Allow("User:billing").
		Operations(kadm.OpAll)); err != nil || made[0].Err != nil {
		t.Fatalf("give rights: %+v, %v", made, err)
	}
	owner := &node{t: t}
	owner.client, owner.admin = openClient(t, n.KafkaAddr(), loginAs("billing", "letmein")...)
	long := `a: replace "` + strings.Repeat("x", 300) + `"; `
	if err := owner.alter("t", topicconfig.PolicyMasks, long+"email: hash"); err != nil {
		t.Fatal(err)
	}
	for name, value := range map[string]string{topicconfig.PolicyMasks: long, topicconfig.PolicyTrialRules: `guess: value.email == "a"`} {
		if err := owner.alter("t", name, value); !errors.Is(err, kerr.TopicAuthorizationFailed) || !strings.Contains(err.Error(), "Alter on the cluster") {
			t.Errorf("%s=%s: %v", name, value, err)
		}
	}
	if rs, err := owner.admin.AlterTopicConfigsState(ctx, []kadm.AlterConfig{{Name: "remote.storage.enable", Value: new("true")}}, "t"); err != nil ||
		rs[0].Err != nil || !n.settingsOf("t").Policy.Hashes() {
		t.Errorf("AlterConfigs without the policy: %+v, %v, %+v", rs, err, n.settingsOf("t").Policy)
	}

	// The owner could create the topic again, without its policy.
	if _, err := owner.admin.DeleteTopic(ctx, "t"); !errors.Is(err, kerr.TopicAuthorizationFailed) {
		t.Fatalf("the owner deletes the topic: %v", err)
	}

	const original = `{"email":"SECRET"}`
	if err := owner.client.ProduceSync(ctx, &kgo.Record{Topic: "t", Value: []byte(original)}).FirstErr(); err != nil {
		t.Fatal(err)
	}
	first, err := n.read("t", 0, 3)
	if err != nil || strings.Contains(first[0], "SECRET") {
		t.Fatalf("stored %v, %v", first, err)
	}
	if err := replayAs(n, loginAs("billing", "letmein"), first[0]); !errors.Is(err, kerr.ClusterAuthorizationFailed) {
		t.Errorf("the owner's replay: %v", err)
	}
	// The second record was saved before the topic had the mask.
	if err := errors.Join(replayAs(n, loginAs("admin", "admin's"), first[0]), replayAs(n, loginAs("admin", "admin's"), original)); err != nil {
		t.Fatal(err)
	}
	if got, err := n.read("t", 0, 3); err != nil || !slices.Equal(got, slices.Repeat(first, 3)) {
		t.Errorf("after the replays: %v, %v", got, err)
	}

	if err := n.alter("t", topicconfig.PolicyMasks, long+"email: remove"); err != nil {
		t.Fatal(err)
	}
	testclient.AwaitEvents(t, n.client, "User:billing kafka topic.replay topic t denied", "User:admin kafka topic.replay topic t success offset=4",
		fmt.Sprintf("User:admin kafka topic.alter-configs topic t success set=(%s=%q)", topicconfig.PolicyMasks, long+"email: remove"))
	if _, err := n.admin.DeleteTopic(ctx, "t"); err != nil {
		t.Error(err)
	}
}

// Promote, restore and drill check the key for hashes first. A cluster that is restored without it
// refuses records until it has the key.
func TestRestoredClusterNeedsTheKeyForHashes(t *testing.T) {
	w := newSecretWorld(t)
	cfg := w.world.config()
	cfg.PolicyKeyFile = w.keys(firstKey)
	n := openNode(t, cfg)
	n.topic("t", 1, topicconfig.Merge(tiered(), map[string]string{topicconfig.PolicyMasks: "email: hash"}))
	send := func() error {
		return n.client.ProduceSync(t.Context(), &kgo.Record{Topic: "t", Value: []byte(`{"email":"a"}`)}).FirstErr()
	}
	if err := send(); err != nil {
		t.Fatal(err)
	}
	n.flush()
	replica := openNode(t, w.replicaConfig())
	wantRefusal(t, replica.tryPromote(patient()), "t (key ", "policy-key-file")
	replica.close()
	if notes := n.mustJob(mount.Request{Action: mount.Restore, Topic: "t", As: "u", DryRun: true}).Notes; !strings.Contains(fmt.Sprint(notes), `"topic:t"`) {
		t.Errorf("another name changes the hashes, and the notes are %q", notes)
	}
	n.close()

	keys := w.keys(secondKey)
	next := w.world.config()
	next.PolicyKeyFile = keys
	for _, scope := range []offline.Scope{{}, {Topics: []string{"t"}, Confirmed: true}} {
		_, err := Restore(t.Context(), next, takeOverAt(scope), nil)
		wantRefusal(t, err, "t (key ", "policy-key-file", "--without-hash-keys")
	}
	for _, c := range []Config{cfg, next} {
		report, err := Drill(t.Context(), c, drill.Options{Dir: t.TempDir(), Samples: 2}, slogOf(io.Discard))
		if err != nil || report.Passed != (c.PolicyKeyFile == cfg.PolicyKeyFile) {
			t.Errorf("drill: %+v, %v", report, err)
		}
	}
	if report, err := Restore(t.Context(), next, offline.RestoreOptions{TakeOver: true, WithoutHashKeys: true}, nil); err != nil || report.Incarnation != 2 {
		t.Fatalf("%+v, %v", report, err)
	}
	n = openNode(t, next)
	if err := send(); !errors.Is(err, kerr.PolicyViolation) {
		t.Errorf("with another key: %v", err)
	}
	if got := n.problemsOfKind(admin.ProblemPolicy); len(got) != 1 || !strings.Contains(got[0].Cause, n.settingsOf("t").Policy.HashKey) {
		t.Errorf("problems: %+v", got)
	}
	if err := os.WriteFile(keys, []byte(secondKey+"\n"+firstKey), 0o600); err != nil {
		t.Fatal(err)
	}
	until(t, "the broker has the key", func() error { return unless(len(n.problemsOfKind(admin.ProblemPolicy)) == 0, "not yet") })
	if err := send(); err != nil {
		t.Fatal(err)
	}
	if got, err := n.read("t", 0, 0); err != nil || len(got) != 2 || got[0] != got[1] {
		t.Errorf("got %v, %v", got, err)
	}
}

// Each leader enforces a change when it is answered, and finds schemas on another broker.
func TestAllLeadersEnforceAPolicy(t *testing.T) {
	t.Parallel()
	ns := openNodes(t, threeOf(t, testConfig))
	ns.whole()
	first := ns.all[0]
	id := first.topic("t", 3, nil) // one replica each, so that leaders stay
	first.addSchema("t-value", 1, `"long"`)
	first.addSchema("other-value", 2, `"int"`)
	var leaders []*node
	for p := range int32(3) {
		leaders = append(leaders, ns.leader(0, record.PartitionID{Topic: id, Partition: p}))
	}
	// send returns the first answer that is not retriable.
	send := func(partition int, value string) (err error) {
		until(t, "a final answer", func() error {
			if err = code(leaders[partition].produce("t", int32(partition), batchOf(t, nil, []byte(value))).ErrorCode); kerr.IsRetriable(err) {
				return err
			}
			return nil
		})
		return err
	}
	for _, on := range []bool{true, false, true} {
		first.setProps("t", map[string]string{topicconfig.PolicyValueSchema: fmt.Sprint(on)})
		for _, n := range leaders {
			if n.settingsOf("t").Policy.Value.On != on {
				t.Errorf("broker %d lacks the change", n.cfg.NodeID)
			}
		}
		for p := range leaders {
			if good, bad := send(p, "\x00\x00\x00\x00\x01\x02"), send(p, "\x00\x00\x00\x00\x02\x02"); good != nil || on != errors.Is(bad, kerr.InvalidRecord) {
				t.Errorf("validation %v, partition %d: %v and %v", on, p, good, bad)
			}
		}
	}

	// A broker that does not answer may still lead, and serve clients.
	leaders[slices.IndexFunc(leaders, func(n *node) bool { return n != first })].close()
	ctx, stop := context.WithTimeout(t.Context(), 300*time.Millisecond)
	defer stop()
	if err := first.topics.Enforced(ctx, id); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("without a leader: %v", err)
	}
}

// A broker that is cut off from the controller has an old version of the topic. When it becomes the
// leader after a change was answered, its log refuses the batches that it has checked.
func TestNextLeaderRefusesBatchesOfTheOldPolicy(t *testing.T) {
	t.Parallel()
	ns := openNodes(t, threeOf(t, testConfig))
	ns.whole()
	if _, err := ns.all[0].admin.CreateTopic(t.Context(), 1, 3, nil, "t"); err != nil {
		t.Fatal(err)
	}
	var old *cluster.Topic
	until(t, "the topic", func() error { old = ns.all[0].controller.View().TopicByName("t"); return unless(old != nil, "not yet") })
	id := record.PartitionID{Topic: old.ID}
	ns.all[0].setProps("t", map[string]string{topicconfig.PolicyMasks: "card: remove"})
	first := ns.leader(0, id)
	first.close()

	var next *node
	until(t, "another leader", func() error {
		for _, next = range ns.all {
			if next != first && next.produce("t", 0, batchOf(t, nil, []byte("{}"))).ErrorCode == 0 {
				return nil
			}
		}
		return errors.New("none accepts a batch")
	})
	log, err := next.Partition(id)
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan error, 1)
	log.Append(logio.AppendRequest{Batch: batchOf(t, nil, []byte(`{"card":1}`)), Acks: logio.AcksAll, ConfigVersion: old.ConfigVersion,
		Done: func(r logio.AppendResult) { done <- r.Err }})
	if err := <-done; !errors.Is(err, logio.ErrNotChecked) {
		t.Errorf("got %v", err)
	}
}

// A controller can lose a change whose floor a partition has. The partition accepts records again,
// under the policy that the controller has.
func TestFloorAboveTheControllerIsReached(t *testing.T) {
	t.Parallel()
	n := openNode(t, testConfig(t.TempDir()))
	n.topic("t", 1, map[string]string{topicconfig.PolicyRules: positiveRule})
	accepted := func() error {
		return kerr.ErrorForCode(n.produce("t", 0, batchOf(t, nil, []byte(`{"n":1}`))).ErrorCode)
	}
	until(t, "a leader", accepted)
	before := n.controller.View().TopicByName("t")
	replica, err := n.partitions.Get(record.PartitionID{Topic: before.ID})
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan error, 1)
	partition.ConfigFloorAt(before.ConfigVersion+3).Raise(replica.Partition, func(err error) { done <- err })
	if err := <-done; err != nil {
		t.Fatal(err)
	}
	until(t, "an accepted batch", accepted)
	if now := n.controller.View().TopicByName("t"); now.ConfigVersion != before.ConfigVersion+3 || !maps.Equal(now.Configs, before.Configs) {
		t.Errorf("%+v has become %+v", before, now)
	}
}

// A topic comes back from the past with the policy of that time, and the operator is told.
func TestRestoresNameAnOlderPolicy(t *testing.T) {
	w := newWorld(t)
	n := openNode(t, w.config())
	n.topic("t", 1, tiered())
	n.topic("same", 1, topicconfig.Merge(tiered(), map[string]string{topicconfig.PolicyRules: positiveRule}))
	n.fill("t", 0, 0, 1)
	_, at := n.point()
	n.setProps("t", map[string]string{topicconfig.PolicyMasks: "card: remove"})
	for topic, want := range map[string]bool{"t": true, "same": false} {
		notes := n.mustJob(mount.Request{Action: mount.Restore, Topic: topic, As: "copy", At: at, DryRun: true}).Notes
		if strings.Contains(fmt.Sprint(notes), "policy") != want {
			t.Errorf("topic restore of %s: %q", topic, notes)
		}
	}
	n.flush()
	n.close()
	plan, err := Restore(t.Context(), w.config(), takeOverAt(offline.Scope{At: at, DryRun: true}), nil)
	if err != nil || !slices.Equal(plan.OlderPolicies, []string{"t"}) {
		t.Errorf("%+v, %v", plan, err)
	}
}
