package server

import (
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/broker/cluster"
	"tidewater/broker/tables"
	"tidewater/catalog"
	"tidewater/catalog/rest"
	"tidewater/internal/topicconfig"
	"tidewater/test/testclient"
)

func autoTable() map[string]string {
	return map[string]string{"remote.storage.enable": "true", topicconfig.TableMode: "auto"}
}

// One load is enough for a reader to get new columns, a retyping and the first dead letter.
func TestLoadOfATableInModeAuto(t *testing.T) {
	cfg := newWorld(t).config()
	cfg.RegistryAddr, cfg.CatalogAddr = "127.0.0.1:0", "127.0.0.1:0"
	n := openNode(t, cfg)
	n.topic("t", 2, autoTable())
	a := &testclient.API{T: t, Client: http.DefaultClient}
	a.Want("http://"+n.RegistryAddr()+"/subjects/s/versions",
		`{"schema": "{\"type\": \"record\", \"name\": \"r\", \"fields\": [{\"name\": \"x\", \"type\": \"int\"}]}"}`, `200 {"id":1`)
	engine, err := rest.Open(t.Context(), rest.Config{URI: "http://" + n.CatalogAddr(), Timeout: patience})
	if err != nil {
		t.Fatal(err)
	}
	load := func(name, value string) (*catalog.Table, error) {
		if err := n.client.ProduceSync(t.Context(), &kgo.Record{Topic: "t", Value: []byte(value)}).FirstErr(); err != nil {
			t.Fatal(err)
		}
		return engine.LoadTable(t.Context(), tables.Ident(name, "topics"))
	}
	if _, err := load("t__dlq", `{"price": 10}`); !errors.Is(err, catalog.ErrNoTable) {
		t.Errorf("load the dead letters before the first one: %v", err)
	}
	for _, step := range [][4]string{{"t", `{"price": 10.5}`, "price", "double"}, {"t", "\x00\x00\x00\x00\x01\x02", "x", "int"},
		{"t__dlq", "text", "reason", "string"}} {
		table, err := load(step[0], step[1])
		if err != nil {
			t.Fatal(err)
		}
		if f, ok := table.Metadata.CurrentSchema().FindFieldByName(step[2]); !ok || f.Type.String() != step[3] {
			t.Errorf("after %q, the table has %s", step[1], table.Metadata.CurrentSchema())
		}
	}
	if err := n.agrees("t", 3); err != nil {
		t.Error(err)
	}

	// A retyping that would round a number is a problem in the cluster's status.
	for _, value := range []string{`{"id": 9007199254740993}`, `{"id": 0.5}`} {
		if _, err := load("t", value); err != nil {
			t.Fatal(err)
		}
	}
	until(t, "the status has the two columns", func() error {
		if p := fmt.Sprint(n.tables.Problems()); !strings.Contains(p, "whole numbers are in column id and others in id__double") {
			return errors.New(p)
		}
		return nil
	})
}

// The cluster's patterns give new topics a table, and never make a creation fail.
func TestPatternsGiveNewTopicsATable(t *testing.T) {
	n := openNode(t, newWorld(t).config())
	if _, err := n.admin.AlterBrokerConfigs(t.Context(), []kadm.AlterConfig{{Name: "tidewater.iceberg.topics", Value: new("db.*,_*")}}); err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]struct {
		props map[string]string
		want  topicconfig.Mode
	}{
		"db.orders":      {nil, topicconfig.ModeAuto},
		"db.short":       {map[string]string{"retention.ms": "60000"}, topicconfig.ModeAuto},
		"db.raw":         {withTable(), topicconfig.ModeKeyValue},
		"db.compacted":   {map[string]string{"cleanup.policy": "compact"}, topicconfig.ModeDisabled},
		"db.local":       {map[string]string{"remote.storage.enable": "false"}, topicconfig.ModeDisabled},
		"db.a-changelog": {nil, topicconfig.ModeDisabled},
		"_own":           {nil, topicconfig.ModeDisabled},
		"other":          {nil, topicconfig.ModeDisabled},
	} {
		spec := cluster.TopicSpec{Name: name, Partitions: 1, ReplicationFactor: 1, Configs: c.props}
		if _, err := n.topics.CreateTopic(t.Context(), spec, false); err != nil {
			t.Fatal(name, err)
		}
		if s := n.topicSettings(name); s.Iceberg.Mode != c.want || s.Tiered != (name != "db.local") {
			t.Errorf("%s has the mode %s, want %s; tiered: %v", name, s.Iceberg.Mode, c.want, s.Tiered)
		}
	}
}

