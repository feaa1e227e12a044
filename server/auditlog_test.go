package server

import (
	"encoding/base64"
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/sr"

	"tidewater/broker/auditlog"
	"tidewater/broker/cluster"
	"tidewater/internal/record"
	"tidewater/test/testclient"
)

// Changes, refused changes and failed logins at each interface are in the audit log, once, with
// their principal and without their secrets.
func TestAuditLogHasEveryInterface(t *testing.T) {
	const token = "SECRET-token-of-the-admin"
	w, ctx := newSecretWorld(t), t.Context()
	cfg := w.config("")
	cfg.CatalogAddr, cfg.RegistryAddr, cfg.AdminTokenFile = "127.0.0.1:0", "127.0.0.1:0", writeToken(t, token)
	n := w.source(cfg)

	_, billing := openClient(t, n.KafkaAddr(), loginAs("billing", "letmein")...)
	billing.DeleteTopic(ctx, "t")
	n.admin.AlterBrokerConfigs(ctx, []kadm.AlterConfig{{Name: "ssl.truststore.certificates", Value: new("SECRET")}})
	n.admin.ValidateCreateTopics(ctx, 1, 1, nil, "only-validated")
	until(t, "reset", func() error { return n.commitOffset("g", "t", 1) })

	b := newBrowser(n)
	b.Want("/login", "", http.StatusOK, "Log in")
	b.Want("/topics/other/trim", "confirm=other", http.StatusOK, "Log in")
	b.Want("/login", "user=eve&password=SECRET", http.StatusForbidden)
	b.LogIn("billing", "letmein")
	b.Want("/topics/t/trim", "confirm=t", http.StatusForbidden)           // the Kafka API refuses
	b.Want("/topics/other/delete", "confirm=other", http.StatusForbidden) // the console refuses
	b.Want("/audit", "", http.StatusForbidden, "ACL")
	root := newBrowser(n)
	root.LogIn("admin", "admin's")
	root.Want("/create-topic", "name=clicked", http.StatusOK)
	root.Want("/topics/clicked/messages/new", "value=SECRET", http.StatusOK)

	send := func(method, url, authorization, body string) {
		r, _ := http.NewRequestWithContext(ctx, method, "http://"+url, strings.NewReader(body))
		r.Header = http.Header{"Authorization": {authorization}, "Content-Type": {"application/json"}}
		if response, err := root.Client.Do(r); err == nil {
			response.Body.Close()
		}
	}
	for _, bearer := range []string{token, "SECRET-but-wrong"} {
		send(http.MethodPut, n.AdminAddr()+"/v1/topics/t/replicas", "Bearer "+bearer, `{"replicas":1}`)
	}
	for _, login := range []string{"admin:admin's", "billing:letmein"} {
		user, password, _ := strings.Cut(login, ":")
		schemas, _ := sr.NewClient(sr.URLs("http://"+n.RegistryAddr()), sr.BasicAuth(user, password), sr.HTTPClient(root.Client))
		schemas.CreateSchema(ctx, "t-value", sr.Schema{Schema: `"string"`})
		send(http.MethodPost, n.CatalogAddr()+"/v1/namespaces", "Basic "+base64.StdEncoding.EncodeToString([]byte(login)),
			`{"namespace":["sales"],"properties":{"key":"SECRET"}}`)
	}
	n.admin.DeleteTopic(ctx, "clicked")

	want := []string{
		`User:admin kafka topic.create topic t success configs=(`,
		"User:admin kafka topic.create topic other success",
		`User:admin kafka user.set-password user billing success iterations=8192 mechanism=SCRAM-SHA-512`,
		`User:admin kafka acl.create acl User:billing on topic t success host=* operation=read `,
		"User:billing kafka topic.delete topic t denied TOPIC_AUTHORIZATION_FAILED",
		`User:admin kafka broker.alter-configs broker failed set=(ssl.truststore.certificates=[hidden])`,
		`User:admin kafka group.set-offsets group g success offsets=(t=(0=1))`,
		"User:ANONYMOUS console topic.delete-records topic other denied",
		"User:ANONYMOUS console user.login user eve denied",
		"User:billing console topic.delete-records topic t denied",
		"User:billing console topic.delete topic other denied",
		"User:admin console topic.create topic clicked success",
		"User:admin console topic.produce topic clicked success",
		`admin token admin topic.set-replicas topic t success replicas=1`,
		"User:ANONYMOUS admin user.login user denied",
		"User:ANONYMOUS admin topic.set-replicas topic t denied",
		`User:admin schema-registry subject.register-schema subject t-value success id=1`,
		"User:billing schema-registry subject.register-schema subject t-value denied",
		"User:admin catalog namespace.create namespace sales success",
		"User:billing catalog namespace.create namespace sales denied",
		"User:admin kafka topic.delete topic clicked success",
	}
	lines := testclient.AwaitEvents(t, n.client, want...)
	// A client repeats a request whose outcome is unknown, such as a commit before the coordinator is
	// ready.
	if lines = slices.DeleteFunc(lines, func(line string) bool { return strings.Contains(line, " unknown ") }); len(lines) != len(want) {
		t.Errorf("%d events, want %d:\n%s", len(lines), len(want), strings.Join(lines, "\n"))
	}
	root.Await("/audit?principal=billing&outcome=denied&action=topic", "topic.delete other", "console · 127.0.0.1", "!clicked", "!namespace.create")
}

