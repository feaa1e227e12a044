package server

import (
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"tidewater/internal/record"
	"tidewater/schema"
)

// asker asks schema registries.
type asker struct {
	t              *testing.T
	client         *http.Client
	user, password string
}

// want asks for what is at a URL, or sends a body there, and compares status and body with
// what is wanted, which may be their beginning.
func (a *asker) want(url, body, want string) {
	a.t.Helper()
	method := http.MethodGet
	if body != "" {
		method = http.MethodPost
	}
	r, err := http.NewRequestWithContext(a.t.Context(), method, url, strings.NewReader(body))
	if err != nil {
		a.t.Fatal(err)
	}
	if a.user != "" {
		r.SetBasicAuth(a.user, a.password)
	}
	a.send(r, want)
}

func (a *asker) send(r *http.Request, want string) {
	a.t.Helper()
	resp, err := a.client.Do(r)
	if err != nil {
		a.t.Fatal(err)
	}
	defer resp.Body.Close()
	got, err := io.ReadAll(resp.Body)
	if text := fmt.Sprint(resp.StatusCode, " ", string(got)); err != nil || !strings.HasPrefix(text, want) {
		a.t.Errorf("%s is answered %s, %v; want %s", r.URL, text, err, want)
	}
}

const intSchema, longSchema = `{"schema":"\"int\""}`, `{"schema":"\"long\""}`

// Every broker serves the registry, whoever leads its topic, also once that one is gone.
func TestSchemasInACluster(t *testing.T) {
	t.Parallel()
	cfgs := threeOf(t, testConfig)
	for i := range cfgs {
		cfgs[i].RegistryAddr = "127.0.0.1:0"
	}
	ns := openNodes(t, cfgs)
	a := &asker{t: t, client: http.DefaultClient}
	at := func(i int) string { return "http://" + ns.all[i].RegistryAddr() }
	a.want(at(0)+"/subjects/s/versions", intSchema, `200 {"id":1}`)
	for i := range ns.all {
		a.want(at(i)+"/subjects/s/versions", intSchema, `200 {"id":1}`)
		a.want(at(i)+"/schemas/ids/1", "", `200 {"schema":"\"int\""}`)
		a.want(at(i)+"/schemas/ids/7", "", `404 {"error_code":40403`)
	}
	led := record.PartitionID{Topic: ns.all[0].controller.View().TopicByName(schema.Topic).ID}
	gone := int(ns.leader(0, led).cfg.NodeID) - 1
	ns.all[gone].close()
	for i := range ns.all {
		if i != gone {
			a.want(at(i)+"/subjects/s/versions", longSchema, `200 {"id":2}`)
			a.want(at(i)+"/subjects/s/versions", "", `200 [1,2]`)
		}
	}
}

// The topic was made by a client that looked for it, with a retention of a week.
func TestSchemasAreKept(t *testing.T) {
	t.Parallel()
	n := openNode(t, testConfig(t.TempDir()))
	kept, other := record.PartitionID{Topic: n.topic(schema.Topic, 1, nil)}, record.PartitionID{Topic: n.topic("t", 1, nil)}
	n.fill(schema.Topic, 0, 0, 3)
	if at, ok := n.pin(kept); !ok || at != 0 {
		t.Errorf("retention may go to %d, %v", at, ok)
	}
	if _, ok := n.pin(other); ok {
		t.Error("another topic is pinned")
	}
	var offsets kadm.Offsets
	offsets.Add(kadm.Offset{Topic: schema.Topic, At: 2})
	if got, err := n.admin.DeleteRecords(t.Context(), offsets); err != nil || !errors.Is(got.Error(), kerr.PolicyViolation) {
		t.Errorf("records are deleted: %+v, %v", got, err)
	}
}

// A schema may be larger than the records that clients produce.
func TestLargeSchema(t *testing.T) {
	t.Parallel()
	cfg := testConfig(t.TempDir())
	cfg.RegistryAddr = "127.0.0.1:0"
	n := openNode(t, cfg)
	a := &asker{t: t, client: http.DefaultClient}
	symbols := strings.Repeat(`\"`+strings.Repeat("a", 500_000)+`\",`, 2) + `\"b\"`
	symbols = strings.Replace(symbols, "aa", "ac", 1)
	a.want("http://"+n.RegistryAddr()+"/subjects/s/versions", `{"schema":"{\"type\":\"enum\",\"name\":\"E\",\"symbols\":[`+symbols+
		`]}","metadata":{"properties":{"a":"`+strings.Repeat("x", 200_000)+`"}}}`, `200 {"id":1}`)
}

