package server

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/broker/cluster"
	"tidewater/internal/record"
	"tidewater/recovery/failover"
	"tidewater/test/testclient"
	"tidewater/tiering/restore"
)

// replicaConfigs are those of a read replica of three brokers.
func (w *world) replicaConfigs() []Config {
	return threeOf(w.t, func(string) Config { return w.replicaConfig() })
}

// leadsEvenly fails unless a broker's Metadata gives each of nodes the same number of a topic's
// partitions.
func (n *node) leadsEvenly(topic string, nodes ...int32) error {
	topics, err := n.admin.ListTopics(n.t.Context(), topic)
	led := map[int32]int{}
	for _, p := range topics[topic].Partitions {
		if led[p.Leader]++; p.Err == nil && !slices.Equal(p.Replicas, []int32{p.Leader}) {
			n.t.Errorf("%s-%d is led by %d and has the replicas %v", topic, p.Partition, p.Leader, p.Replicas)
		}
	}
	for _, node := range nodes {
		if led[node] == 0 || led[node]*len(nodes) != len(topics[topic].Partitions) {
			return errors.Join(err, fmt.Errorf("partitions by leader: %v", led))
		}
	}
	return err
}

// Shows that three brokers with credentials that may only read share the partitions of their
// source, and that a group gets every record once although its coordinator stops.
func TestReplicaClusterSharesPartitionsAndOutlivesABroker(t *testing.T) {
	const partitions = 6
	w := newWorld(t)
	source := openNode(t, w.config())
	id := source.topic("t", partitions, tiered())
	source.untilMetadataHas("t")
	cfgs := w.replicaConfigs()
	for i := range cfgs {
		cfgs[i].BucketAccessKey, cfgs[i].BucketSecretKey = w.store.ReadOnlyKey(), w.store.ReadOnlySecret()
	}
	ns := openNodes(t, cfgs)
	for _, n := range ns.all {
		until(t, "each broker leads a third", func() error { return n.leadsEvenly("t", 1, 2, 3) })
	}
	until(t, "one broker serves a partition", func() error {
		serving := 0
		for _, n := range ns.all {
			if _, err := n.Partition(record.PartitionID{Topic: id}); err == nil {
				serving++
			}
		}
		return unless(serving == 1, fmt.Sprint(serving, " do"))
	})

	consumer := ns.client(kgo.ConsumerGroup("g"), kgo.ConsumeTopics("t"), kgo.DisableAutoCommit(), kgo.FetchMaxWait(200*time.Millisecond),
		kgo.MetadataMinAge(20*time.Millisecond), kgo.RetryBackoffFn(func(int) time.Duration { return testclient.RetryPause }),
		kgo.RequestRetries(int(testclient.RetryFor/testclient.RetryPause)))
	next := make([]int, partitions)
	consume := func(from, to int) {
		t.Helper()
		for p := range int32(partitions) {
			source.fill("t", p, from, to)
		}
		ctx, stop := context.WithTimeout(t.Context(), patience)
		defer stop()
		for slices.Min(next) < to && ctx.Err() == nil {
			consumer.PollFetches(ctx).EachRecord(func(r *kgo.Record) {
				if string(r.Value) != value(r.Partition, next[r.Partition]) {
					t.Fatalf("the group gets %q, want record %d", r.Value, next[r.Partition])
				}
				next[r.Partition]++
			})
		}
		until(t, "the group commits", func() error { return errors.Join(ctx.Err(), consumer.CommitUncommittedOffsets(ctx)) })
	}
	consume(0, 5)
	offsets := ns.all[0].controller.View().TopicByName(cluster.ConsumerOffsetsTopic)
	gone := ns.leader(0, record.PartitionID{Topic: offsets.ID, Partition: record.KeyedPartition("g", int32(len(offsets.Partitions)))})
	gone.close()
	left := slices.DeleteFunc(slices.Clone(ns.all), func(n *node) bool { return n == gone })
	consume(5, 10)
	until(t, "the others lead all", func() error { return left[0].leadsEvenly("t", left[0].cfg.NodeID, left[1].cfg.NodeID) })
	left[0].wantCommitted("g", "t", 10)
	until(t, "the status has a leader for each followed partition", func() error {
		all, err := left[0].adminCluster().Partitions("t")
		for _, p := range all {
			err = errors.Join(err, unless(p.Leader > 0 && len(p.Missing) == 0, fmt.Sprintf("%+v", p)))
		}
		return err
	})
	errs, err := left[0].controller.AlterReassignments(t.Context(), []cluster.Reassignment{{Partition: record.PartitionID{Topic: id}, Target: []int32{1, 2}}})
	wantRefusal(t, errors.Join(append(errs, err)...), "no replicas to move")

	// A broker with other topics, or a writable one, would damage the cluster.
	cfg := gone.cfg
	cfg.ReplicaTopics = []string{"other"}
	_, err = Open(t.Context(), cfg, gone.log)
	wantRefusal(t, err, "replica-topics", "the same list")
	cfg.ReplicaTopics, cfg.Replica = nil, false
	_, err = Open(t.Context(), cfg, gone.log)
	wantRefusal(t, err, "belongs to a read replica")
}

