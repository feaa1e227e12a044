package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

// Answers that name the fault and the remedy: a group ahead of its log, a password for a listener
// without logins, a table that is named by its topic.
func TestCommandsNameTheRemedy(t *testing.T) {
	t.Parallel()
	bs := newBrokers(t, 1, 1)
	bs.start(0)
	must(t, "", "topic", "create", "shop.orders", "-p", "2", bs.kafka())
	must(t, "one\ntwo\n", "produce", "shop.orders", "-p", "1", bs.kafka())
	if _, said, err := cli(t, "one\n", "produce", "shop.orders", "-p", "0", bs.kafka()); err != nil || !strings.Contains(said, "1 record acked") {
		t.Errorf("produce says %q, %v", said, err)
	}
	k, err := kgo.NewClient(kgo.SeedBrokers(bs.list("kafka-addr", nil)))
	if err != nil {
		t.Fatal(err)
	}
	defer k.Close()
	offsets := kadm.Offsets{}
	offsets.Add(kadm.Offset{Topic: "shop.orders", At: 8, LeaderEpoch: -1})
	offsets.Add(kadm.Offset{Topic: "shop.orders", Partition: 1, At: 2, LeaderEpoch: -1})
	if err := kadm.NewClient(k).CommitAllOffsets(t.Context(), "g", offsets); err != nil {
		t.Fatal(err)
	}
	out, said, err := cli(t, "", "group", "describe", "g", "-o", "json", bs.kafka())
	if err != nil || !strings.Contains(out, `"lag":-7`) || !strings.Contains(said, "7 records ahead of the log") ||
		!strings.Contains(said, "group seek g shop.orders --partition 0 --to") {
		t.Errorf("a group ahead of its log: %s%s%v", out, said, err)
	}
	// The remedy must not move the group in the other partition, whose records would be read again.
	must(t, "", "group", "seek", "g", "shop.orders", "--partition", "0", "--to", "1", bs.kafka())
	if out, said, err = cli(t, "", "group", "describe", "g", bs.kafka()); err != nil || said != "" || !strings.Contains(out, "1          2          2") {
		t.Errorf("after the remedy: %s%s%v", out, said, err)
	}
	refused(t, []string{"group", "seek", "g", "shop.orders", "--partition", "7", "--to", "1", bs.kafka()}, "no partition 7")
	password := filepath.Join(t.TempDir(), "password")
	if err := os.WriteFile(password, []byte("secret"), 0o600); err != nil {
		t.Fatal(err)
	}
	refused(t, []string{"topic", "list", "--user", "alice", "--password-file", password, bs.kafka()}, "does not use SASL: omit --user")
}

// A topic with dots has a table whose name has underscores.
func TestTableIsFoundByItsTopic(t *testing.T) {
	for name, want := range map[string]string{"orders": "topics.orders", "shop.orders": "shop.orders topics.shop_orders",
		"topics.orders": "topics.orders topics.topics_orders"} {
		if got := strings.Join(tableNames(name), " "); got != want {
			t.Errorf("%s may be %q, want %q", name, got, want)
		}
	}
}

// A prefix for topics must not become one for groups: the ACL would hold for too many.
func TestPrefixesHoldForOneKindOfNames(t *testing.T) {
	mixed := aclResourceFlags{literal: aclNames{topics: []string{"shop."}, groups: []string{"billing"}}, prefix: true, operations: []string{"read"}}
	if _, err := mixed.builders("alice", false); err == nil || !strings.Contains(err.Error(), "--topic-prefix") {
		t.Errorf("--prefix with topics and groups: %v", err)
	}
	apart := aclResourceFlags{literal: aclNames{groups: []string{"billing"}}, prefixes: aclNames{topics: []string{"shop."}}, operations: []string{"read"}}
	if made, err := apart.builders("alice", false); err != nil || len(made) != 2 {
		t.Errorf("%d sets of ACLs, want one of literal names and one of prefixes; %v", len(made), err)
	}
	short := aclResourceFlags{literal: aclNames{topics: []string{"shop."}}, prefix: true, operations: []string{"read"}}
	if made, err := short.builders("alice", false); err != nil || len(made) != 1 {
		t.Errorf("--topic with --prefix: %d sets of ACLs, %v", len(made), err)
	}
}
