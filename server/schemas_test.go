package server

import (
	"crypto/tls"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"tidewater/internal/record"
	"tidewater/schema"
	"tidewater/test/testclient"
)

// Every broker serves the registry, whoever leads its topic, also once that one is gone.
func TestSchemasInACluster(t *testing.T) {
	t.Parallel()
	cfgs := threeOf(t, testConfig)
	for i := range cfgs {
		cfgs[i].RegistryAddr = "127.0.0.1:0"
	}
	ns := openNodes(t, cfgs)
	a := &testclient.API{T: t, Client: http.DefaultClient}
	at := func(i int) string { return "http://" + ns.all[i].RegistryAddr() }
	a.Want(at(0)+"/subjects/s/versions", testclient.IntSchema, `200 {"id":1}`)
	for i := range ns.all {
		a.Want(at(i)+"/subjects/s/versions", testclient.IntSchema, `200 {"id":1}`)
		a.Want(at(i)+"/schemas/ids/1", "", `200 {"schema":"\"int\""}`)
		a.Want(at(i)+"/schemas/ids/7", "", `404 {"error_code":40403`)
	}
	led := record.PartitionID{Topic: ns.all[0].controller.View().TopicByName(schema.Topic).ID}
	gone := int(ns.leader(0, led).cfg.NodeID) - 1
	ns.all[gone].close()
	for i := range ns.all {
		if i != gone {
			a.Want(at(i)+"/subjects/s/versions", testclient.LongSchema, `200 {"id":2}`)
			a.Want(at(i)+"/subjects/s/versions", "", `200 [1,2]`)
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
	(&testclient.API{T: t, Client: client, User: "", Password: ""}).Want(at, "", `401 {"error_code":401`)
	(&testclient.API{T: t, Client: client, User: "her", Password: "guess"}).Want(at, "", `401 {"error_code":401`)
	(&testclient.API{T: t, Client: client, User: "admin", Password: "first secret"}).Want(at, testclient.IntSchema, `200 {"id":1}`)
	her := &testclient.API{T: t, Client: client, User: "her", Password: "secret"}
	her.Want(at, "", `403 {"error_code":403`)
	if _, err := admin.CreateACLs(t.Context(), kadm.NewACLs().Topics(schema.Topic).ResourcePatternType(kadm.ACLPatternLiteral).
		Operations(kadm.OpRead).Allow("User:her").AllowHosts("*")); err != nil {
		t.Fatal(err)
	}
	her.Want(at, "", `200 [1]`)
	her.Want(at, testclient.LongSchema, `403 {"error_code":403`)
	// A target that two readers take for two things gets nobody past the ACL.
	r, err := http.NewRequestWithContext(t.Context(), http.MethodPost, at, strings.NewReader(testclient.LongSchema))
	if err != nil {
		t.Fatal(err)
	}
	r.URL.Opaque = "a:b:/subjects/s/versions"
	r.SetBasicAuth("her", "secret")
	her.Send(r, `403 {"error_code":403`)
	r.SetBasicAuth("admin", "first secret")
	r.Body = io.NopCloser(strings.NewReader(testclient.LongSchema))
	her.Send(r, `404 {"error_code":404`)
	// The subjects of a topic belong to its writers.
	if _, err := admin.CreateACLs(t.Context(), kadm.NewACLs().Topics(schema.Topic, "hers").ResourcePatternType(kadm.ACLPatternLiteral).
		Operations(kadm.OpWrite).Allow("User:her").AllowHosts("*")); err != nil {
		t.Fatal(err)
	}
	subjects := "https://" + n.RegistryAddr() + "/subjects/"
	her.Want(subjects+"hers-value/versions", testclient.IntSchema, `200 {"id":1}`)
	her.Want(subjects+"his-value/versions", testclient.IntSchema, `403 {"error_code":403`)
}

// A read replica and a restored cluster know the schemas of the records that they have; the
// restored one gives no id that may have been given before.
func TestSchemasComeFromTheBucket(t *testing.T) {
	w := newWorld(t)
	cfg := w.config()
	cfg.RegistryAddr = "127.0.0.1:0"
	source := openNode(t, cfg)
	a := &testclient.API{T: t, Client: http.DefaultClient}
	a.Want("http://"+source.RegistryAddr()+"/subjects/s/versions", testclient.IntSchema, `200 {"id":1}`)
	source.untilInBucket()

	cfg = w.config()
	cfg.Replica, cfg.CatalogAddr, cfg.RegistryAddr = true, "", "127.0.0.1:0"
	replica := openNode(t, cfg)
	at := "http://" + replica.RegistryAddr() + "/subjects/s/versions"
	until(t, "the topic is there", func() error {
		_, err := replica.read(schema.Topic, 0, 0)
		return err
	})
	a.Want(at, "", `200 [1]`)
	a.Want(at, testclient.IntSchema, `200 {"id":1}`)
	a.Want(at, testclient.LongSchema, `422 {"error_code":42205`)

	source.close()
	cfg, _ = w.restore()
	cfg.RegistryAddr = "127.0.0.1:0"
	at = "http://" + openNode(t, cfg).RegistryAddr() + "/subjects/s/versions"
	a.Want(at, testclient.IntSchema, `200 {"id":1}`)
	a.Want(at, testclient.LongSchema, `200 {"id":100002}`)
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
