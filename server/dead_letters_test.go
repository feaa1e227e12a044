package server

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/admin"
	"tidewater/internal/kafkaconfig"
	"tidewater/internal/topicconfig"
	"tidewater/recovery/offline"
)

// setWorkers sets properties of the share group "workers", given as names and values. An empty
// value deletes one.
func setWorkers(ctx context.Context, k *kgo.Client, pairs ...string) error {
	group := kmsg.IncrementalAlterConfigsRequestResource{ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: "workers"}
	for ; len(pairs) > 0; pairs = pairs[2:] {
		c := kmsg.IncrementalAlterConfigsRequestResourceConfig{Name: pairs[0], Value: &pairs[1]}
		if pairs[1] == "" {
			c.Op = kmsg.IncrementalAlterConfigOpDelete
		}
		group.Configs = append(group.Configs, c)
	}
	resp, err := (&kmsg.IncrementalAlterConfigsRequest{Resources: []kmsg.IncrementalAlterConfigsRequestResource{group}}).RequestWith(ctx, k)
	if err != nil {
		return err
	}
	return code(resp.Resources[0].ErrorCode)
}

// rejectJobs produces values to the topic "jobs", and lets a member of "workers" reject them.
func rejectJobs(t *testing.T, n *node, login []kgo.Opt, values ...string) {
	t.Helper()
	for _, value := range values {
		headers := []kgo.RecordHeader{{Key: "trace", Value: []byte("7")}, {Key: "tidewater.dlq.omitted", Value: []byte("forged")}}
		if err := n.client.ProduceSync(t.Context(), &kgo.Record{Topic: "jobs", Value: []byte(value), Headers: headers}).FirstErr(); err != nil {
			t.Fatal(err)
		}
	}
	k, _ := openClient(t, n.KafkaAddr(), append(login, kgo.ConsumeTopics("jobs"), kgo.ShareGroup("workers"), kgo.FetchMaxWait(100*time.Millisecond))...)
	defer k.Close()
	ctx, stop := context.WithTimeout(t.Context(), patience)
	defer stop()
	for left := len(values); left > 0 && ctx.Err() == nil; {
		k.PollFetches(ctx).EachRecord(func(r *kgo.Record) {
			r.Ack(kgo.AckReject)
			left--
		})
	}
	if err := errors.Join(k.FlushAcks(ctx), ctx.Err()); err != nil {
		t.Fatal(err)
	}
}

// untilLetters waits for the letters of a topic. Each is OFFSET=VALUE, or OFFSET! and a word of why
// it has no value.
func untilLetters(t *testing.T, n *node, login []kgo.Opt, topic string, want ...string) {
	t.Helper()
	until(t, "the letters are written", func() error {
		if n.controller.View().TopicByName(topic) == nil {
			return errors.New("the topic is missing")
		}
		got := map[string]string{} // a letter may be repeated
		for _, r := range committedRecords(t, n, topic, 0, login...) {
			headers := map[string]string{}
			for _, h := range r.Headers {
				headers[h.Key] = string(h.Value)
			}
			if headers["__dlq.errors.topic"] != "jobs" || headers["__dlq.errors.message"] != "Offset rejected by client." ||
				(headers["trace"] == "7") != (r.Value != nil) {
				t.Fatalf("a letter has the headers %v", headers)
			}
			got[headers["__dlq.errors.offset"]] = "=" + string(r.Value) + "!" + headers["tidewater.dlq.omitted"]
		}
		for _, letter := range want {
			offset, why, omitted := strings.Cut(letter, "!")
			if omitted && strings.HasPrefix(got[offset], "=!") && strings.Contains(got[offset], why) {
				continue
			}
			if offset, value, _ := strings.Cut(letter, "="); got[offset] != "="+value+"!" {
				return fmt.Errorf("%s is not among %q", letter, got)
			}
		}
		return unless(len(got) == len(want) && len(n.coordinators.Shares.WithLetters()) == 0, fmt.Sprintf("%q", got))
	})
}

func (n *node) untilLettersWait(cause string) {
	n.t.Helper()
	until(n.t, "the status names the waiting letters", func() error {
		problems := fmt.Sprint(n.problemsOfKind(admin.ProblemDeadLetters))
		return unless(strings.Contains(problems, cause), problems)
	})
}

func takesLetters(more ...string) map[string]string {
	props := map[string]string{topicconfig.TakesDeadLetters: "true"}
	for ; len(more) > 0; more = more[2:] {
		props[more[0]] = more[1]
	}
	return props
}