// Shows that a replica follows the chosen topics and the schemas, with the source's properties, and
// is not promoted.
func TestReplicaOfChosenTopics(t *testing.T) {
	w := newWorld(t)
	cfg := w.config()
	cfg.RegistryAddr = "127.0.0.1:0"
	source := openNode(t, cfg)
	a := &testclient.API{T: t, Client: http.DefaultClient}
	a.Want("http://"+source.RegistryAddr()+"/subjects/s/versions", testclient.IntSchema, `200 {"id":1}`)
	props := withTable()
	props["retention.ms"] = "86400000"
	source.topic("orders-eu", 1, props)
	source.topic("secret", 1, tiered())
	source.untilMetadataHas("secret")
	cfg = w.replicaConfig()
	cfg.ReplicaTopics = []string{"orders-*"}
	n := openNode(t, cfg)
	wantTopics := func(n *node, want ...string) {
		t.Helper()
		until(t, "the replica has the chosen topics", func() error {
			topics, err := n.admin.ListTopics(t.Context())
			return errors.Join(err, unless(slices.Equal(topics.Names(), want), fmt.Sprint(topics.Names())))
		})
	}
	wantTopics(n, "_schemas", "orders-eu")
	wantProperty := func(name, want string) {
		t.Helper()
		until(t, "the replica has "+name, func() error {
			all, err := n.admin.DescribeTopicConfigs(t.Context(), "orders-eu")
			if err != nil {
				return err
			}
			has := slices.ContainsFunc(all[0].Configs, func(c kadm.Config) bool { return c.Key == name && c.MaybeValue() == want })
			return unless(has, "it has another value")
		})
	}
	wantProperty("retention.ms", "86400000")
	wantProperty("tidewater.iceberg.mode", "key_value")
	wantProperty("tidewater.readreplica", cfg.Bucket)
	change := []cluster.ConfigOp{{Name: "retention.ms", Value: "172800000"}}
	if err := source.controller.AlterTopicConfigs(t.Context(), source.controller.View().TopicByName("orders-eu").ID, change, false); err != nil {
		t.Fatal(err)
	}
	wantProperty("retention.ms", "172800000")
	wantRefusal(t, n.tryPromote(patient()), "replica-topics")
	source.fill("secret", 0, 0, 3)

	n.close()
	cfg.ReplicaTopics = []string{"secret"}
	n = openNode(t, cfg)
	wantTopics(n, "_schemas", "secret")
	until(t, "the newly chosen topic is read", func() error { return n.holds("secret", 0, 3) })
	_, err := n.read("orders-eu", 0, 0)
	if !errors.Is(err, kerr.UnknownTopicOrPartition) {
		t.Errorf("a topic that is not chosen: %v", err)
	}
}