// Each HTTP interface refuses the changes of a client that has spent its budget, with or without
// logins. The client can still read, and operators can still make changes.
func TestSpentAuditBudgetRefusesHTTPChanges(t *testing.T) {
	t.Run("without logins", func(t *testing.T) { checkSpentAuditBudget(t, "User:ANONYMOUS", "") })
	t.Run("with logins", func(t *testing.T) { checkSpentAuditBudget(t, "User:billing", "billing:letmein") })
}

func checkSpentAuditBudget(t *testing.T, principal, login string) {
	var n *node
	change := func(cfg Config) Config {
		cfg.CatalogAddr, cfg.RegistryAddr, cfg.AuditLog, cfg.AuditLogBytesPerDay = "127.0.0.1:0", "127.0.0.1:0", auditlog.On, auditlog.BytesPerDayMin
		return cfg
	}
	if login == "" {
		n = openNode(t, change(newWorld(t).config()))
		n.topic("t", 1, tiered())
	} else {
		w := newSecretWorld(t)
		n = w.source(change(w.config("")))
	}
	b := newBrowser(n)
	if login != "" {
		b.LogIn("billing", "letmein")
	}
	n.audit.Record(auditlog.Event{Actor: auditlog.Actor{Principal: principal, Address: netip.MustParseAddr("127.0.0.1")},
		Outcome: auditlog.Success, Details: auditlog.Details{"padding": strings.Repeat("x", auditlog.BytesPerDayMin/2)}})

	for _, c := range []struct {
		method, url, body string
		status            int
	}{
		{"POST", n.RegistryAddr() + "/subjects/s/versions", `{"schema":"\"string\""}`, http.StatusTooManyRequests},
		{"POST", n.CatalogAddr() + "/v1/namespaces", `{"namespace":["sales"]}`, http.StatusTooManyRequests},
		{"POST", n.AdminAddr() + "/topics/t/trim", "", http.StatusTooManyRequests},
		{"GET", n.CatalogAddr() + "/v1/config", "", http.StatusOK},
		{"PUT", n.AdminAddr() + "/v1/topics/t/replicas", `{"replicas":1}`, http.StatusOK},
	} {
		r, _ := http.NewRequestWithContext(t.Context(), c.method, "http://"+c.url, strings.NewReader(c.body))
		r.Header.Set("Content-Type", "application/json")
		if user, password, ok := strings.Cut(login, ":"); ok {
			r.SetBasicAuth(user, password)
		}
		response, err := b.Client.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		response.Body.Close()
		retry, _ := strconv.Atoi(response.Header.Get("Retry-After"))
		if response.StatusCode != c.status || (retry > 3600) != (c.status == http.StatusTooManyRequests) {
			t.Errorf("%s: %s %s: %s, retry after %d s", principal, c.method, c.url, response.Status, retry)
		}
	}
	if login != "" {
		n.topic("of-another-user", 1, tiered())
	}
}

// Not even a super user can write to the audit log or remove its events, and each attempt is an
// event. allow-without-acl does not open the log.
func TestAuditLogIsProtected(t *testing.T) {
	const topic = cluster.AuditLogTopic
	w, ctx := newSecretWorld(t), t.Context()
	cfg := w.config("")
	cfg.AllowWithoutACL = true
	n := w.source(cfg)
	testclient.AuditEvents(t, n.client) // the topic exists
	if closed, open := billing(t, n.KafkaAddr(), topic), billing(t, n.KafkaAddr(), "other"); !errors.Is(closed, kerr.TopicAuthorizationFailed) || open != nil {
		t.Errorf("a user without ACLs reads the audit log: %v; another topic: %v", closed, open)
	}
	wantCode(t, "produce", n.produce(topic, 0, batchOf(t, nil, []byte("{}"))).ErrorCode, kerr.InvalidTopicException)
	all := kadm.Offsets{}
	all.AddOffset(topic, 0, -1, -1)
	n.admin.DeleteRecords(ctx, all)
	n.admin.DeleteTopic(ctx, topic)
	n.admin.AlterTopicConfigsState(ctx, nil, topic)
	n.admin.AlterTopicConfigs(ctx, []kadm.AlterConfig{{Op: kadm.DeleteConfig, Name: "retention.ms"}}, topic)
	for _, property := range []string{"retention.ms=1000", "retention.bytes=1", "cleanup.policy=compact",
		"remote.storage.enable=false", "retention.ms=604800000"} {
		name, value, _ := strings.Cut(property, "=")
		n.admin.AlterTopicConfigs(ctx, []kadm.AlterConfig{{Name: name, Value: &value}}, topic)
	}
	const alter = "User:admin kafka topic.alter-configs topic __audit_log "
	testclient.AwaitEvents(t, n.client, "User:admin kafka topic.create topic t success",
		"User:admin kafka topic.delete-records topic __audit_log failed", "User:admin kafka topic.delete topic __audit_log failed",
		"User:admin kafka topic.replace-configs topic __audit_log failed", alter+`failed delete=(retention.ms=null) POLICY_VIOLATION`,
		alter+`failed set=(retention.ms=1000)`, alter+`failed set=(retention.bytes=`, alter+`failed set=(cleanup.policy=`,
		alter+`failed set=(remote.storage.enable=`, alter+`success set=(retention.ms=604800000)`)
}