// Letters have the rights of the user who named their topic, and pass that topic's policy.
func TestDeadLettersHaveTheRightsOfTheirUser(t *testing.T) {
	w, ctx := newSecretWorld(t), t.Context()
	cfg := w.config("")
	cfg.Bucket = ""
	n, root := openNode(t, cfg), loginAs("admin", "admin's")
	n.client, n.admin = openClient(t, n.KafkaAddr(), root...)
	n.topic("jobs", 1, nil)
	n.topic("dlq.closed", 1, nil)
	n.topic("other", 1, takesLetters())
	n.topic("dlq.jobs", 1, takesLetters(topicconfig.PolicyMasks, "card: remove"))
	_, err := n.admin.AlterUserSCRAMs(ctx, nil, []kadm.UpsertSCRAM{{User: "ada", Mechanism: kadm.ScramSha512, Iterations: 4096, Password: "pw"}})
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	must(err)
	acl := func(o kadm.ACLOperation) *kadm.ACLBuilder {
		return kadm.NewACLs().Allow("User:ada").AllowHosts("*").Operations(o).ResourcePatternType(kadm.ACLPatternLiteral)
	}
	allow := func(b *kadm.ACLBuilder) {
		_, err := n.admin.CreateACLs(ctx, b)
		must(err)
	}
	allow(acl(kadm.OpAlterConfigs).Groups("workers"))
	allow(acl(kadm.OpWrite).Topics("dlq.closed", "dlq.missing", "other"))
	ada, _ := openClient(t, n.KafkaAddr(), loginAs("ada", "pw")...)
	for topic, want := range map[string]error{"dlq.jobs": kerr.TopicAuthorizationFailed, "dlq.closed": kerr.InvalidConfig,
		"dlq.missing": kerr.InvalidConfig, "other": kerr.InvalidConfig} {
		if err := setWorkers(ctx, ada, kafkaconfig.DeadLetterTopic, topic); !errors.Is(err, want) {
			t.Errorf("name %s: %v, want %v", topic, err, want)
		}
	}

	// Ada cannot borrow the administrator's rights by a change of one property, or by naming the
	// user.
	allow(acl(kadm.OpWrite).Topics("dlq.jobs"))
	must(setWorkers(ctx, n.client, kafkaconfig.DeadLetterTopic, "dlq.jobs", "share.auto.offset.reset", "earliest"))
	refused := func(k *kgo.Client) {
		t.Helper()
		if err := setWorkers(ctx, k, kafkaconfig.DeadLetterCopy, "true"); !errors.Is(err, kerr.InvalidConfig) {
			t.Errorf("copy records to a topic that another user has named: %v", err)
		}
	}
	refused(ada)
	// The administrator does not lend them by a change of one property, either.
	must(setWorkers(ctx, ada, kafkaconfig.DeadLetterTopic, "dlq.jobs"))
	refused(n.client)
	must(setWorkers(ctx, n.client, kafkaconfig.DeadLetterCopy, "false"))
	must(setWorkers(ctx, ada, kafkaconfig.DeadLetterCopy, "true"))
	must(setWorkers(ctx, ada, kafkaconfig.DeadLetterUser, `{"principal":"User:admin"}`))
	rejectJobs(t, n, root, `{"n":0}`)
	untilLetters(t, n, root, "dlq.jobs", "0!may not read")

	allow(acl(kadm.OpRead).Topics("jobs"))
	_, err = n.admin.DeleteACLs(ctx, acl(kadm.OpWrite).Topics("dlq.jobs"))
	must(err)
	rejectJobs(t, n, root, `{"card":"4111","n":1}`, "no JSON", `{"n":3}`)
	n.untilLettersWait("TOPIC_AUTHORIZATION_FAILED")
	page := newBrowser(n)
	page.LogIn("admin", "admin's")
	page.Await("/group?id=workers", "dead-letter topic is dlq.jobs", "See the dead letters", "TOPIC_AUTHORIZATION_FAILED")
	allow(acl(kadm.OpWrite).Topics("dlq.jobs"))
	untilLetters(t, n, root, "dlq.jobs", "0!may not read", `1={"n":1}`, "2!INVALID_RECORD", `3={"n":3}`)
	until(t, "the problem ends", func() error { return unless(len(n.problemsOfKind(admin.ProblemDeadLetters)) == 0, "not yet") })
}

// Letters that cannot be written survive a restore. Only an operator discards them, and the log
// says so.
func TestDeadLettersWaitForTheirTopic(t *testing.T) {
	w, ctx := newWorld(t), t.Context()
	n := openNode(t, w.config())
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	n.topic("jobs", 1, tiered())
	n.topic("dlq.jobs", 1, takesLetters())
	must(setWorkers(ctx, n.client, kafkaconfig.DeadLetterTopic, "dlq.jobs", kafkaconfig.DeadLetterCopy, "true", "share.auto.offset.reset", "earliest"))
	n.delete("dlq.jobs")
	rejectJobs(t, n, nil, "a", "b")
	n.flush()
	n.close()

	cfg := w.config()
	_, err := Restore(ctx, cfg, takeOverAt(offline.Scope{}), nil)
	must(err)
	n = openNode(t, cfg)
	n.setProperty(kafkaconfig.DeadLetterCreate, "true")
	rejectJobs(t, n, nil, "c")
	untilLetters(t, n, nil, "dlq.jobs", "0=a", "1=b", "2=c")
	if !n.settingsOf("dlq.jobs").Tiered {
		t.Error("the topic that the group has created is not tiered")
	}

	n.setProps("dlq.jobs", map[string]string{topicconfig.TakesDeadLetters: "false"})
	rejectJobs(t, n, nil, "d")
	must(setWorkers(ctx, n.client, kafkaconfig.DeadLetterTopic, ""))
	until(t, "the discarded letter is logged", func() error { return unless(strings.Contains(n.logged.String(), "first=3 last=3"), "not yet") })
}

