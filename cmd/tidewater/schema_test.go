package main

import (
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
)

// Shows a schema's way from a shell: registered, refused a successor that cannot read what
// was written, taken a better one, and deleted.
func TestSchemaCommands(t *testing.T) {
	t.Parallel()
	bs := newBrokers(t, 1, 1)
	addr := bs.host + ".1:8081"
	bs.keys[0]["registry-addr"] = addr
	bs.start(0)
	at := "--registry=http://" + addr
	says := func(want, stdin string, args ...string) {
		t.Helper()
		if out := must(t, stdin, append([]string{"schema", at}, args...)...); !strings.Contains(out, want) {
			t.Errorf("schema %s says %q, and not %q", strings.Join(args, " "), out, want)
		}
	}
	record := func(fields string) string { return `{"type":"record","name":"R","fields":[` + fields + `]}` }
	const a, b = `{"name":"a","type":"int"}`, `{"name":"b","type":"int"}`
	says("version 1 of s, with id 1", record(a), "add", "s", "-")
	if _, bad, err := cli(t, record(a+","+b), "schema", at, "add", "s", "-"); err == nil || !strings.Contains(bad, "has no default") {
		t.Errorf("a schema that cannot read what was written: %v, %s", err, bad)
	}
	if _, bad, err := cli(t, record(a+","+b), "schema", at, "check", "s", "-"); err == nil || !strings.Contains(bad, "has no default") ||
		strings.Contains(bad, "is the registry running") {
		t.Errorf("the same, checked: %v, %s", err, bad)
	}
	says("can be registered", record(""), "check", "s", "-")
	says("can be registered", record(a), "check", "new", "-")
	refused(t, []string{"schema", at, "level", "--set", "some"}, "want NONE")
	says("NONE", "", "level", "s", "--set", "none")
	says("version 2 of s, with id 2", record(b), "add", "s", "-")
	says(record(a), "", "show", "s", "--version", "1")
	says(`"references":[{"name":"R","subject":"s","version":1}]`,
		`{"type":"array","items":"R"}`, "add", "list", "-", "--reference", "R=s:1", "--format", "json")

	must(t, "", "topic", "create", "t", bs.kafka())
	k, err := kgo.NewClient(kgo.SeedBrokers(bs.list("kafka-addr", nil)), kgo.DefaultProduceTopic("t"))
	if err != nil {
		t.Fatal(err)
	}
	defer k.Close()
	if err := k.ProduceSync(t.Context(), kgo.StringRecord("\x00\x00\x00\x00\x01\x0e"), kgo.StringRecord("\x00\x00\x00\x00\x07\x0e"),
		kgo.StringRecord("text")).FirstErr(); err != nil {
		t.Fatal(err)
	}
	out, bad, err := cli(t, "", "consume", "t", "--from=earliest", bs.kafka(), at)
	if err != nil || !strings.Contains(out, `{"a":7}`) || !strings.Contains(out, "text") || !strings.Contains(bad, "Schema 7 not found") {
		t.Errorf("consume with a registry: %v, %s%s", err, out, bad)
	}

	refused(t, []string{"schema", at, "delete", "s"}, "references exist")
	says("", "", "delete", "list", "--for-good")
	says("", "", "delete", "s")
	refused(t, []string{"schema", at, "delete", "s"}, "--for-good")
	says("", "", "delete", "s", "--for-good")
	if out := must(t, "", "schema", "list", at); strings.Contains(out, "R") {
		t.Errorf("left are %s", out)
	}
	refused(t, []string{"schema", "list", "--registry=http://" + bs.host + ".1:1"}, "is the registry running?")
}
