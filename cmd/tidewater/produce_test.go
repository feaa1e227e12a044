package main

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

// An empty value is a tombstone only with --tombstones.
func TestProduceSendsTombstones(t *testing.T) {
	t.Parallel()
	bs := newBrokers(t, 1, 1)
	bs.start(0)
	bs.whole(0, 1)
	must(t, "", "topic", "create", "prices", "-p", "1", bs.kafka(0))
	must(t, "empty|\n", "produce", "prices", "--key-separator", "|", bs.kafka(0))
	must(t, "tea|\nrice|5\n", "produce", "prices", "--key-separator", "|", "--tombstones", bs.kafka(0))
	must(t, "\n", "produce", "prices", "--key", "rice", "--tombstones", bs.kafka(0))
	lines := strings.Split(must(t, "", "consume", "prices", "--from", "earliest", "-n", "4", "--format", "json", bs.kafka(0)), "\n")
	for i, hasValue := range []bool{true, false, true, false} {
		if strings.Contains(lines[i], `"value"`) != hasValue {
			t.Errorf("record %d is %s", i, lines[i])
		}
	}
	refused(t, []string{"produce", "prices", "--tombstones", bs.kafka(0)}, "--key or --key-separator")
}

// Produce encodes JSON with the topic's schema, and consume decodes it. Neither needs a flag.
func TestProduceAndConsumeUseSchemas(t *testing.T) {
	t.Parallel()
	bs := newBrokers(t, 1, 1)
	bs.keys[0]["registry-addr"] = bs.host + ".1:8081"
	bs.start(0)
	bs.whole(0, 1)
	unreachable := "--registry=http://" + bs.host + ".1:1"
	must(t, "", "topic", "create", "plain", "-p", "1", bs.kafka())
	must(t, "a cluster without schemas needs no registry\n", "produce", "plain", unreachable, bs.kafka())
	for _, c := range []struct{ kind, schema, payload string }{
		{"avro", `{"type":"record","name":"R","fields":[{"name":"n","type":["null","int"]}]}`, "\x02\x0e"},
		{"protobuf", `syntax = "proto3"; message R { int32 n = 1; }`, "\x00\x08\x07"},
		{"json", `{"type":"object","properties":{"n":{"type":"integer"}}}`, `{"n":7}`},
	} {
		must(t, "", "topic", "create", c.kind, "-p", "1", bs.kafka())
		must(t, c.schema, "schema", "add", c.kind+"-value", "-", "--type", c.kind, bs.kafka())
		_, bad, err := cli(t, `{"n": 7}`+"\n"+`{"n":"x"}`, "produce", c.kind, "-H", "from=a=b", bs.kafka())
		if err == nil || !strings.Contains(bad, "line 2") {
			t.Errorf("%s: a value that does not fit: %v, %s", c.kind, err, bad)
		}
		if raw := must(t, "", "consume", c.kind, "--offset", "-10", "--raw", bs.kafka()); raw[0] != 0 || raw[5:] != c.payload+"\n" {
			t.Errorf("%s: the log has %q", c.kind, raw)
		}
		if out := must(t, "", "consume", c.kind, "--time", "1h", "-o", "json", bs.kafka()); !strings.Contains(out, `"value":{"n":7},"headers":{"from":"a=b"}`) {
			t.Errorf("%s: consume prints %s", c.kind, out)
		}
	}
	// This registry names the subject's schema, and then does not return it.
	routes := http.NewServeMux()
	routes.HandleFunc("/subjects/", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, `{"id":1}`) })
	broken := httptest.NewServer(routes)
	defer broken.Close()
	refused(t, []string{"produce", "avro", "--registry", broken.URL, bs.kafka()}, "cannot load the schema")
	refused(t, []string{"produce", "avro", unreachable, bs.kafka()}, "nothing was sent")
}

// The lines before a refused one are stored once and in order, and no later one.
func TestProduceNamesTheRefusedLine(t *testing.T) {
	t.Parallel()
	bs := newBrokers(t, 1, 1)
	bs.start(0)
	bs.whole(0, 1)
	must(t, "", "topic", "create", "t", "-p", "1", "-c", "tidewater.policy.rules=positive: value.n > 0", bs.kafka())
	var good strings.Builder
	for n := range 3000 {
		fmt.Fprintf(&good, `{"n":%d,"fills":"several batches%1000s"}`+"\n", n+1, "")
	}
	_, bad, err := cli(t, good.String()+`{"n":0}`+"\n"+good.String(), "produce", "t", bs.kafka())
	if err == nil || !strings.Contains(bad, "line 3001") {
		t.Errorf("%v, %s", err, bad)
	}
	if out := must(t, "", "consume", "t", "--from", "earliest", bs.kafka()); out != good.String() {
		t.Errorf("the log has %d lines", strings.Count(out, "\n"))
	}
	if out := must(t, "", "consume", "t", "--offset", "-1", "-o", "table", bs.kafka()); !strings.HasPrefix(out, "0:2999\t") {
		t.Errorf("the last record is %.50s", out)
	}
	_, bad, _ = cli(t, fmt.Sprintf("{\"n\":1}\n%s\n{\"n\":3}\n", strings.Repeat("x", 2<<20)), "produce", "t", bs.kafka())
	if !strings.Contains(bad, "line 2") || !strings.Contains(bad, "1 record acked") {
		t.Errorf("a line that the client refuses: %s", bad)
	}
}

func TestRefusalCountsLaterLinesThatAreStored(t *testing.T) {
	for acked, want := range map[int64]string{4: "", 6: "2 later lines"} {
		err := (&lineProducer{acked: acked}).refusal(&inputLine{number: 5, err: errors.New("refused")})
		if !strings.Contains(err.Error(), want) || want == "" && err.Error() != "line 5: refused" {
			t.Errorf("after %d acks: %v", acked, err)
		}
	}
}
