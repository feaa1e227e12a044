package server

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"tidewater/broker/cluster"
	"tidewater/catalog"
	"tidewater/internal/record"
)

// Some topics have got a namespace that the catalog refuses. They take records, are
// a problem with a remedy, and block neither a restore nor their own repair or deletion. A topic
// with the longest name has a table.
func TestTableThatCannotStartBlocksNothing(t *testing.T) {
	w := newWorld(t)
	old := openNode(t, w.config())
	bad := withTable()
	bad["tidewater.iceberg.namespace"], bad["tidewater.iceberg.delete"] = "a.b.c.d.e", "true"
	spec := cluster.TopicSpec{Name: "new", Partitions: 1, ReplicationFactor: 1, Configs: bad}
	if _, err := old.controller.CreateTopic(t.Context(), spec, false); err == nil || !strings.Contains(err.Error(), "more than 4 levels") {
		t.Errorf("a new topic: %v", err)
	}
	for i, name := range []string{"repaired", "deleted"} {
		spec.Name, spec.ID = name, record.TopicID{7, byte(i)} // with an id it is a copy, and is not checked
		if _, err := old.controller.CreateTopic(t.Context(), spec, false); err != nil {
			t.Fatal(err)
		}
		old.leaderOf(record.PartitionID{Topic: spec.ID})
	}
	old.fill("repaired", 0, 0, 3)
	long := strings.Repeat("t", 249)
	old.topic(long, 1, withTable())
	old.fill(long, 0, 0, 2)
	until(t, "the long name has a table", func() error { return old.has(long, 2) })
	old.untilMetadataHas(long)
	old.close()

	cfg := w.config()
	cfg.DeleteGrace = 1
	if _, err := Restore(t.Context(), cfg, takeOver, nil); err != nil {
		t.Fatal(err)
	}
	n := openNode(t, cfg)
	problems := func(want int) func() error {
		return func() error {
			if p := n.tables.Problems(); len(p) != want || want > 0 && !strings.Contains(p[0].Remedy, "--set tidewater.iceberg.namespace=") {
				return fmt.Errorf("the problems are %v", p)
			}
			return nil
		}
	}
	until(t, "both tables are problems", problems(2))
	n.delete("deleted")
	if err := n.tables.Drop(t.Context(), &cluster.Deletion{Topic: spec.ID, Name: "deleted", Namespace: "a.b.c.d.e"}); err != nil {
		t.Errorf("clean up after the deleted topic: %v", err)
	}
	if err := errors.Join(n.alter("repaired", "retention.ms", "86400000"), n.alter("repaired", "tidewater.iceberg.namespace", "topics")); err != nil {
		t.Fatal(err)
	}
	until(t, "the tables have their rows", func() error { return errors.Join(n.has("repaired", 3), n.has(long, 2), problems(0)()) })
}

// The broker makes tables with its own rights. A user needs those to the namespace and the schemas
// that the table would use. A denial outlives its topic.
func TestTablesGiveUsersNoFurtherRights(t *testing.T) {
	n := newSecuredTables(t, nil)
	n.allow("alice.", kadm.OpAll)
	_, alice := openClient(t, n.KafkaAddr(), n.signer.as("alice", "pencil")...)
	if _, err := alice.CreateTopic(t.Context(), 1, 1, map[string]*string{"remote.storage.enable": new("true")}, "alice.old"); err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct {
		name, value, resource string
		right                 kadm.ACLOperation
	}{
		{"tidewater.iceberg.namespace", "finance", "finance.", kadm.OpCreate},
		{"redpanda.iceberg.mode", "value_schema_id_prefix", "_schemas", kadm.OpRead},
	} {
		for _, want := range []error{kerr.TopicAuthorizationFailed, nil} {
			made, _ := alice.CreateTopic(t.Context(), 1, 1, map[string]*string{"remote.storage.enable": new("true"), tt.name: &tt.value}, "alice."+tt.value)
			altered, err := alice.AlterTopicConfigs(t.Context(), []kadm.AlterConfig{{Name: tt.name, Value: &tt.value}}, "alice.old")
			if err != nil || !errors.Is(made.Err, want) || !errors.Is(altered[0].Err, want) {
				t.Errorf("%s: create: %v, alter: %v, %v; want %v", tt.name, made.Err, altered, err, want)
			}
			n.allow(tt.resource, tt.right)
		}
	}

	n.allow("topics.", kadm.OpRead) // the tables there that belong to no topic
	boss := n.mustOpen("admin:first secret")
	until(t, "the topic has a table", func() error { return second(boss.LoadTable(t.Context(), topicTable("theirs"))) })
	n.delete("theirs")
	if _, err := n.mustOpen("alice:pencil").LoadTable(t.Context(), topicTable("theirs")); !errors.Is(err, catalog.ErrDenied) {
		t.Errorf("load the table of a deleted topic: %v", err)
	}
}

func TestRightToRegisterSchemasDoesNotOpenTheirTopic(t *testing.T) {
	n := newSecuredTables(t, nil)
	if _, err := n.admin.CreateTopic(t.Context(), 1, 1, nil, "_schemas"); err != nil {
		t.Fatal(err)
	}
	n.allow("_schemas", kadm.OpWrite)
	if _, err := n.admin.CreateACLs(t.Context(), kadm.NewACLs().TransactionalIDs("x").ResourcePatternType(kadm.ACLPatternLiteral).
		Operations(kadm.OpWrite).Allow("User:alice")); err != nil {
		t.Fatal(err)
	}
	for _, want := range []error{kerr.TopicAuthorizationFailed, nil} {
		alice, _ := openClient(t, n.KafkaAddr(), append(n.signer.as("alice", "pencil"), kgo.MaxVersions(kversion.V3_0_0()))...)
		if err := alice.ProduceSync(t.Context(), &kgo.Record{Topic: "_schemas", Key: []byte(`{"keytype":"NOOP"}`)}).FirstErr(); !errors.Is(err, want) {
			t.Errorf("got %v, want %v", err, want)
		}
		// A transaction would append its marker. With the right, only its producer id is wrong.
		add := kmsg.AddPartitionsToTxnRequest{TransactionalID: "x", Topics: []kmsg.AddPartitionsToTxnRequestTopic{{Topic: "_schemas", Partitions: []int32{0}}}}
		resp, err := add.RequestWith(t.Context(), alice.Broker(1))
		if err != nil || (resp.Topics[0].Partitions[0].ErrorCode == kerr.TopicAuthorizationFailed.Code) != (want != nil) {
			t.Errorf("add the topic to a transaction: %+v, %v", resp, err)
		}
		n.allow("_schemas", kadm.OpAlter)
	}
}