// Shows that the catalog of a replica has the source's tables, and changes none although its
// credentials may write.
func TestReplicaServesTheTablesOfItsSource(t *testing.T) {
	w := newWorld(t)
	source := openNode(t, w.config())
	source.topic("t", 1, withTable())
	source.fill("t", 0, 0, 3)
	source.freshen("t")
	source.untilMetadataHas("t")
	table := "http://" + openNode(t, w.replicaConfig()).CatalogAddr() + "/v1/namespaces/topics/tables/t"
	a := &testclient.API{T: t, Client: http.DefaultClient}
	a.Want(table, "", `200 {"metadata-location":"s3://`)
	drop, err := http.NewRequestWithContext(t.Context(), http.MethodDelete, table, nil)
	if err != nil {
		t.Fatal(err)
	}
	a.Send(drop, `403 {"error":{"code":403,"type":"ForbiddenException","message":"this is the catalog of a read replica`)
	until(t, "the source has its table", func() error { return source.agrees("t", 3) })
}

// Shows that the status of a replica names the table that lacks records of its log.
func TestReplicaShowsTheAgeOfItsTables(t *testing.T) {
	w := newWorld(t)
	source := openNode(t, w.config())
	source.waitingTable("fresh")
	source.freshen("fresh")
	source.waitingTable("waiting")
	source.untilInBucket()
	source.untilMetadataHas("waiting")
	replica := openNode(t, w.replicaConfig())
	for _, lacking := range []int{1, 0} {
		until(t, "the status has the ages", func() error {
			a := replica.adminCluster().Status(t.Context()).Tables
			named := a != nil && (lacking == 0 || a.Oldest == "waiting" && a.Seconds > 0)
			return unless(named && a.Tables == 2 && a.Unchecked == 0 && a.Lacking == lacking, fmt.Sprintf("%+v", a))
		})
		source.freshen("waiting")
	}
}

// Shows that a user's rights end on a running replica when the source deletes the ACL.
func TestReplicaFollowsChangedACLs(t *testing.T) {
	w := newSecretWorld(t)
	source := w.source(w.config(w.keys(firstKey)))
	cfg := w.config(w.keys(firstKey))
	cfg.Replica = true
	n := openNode(t, cfg)
	until(t, "billing reads its topic", func() error { return billing(t, n.KafkaAddr(), "t") })
	all := kadm.NewACLs().Topics("t").ResourcePatternType(kadm.ACLPatternLiteral).Allow().AllowHosts().Operations(kadm.OpAny)
	if gone, err := source.admin.DeleteACLs(t.Context(), all); err != nil || len(gone[0].Deleted) != 1 {
		t.Fatalf("delete the ACL: %+v, %v", gone, err)
	}
	_, admin := openClient(t, n.KafkaAddr(), loginAs("billing", "letmein")...)
	until(t, "billing is refused", func() error {
		ends, err := admin.ListEndOffsets(t.Context(), "t")
		return unless(errors.Is(errors.Join(err, ends.Error()), kerr.TopicAuthorizationFailed), fmt.Sprint(ends, err))
	})
}

// Shows that a user of the source gets a token from the replica's catalog, that it opens only the
// tables of the user's ACLs, and that it ends with the user.
func TestReplicaCatalogLetsInUsersOfTheSource(t *testing.T) {
	w := newSecretWorld(t)
	source := w.source(w.config(w.keys(firstKey)))
	source.topic("secret", 1, withTable())
	source.fill("secret", 0, 0, 3)
	source.freshen("secret")
	source.untilMetadataHas("secret")
	cfg := w.config(w.keys(firstKey))
	cfg.Replica, cfg.CatalogAddr = true, "127.0.0.1:0"
	at := "http://" + openNode(t, cfg).CatalogAddr() + "/v1/"
	resp, err := http.PostForm(at+"oauth/tokens", url.Values{"grant_type": {"client_credentials"}, "client_secret": {"billing:letmein"}})
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	var got struct {
		Token string `json:"access_token"`
	}
	if err := json.NewDecoder(resp.Body).Decode(&got); err != nil || got.Token == "" {
		t.Fatalf("the request for a token is answered %s, %v", resp.Status, err)
	}
	answers := func(path, token string, want int) error {
		r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, at+path, nil)
		if err != nil {
			return err
		}
		r.Header.Set("Authorization", "Bearer "+token)
		resp, err := http.DefaultClient.Do(r)
		if err != nil {
			return err
		}
		return errors.Join(resp.Body.Close(), unless(resp.StatusCode == want, path+": "+resp.Status))
	}
	const table = "namespaces/topics/tables/secret"
	err = errors.Join(answers("config", got.Token, http.StatusOK), answers(table, got.Token, http.StatusForbidden), answers(table, "", http.StatusUnauthorized))
	if err != nil {
		t.Error(err)
	}
	gone, err := source.admin.AlterUserSCRAMs(t.Context(), []kadm.DeleteSCRAM{{User: "billing", Mechanism: kadm.ScramSha512}}, nil)
	if err := errors.Join(err, gone.Error()); err != nil {
		t.Fatal(err)
	}
	until(t, "the token ends", func() error { return answers("config", got.Token, http.StatusUnauthorized) })
}