// The registry asks for the same users as Kafka does, and for ACLs of its topic.
func TestSecuredSchemas(t *testing.T) {
	t.Parallel()
	s := newSigner(t)
	cfg := s.secureConfig()
	cfg.RegistryAddr = "127.0.0.1:0"
	n := openNode(t, cfg)
	_, admin := openClient(t, n.KafkaAddr(), s.as("admin", "first secret")...)
	if _, err := admin.AlterUserSCRAMs(t.Context(), nil,
		[]kadm.UpsertSCRAM{{User: "her", Password: "secret", Iterations: 4096, Mechanism: kadm.ScramSha256}}); err != nil {
		t.Fatal(err)
	}
	at := "https://" + n.RegistryAddr() + "/subjects/s/versions"
	client := &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: s.pool}}}
	t.Cleanup(client.CloseIdleConnections)
	(&asker{t, client, "", ""}).want(at, "", `401 {"error_code":401`)
	(&asker{t, client, "her", "guess"}).want(at, "", `401 {"error_code":401`)
	(&asker{t, client, "admin", "first secret"}).want(at, intSchema, `200 {"id":1}`)
	her := &asker{t, client, "her", "secret"}
	her.want(at, "", `403 {"error_code":403`)
	if _, err := admin.CreateACLs(t.Context(), kadm.NewACLs().Topics(schema.Topic).ResourcePatternType(kadm.ACLPatternLiteral).
		Operations(kadm.OpRead).Allow("User:her").AllowHosts("*")); err != nil {
		t.Fatal(err)
	}
	her.want(at, "", `200 [1]`)
	her.want(at, longSchema, `403 {"error_code":403`)
	// A target that two readers take for two things gets nobody past the ACL.
	r, err := http.NewRequestWithContext(t.Context(), http.MethodPost, at, strings.NewReader(longSchema))
	if err != nil {
		t.Fatal(err)
	}
	r.URL.Opaque = "a:b:/subjects/s/versions"
	r.SetBasicAuth("her", "secret")
	her.send(r, `403 {"error_code":403`)
	r.SetBasicAuth("admin", "first secret")
	r.Body = io.NopCloser(strings.NewReader(longSchema))
	her.send(r, `404 {"error_code":404`)
}

// A read replica and a restored cluster know the schemas of the records that they have; the
// restored one gives no id that may have been given before.
func TestSchemasComeFromTheBucket(t *testing.T) {
	w := newWorld(t)
	cfg := w.config()
	cfg.RegistryAddr = "127.0.0.1:0"
	source := openNode(t, cfg)
	a := &asker{t: t, client: http.DefaultClient}
	a.want("http://"+source.RegistryAddr()+"/subjects/s/versions", intSchema, `200 {"id":1}`)
	source.untilInBucket()

	cfg = w.config()
	cfg.Replica, cfg.CatalogAddr, cfg.RegistryAddr = true, "", "127.0.0.1:0"
	replica := openNode(t, cfg)
	at := "http://" + replica.RegistryAddr() + "/subjects/s/versions"
	until(t, "the topic is there", func() error {
		_, err := replica.read(schema.Topic, 0, 0)
		return err
	})
	a.want(at, "", `200 [1]`)
	a.want(at, intSchema, `200 {"id":1}`)
	a.want(at, longSchema, `422 {"error_code":42205`)

	source.close()
	cfg, _ = w.restore()
	cfg.RegistryAddr = "127.0.0.1:0"
	at = "http://" + openNode(t, cfg).RegistryAddr() + "/subjects/s/versions"
	a.want(at, intSchema, `200 {"id":1}`)
	a.want(at, longSchema, `200 {"id":100002}`)
}

// A broker that nobody asked for a registry starts beside one that has its address.
func TestRegistryAddressMayBeTaken(t *testing.T) {
	t.Parallel()
	cfg := testConfig(t.TempDir())
	cfg.RegistryAddr = "127.0.0.1:0"
	first := openNode(t, cfg)
	cfg = testConfig(t.TempDir())
	cfg.RegistryAddr = first.RegistryAddr()
	if b, err := Open(t.Context(), cfg, slog.New(slog.DiscardHandler)); err == nil || !strings.Contains(err.Error(), "--registry-addr") {
		t.Errorf("at a taken address: %v", err)
		if b != nil {
			_ = b.Close()
		}
	}
	cfg.RegistryIfFree = true
	if second := openNode(t, cfg); second.RegistryAddr() != "" {
		t.Errorf("its registry is at %s", second.RegistryAddr())
	}
}