// Waiting letters that end with the state of their group are logged, also if no leader has them in
// memory.
func TestDeadLettersAreLoggedWhenTheirStateEnds(t *testing.T) {
	t.Parallel()
	cfg, ctx := testConfig(t.TempDir()), t.Context()
	n := openNode(t, cfg)
	n.topic("jobs", 1, nil)
	n.topic("dlq.jobs", 1, takesLetters())
	if err := setWorkers(ctx, n.client, kafkaconfig.DeadLetterTopic, "dlq.jobs", "share.auto.offset.reset", "earliest"); err != nil {
		t.Fatal(err)
	}
	n.delete("dlq.jobs")
	rejectJobs(t, n, nil, "a", "b")
	n.close()
	n = openNode(t, cfg)
	until(t, "the offsets are reset", func() error {
		resp, err := (&kmsg.AlterShareGroupOffsetsRequest{GroupID: "workers", Topics: []kmsg.AlterShareGroupOffsetsRequestTopic{
			{Topic: "jobs", Partitions: []kmsg.AlterShareGroupOffsetsRequestTopicPartition{{StartOffset: 2}}},
		}}).RequestWith(ctx, n.client)
		if err != nil {
			return err
		}
		return code(resp.ErrorCode)
	})
	rejectJobs(t, n, nil, "c")
	until(t, "the group is deleted", func() error {
		_, err := n.admin.DeleteGroup(ctx, "workers")
		return err
	})
	for _, want := range []string{"group=workers topic=jobs partition=0 first=0 last=1 letters=2", "first=2 last=2 letters=1"} {
		if n.logged.count(want) != 1 {
			t.Errorf("the log lacks %q", want)
		}
	}
}

// The leader of a source partition writes to a leader on another broker.
func TestDeadLettersReachOtherBrokers(t *testing.T) {
	t.Parallel()
	nodes := openNodes(t, threeOf(t, testConfig)).all
	n := nodes[0]
	for topic, on := range map[string]int32{"jobs": nodes[1].cfg.NodeID, "dlq.jobs": nodes[2].cfg.NodeID} {
		req := kmsg.NewPtrCreateTopicsRequest()
		req.Topics = []kmsg.CreateTopicsRequestTopic{{Topic: topic, NumPartitions: -1, ReplicationFactor: -1,
			ReplicaAssignment: []kmsg.CreateTopicsRequestTopicReplicaAssignment{{Replicas: []int32{on}}},
			Configs:           []kmsg.CreateTopicsRequestTopicConfig{{Name: topicconfig.TakesDeadLetters, Value: new("true")}}}}
		if resp, err := req.RequestWith(t.Context(), n.client); err != nil || resp.Topics[0].ErrorCode != 0 {
			t.Fatal(resp, err)
		}
	}
	until(t, "the group has its topic", func() error {
		return setWorkers(t.Context(), n.client, kafkaconfig.DeadLetterTopic, "dlq.jobs", "share.auto.offset.reset", "earliest")
	})
	if _, err := nodes[1].controller.Fresh(t.Context()); err != nil {
		t.Fatal(err)
	}
	rejectJobs(t, n, nil, "a", "b")
	untilLetters(t, n, nil, "dlq.jobs", "0=", "1=")
}

// A client that expects another broker or cluster at an address is told to bootstrap again.
func TestClientNamesTheBrokerThatItExpects(t *testing.T) {
	t.Parallel()
	n := openNode(t, testConfig(t.TempDir()))
	metadata, err := n.admin.BrokerMetadata(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		cluster *string
		node    int32
		want    error
	}{
		{nil, -1, nil}, {&metadata.Cluster, n.cfg.NodeID, nil}, {&metadata.Cluster, -1, kerr.InvalidRequest},
		{new("other"), n.cfg.NodeID, kerr.RebootstrapRequired}, {&metadata.Cluster, 99, kerr.RebootstrapRequired},
	} {
		req := &kmsg.ApiVersionsRequest{ClientSoftwareName: "test", ClientSoftwareVersion: "1", ClusterID: c.cluster, NodeID: c.node}
		if resp, err := req.RequestWith(t.Context(), n.client); err != nil || resp.Version != 5 || !errors.Is(code(resp.ErrorCode), c.want) {
			t.Errorf("%+v: got %+v, %v", c, resp, err)
		}
	}
}