// A read replica has an audit log of its own, also in its log. After a promote, the source's audit
// log continues.
func TestAuditLogSurvivesAPromote(t *testing.T) {
	w := newWorld(t)
	sourceCfg, replicaCfg := w.config(), w.replicaConfig()
	sourceCfg.AuditLog, replicaCfg.AuditLog = auditlog.On, auditlog.On
	source := openNode(t, sourceCfg)
	source.topic("before", 1, tiered())
	testclient.AwaitEvents(t, source.client, "User:ANONYMOUS kafka topic.create topic before")
	source.untilInBucket()

	replica := openNode(t, replicaCfg)
	replica.admin.DeleteTopic(t.Context(), "absent")
	until(t, "the replica's event", func() error {
		if replica.audit.Flush(); len(testclient.AuditEvents(t, replica.client)) != 1 || replica.logged.count("audit event") != 1 {
			return errors.New("not in both the topic and the log")
		}
		return nil
	})
	promoted, _ := replica.promote(patient())
	promoted.topic("after", 1, tiered())
	testclient.AwaitEvents(t, promoted.client, "User:ANONYMOUS kafka topic.create topic before success",
		"User:ANONYMOUS kafka topic.create topic after success")
}

// Each broker sends its events to the topic's leader, also after that leader has stopped.
func TestAuditLogFollowsItsLeader(t *testing.T) {
	t.Parallel()
	cfgs := threeOf(t, testConfig)
	for i := range cfgs {
		cfgs[i].AuditLog = auditlog.On
	}
	ns := openNodes(t, cfgs)
	var want []string
	refuse := func(n *node, name string) {
		n.audit.LoginFailed(auditlog.Kafka, name, netip.MustParseAddr("127.0.0.1"), errors.New("wrong"))
		want = append(want, "User:ANONYMOUS kafka user.login user "+name+" denied")
	}
	for i, n := range ns.all {
		refuse(n, fmt.Sprint("first-", i))
	}
	client := ns.client()
	testclient.AwaitEvents(t, client, want...)
	topic := ns.all[0].controller.View().TopicByName(cluster.AuditLogTopic)
	if !topic.Internal || topic.ReplicationFactor() != 3 {
		t.Errorf("the topic: %+v", topic)
	}
	leader := ns.leader(0, record.PartitionID{Topic: topic.ID})
	leader.close()
	for i, n := range ns.all {
		if n != leader {
			refuse(n, fmt.Sprint("second-", i))
		}
	}
	testclient.AwaitEvents(t, client, want...)
}

// After kill -9, the topic or the broker's log has the event of each change that was answered.
func TestKilledBrokerKeepsAuditEvents(t *testing.T) {
	t.Parallel()
	cfg := testConfig(t.TempDir())
	cfg.AuditLog = auditlog.On
	child := startChild(t, cfg)
	_, admin := openClient(t, child.addr)
	const topics = 5
	for i := range topics {
		if _, err := admin.CreateTopic(t.Context(), 1, 1, nil, fmt.Sprint("answered-", i)); err != nil {
			t.Fatal(err)
		}
	}
	child.kill()
	recorded := child.logged.String()
	if n := openNode(t, cfg); n.controller.View().TopicByName(cluster.AuditLogTopic) != nil {
		recorded += strings.Join(testclient.AuditEvents(t, n.client), "\n")
	}
	for i := range topics {
		inTopic, inLog := fmt.Sprintf("topic.create topic answered-%d success", i), fmt.Sprintf(`\"name\":\"answered-%d\"`, i)
		if !strings.Contains(recorded, inTopic) && !strings.Contains(recorded, inLog) {
			t.Errorf("no event for topic %d in: %s", i, recorded)
		}
	}
}