// joinPromoted does for a broker of a read replica what the program does after another one was
// promoted. It may be called from any goroutine.
func (n *node) joinPromoted() *node {
	next := &node{t: n.t, logged: n.logged, failed: errors.New("the broker has not found the promoted cluster")}
	select {
	case <-n.Promotion.Restored():
		n.closed = true
		next.Broker, next.failed = OpenPromoted(n.t.Context(), n.Broker, slogOf(n.logged))
	case <-time.After(patience):
	}
	return next
}

// Shows that a promote of one broker takes the groups of all brokers along, and that the others
// join it and get replicas, also one that was down. The cluster then outlives the promoted broker.
func TestPromoteOfAReplicaCluster(t *testing.T) {
	w := newWorld(t)
	source := openNode(t, w.config())
	source.topic("t", 2, tiered())
	source.fill("t", 0, 0, 10)
	source.untilMetadataHas("t")
	ns := openNodes(t, w.replicaConfigs())
	until(t, "the replica has the records", func() error { return ns.all[0].holds("t", 0, 10) })
	var groups []string
	for i := range 8 {
		groups = append(groups, fmt.Sprint("g", i))
		ns.all[0].commitAt(groups[i], "t", int64(i))
	}
	ns.all[2].close()

	var joining sync.WaitGroup
	var second *node
	old := ns.all[1]
	joining.Go(func() { second = old.joinPromoted() })
	first, report := ns.all[0].promote(patient())
	joining.Wait()
	second.begin(old.cfg)
	if !report.Complete || report.Brokers != 3 || !slices.Equal(report.Groups, groups) || len(report.LostGroups) > 0 {
		t.Errorf("the report is %+v", report)
	}
	// As a writable broker, the third would put the replica's own cluster into the bucket.
	writable := ns.all[2].cfg
	writable.Replica = false
	starting, stop := context.WithTimeout(t.Context(), patience)
	defer stop()
	b, err := Open(starting, writable, ns.all[2].log)
	if err == nil {
		err = b.Close()
	}
	if ids, _ := restore.Clusters(t.Context(), first.bucket.Store(), ""); len(ids) != 1 {
		t.Fatalf("the bucket has %d clusters after a start that ended with %v", len(ids), err)
	}
	wantRefusal(t, err, "was promoted", "tidewater replica")
	ns.all = []*node{first, second, openNode(t, ns.all[2].cfg)}
	for _, n := range ns.all {
		if s := n.Promotion.Status(); n.ClusterID() != source.ClusterID() || s.State != failover.PromotionDone {
			t.Fatalf("broker %d is in cluster %s, its promote is %+v", n.cfg.NodeID, n.ClusterID(), s)
		}
	}
	until(t, "all partitions have three replicas", func() error {
		v := first.controller.View()
		_, done := failover.PlanSpread(v, 3, 3, time.Now())
		return unless(done && len(v.Moving()) == 0, fmt.Sprint(len(v.Moving()), " move"))
	})
	first.close()
	second.fill("t", 0, 10, 20)
	second.mustHold("t", 0, 20)
	second.wantCommitted("g7", "t", 7)
}