// A user who may not read the schemas gets mode auto without the registry, and cannot change that.
func TestModeAutoNeedsTheRightToSchemas(t *testing.T) {
	n := newSecuredTables(t, nil)
	n.allow("alice.", kadm.OpAll)
	_, alice := openClient(t, n.KafkaAddr(), n.signer.as("alice", "pencil")...)
	props := map[string]*string{"remote.storage.enable": new("true"), topicconfig.TableMode: new("auto")}
	if _, err := alice.CreateTopic(t.Context(), 1, 1, props, "alice.t"); err != nil {
		t.Fatal(err)
	}
	mode := kadm.AlterConfig{Name: topicconfig.TableMode, Value: new("auto")}
	for i, step := range []struct {
		by     *kadm.Client
		change kadm.AlterConfig
		want   bool
	}{
		{alice, kadm.AlterConfig{Name: topicconfig.TableRegistry, Value: new("true")}, false},
		{alice, kadm.AlterConfig{Name: topicconfig.TableRegistry, Op: kadm.DeleteConfig}, false},
		{alice, mode, false},
		{n.admin, kadm.AlterConfig{Name: "retention.ms", Value: new("-1")}, false},
		{n.admin, mode, true},
		{alice, kadm.AlterConfig{Name: "retention.ms", Value: new("60000")}, true},
	} {
		answer, err := step.by.AlterTopicConfigs(t.Context(), []kadm.AlterConfig{step.change}, "alice.t")
		if got := n.topicSettings("alice.t").Iceberg.UsesRegistry(); err != nil || got != step.want {
			t.Errorf("step %d: the table reads the registry: %v; the answer was %v, %v", i, got, answer, err)
		}
	}
}

func (n *node) topicSettings(topic string) topicconfig.Settings {
	return n.controller.Settings(n.controller.View().TopicByName(topic))
}

// A replay needs Read and Write on the topic.
func TestReplayNeedsReadAndWrite(t *testing.T) {
	n := newSecuredTables(t, nil)
	props := autoTable()
	props["tidewater.iceberg.json.schema"] = `{"properties": {"n": {"type": "integer"}}, "required": ["n"]}`
	n.topic("t", 1, props)
	if err := n.client.ProduceSync(t.Context(), &kgo.Record{Topic: "t", Value: []byte(`{"n": "one"}`)}).FirstErr(); err != nil {
		t.Fatal(err)
	}
	boss, alice := n.mustOpen("admin:first secret"), n.mustOpen("alice:pencil")
	if err := errors.Join(second(boss.LoadTable(t.Context(), topicTable("t"))), n.alter("t", "tidewater.iceberg.json.schema", "")); err != nil {
		t.Fatal(err)
	}
	for _, right := range []kadm.ACLOperation{kadm.OpRead, kadm.OpWrite, kadm.OpAlter} {
		if _, err := alice.Replay(t.Context(), topicTable("t"), false); !errors.Is(err, catalog.ErrDenied) {
			t.Errorf("replay without %v: %v", right, err)
		}
		n.allow("t", right)
	}
	until(t, "the letter has a row", func() error {
		_, err := alice.Replay(t.Context(), topicTable("t"), false)
		return errors.Join(err, n.agrees("t", 1))
	})
	if _, err := alice.Replay(t.Context(), topicTable("t__dlq"), false); !errors.Is(err, catalog.ErrInvalid) {
		t.Errorf("replay into the dead letters: %v", err)
	}
}
