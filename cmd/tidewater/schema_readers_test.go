package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/google/uuid"
	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/internal/topicconfig"
	"tidewater/schema"
	"tidewater/schema/language"
	"tidewater/schema/serde"
)

// schemaSite is a cluster of one broker with every feature that reads records.
type schemaSite struct {
	*brokers
	producer *kgo.Client
}

func newSchemaSite(t *testing.T, bucket string) schemaSite {
	s := schemaSite{brokers: newBrokers(t, 1, 1)}
	maps.Copy(s.keys[0], map[string]any{"bucket": "file://" + bucket, "memory": 256 << 20,
		"registry-addr": s.host + ".1:8081", "proxy-addr": s.host + ".1:8082", "catalog-addr": s.host + ".1:8181"})
	s.start(0)
	var err error
	if s.producer, err = kgo.NewClient(kgo.SeedBrokers(s.list("kafka-addr", nil)), kgo.DisableIdempotentWrite()); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.producer.Close)
	return s
}

func (s schemaSite) url(port string) string { return "http://" + s.list(port+"-addr", []int{0}) }

// request sends a POST with a body, or else a GET, and returns the body of the answer.
func (s schemaSite) request(port, path, body string) string {
	s.t.Helper()
	r, _ := http.NewRequestWithContext(s.t.Context(), http.MethodGet, s.url(port)+path, strings.NewReader(body))
	if r.Header.Set(schema.Newer, "8"); body != "" {
		r.Method = http.MethodPost
		r.Header.Set("Content-Type", map[string]string{"registry": "application/json", "proxy": "application/vnd.kafka.v2+json"}[port])
	}
	answer, err := http.DefaultClient.Do(r)
	if err != nil {
		s.t.Fatal(err)
	}
	defer answer.Body.Close()
	text, _ := io.ReadAll(answer.Body)
	return string(text)
}

// register adds a schema, and returns the bytes that name it by id and by GUID.
func (s schemaSite) register(subject string, l language.Name, text string) (id, guid string) {
	s.t.Helper()
	var got struct {
		ID   int32
		GUID uuid.UUID
	}
	answer := s.request("registry", "/subjects/"+subject+"/versions", fmt.Sprintf(`{"schemaType":%q,"schema":%q}`, l, text))
	if err := json.Unmarshal([]byte(answer), &got); err != nil || got.ID == 0 {
		s.t.Fatalf("register %s: %s", subject, answer)
	}
	return string(serde.AppendID(nil, got.ID)), "\x01" + string(got.GUID[:])
}

// corpusEntry is a key or value. An empty header stands for a null one.
type corpusEntry struct {
	name, format, data string
	headers            []string
	valid              bool
}

// send writes the entry as the key or the value of a record.
func (s schemaSite) send(topic string, e corpusEntry, asKey bool) error {
	r, header := &kgo.Record{Topic: topic, Value: []byte(e.data)}, serde.ValueHeader
	if asKey {
		r.Key, r.Value, header = r.Value, nil, serde.KeyHeader
	}
	for _, h := range e.headers {
		r.Headers = append(r.Headers, kgo.RecordHeader{Key: header, Value: append([]byte(nil), h...)})
	}
	return s.producer.ProduceSync(s.t.Context(), r).FirstErr()
}

// In each valid entry, Ann pays Bob. With swappedAvro, the same bytes mean the opposite.
const (
	transferAvro = `{"type":"record","name":"T","fields":[{"name":"payer","type":"string"},{"name":"payee","type":"string"}]}`
	swappedAvro  = `{"type":"record","name":"T","fields":[{"name":"payee","type":"string"},{"name":"payer","type":"string"}]}`
)

var annPaysBob = regexp.MustCompile(`"payer": ?"Ann",\s*"payee": ?"Bob"`)

// corpus registers its schemas under the subject T. It has each language with each way to name a
// schema, and the cases in which readers could differ.
func (s schemaSite) corpus() (all []corpusEntry) {
	const inAvro, inProtobuf, secondMessage = "\x06Ann\x06Bob", "\x0a\x03Ann\x12\x03Bob", "\x02\x02"
	must(s.t, "", "schema", "level", "T", "--set", "none", "--registry", s.url("registry"))
	fourWays := func(format string, l language.Name, text, indexes, payload string) string {
		id, guid := s.register("T", l, text)
		all = append(all,
			corpusEntry{"id", format, id + indexes + payload, nil, true},
			corpusEntry{"GUID", format, guid + indexes + payload, nil, true},
			corpusEntry{"id in a header", format, payload, []string{id + indexes}, true},
			corpusEntry{"GUID in a header", format, payload, []string{guid + indexes}, true})
		return id
	}
	id := fourWays("avro", language.Avro, transferAvro, "", inAvro)
	fourWays("jsonschema", language.JSON, `{"title":"T","type":"object","properties":{"payer":{"type":"string"},"payee":{"type":"string"}}}`,
		"", `{"payer":"Ann","payee":"Bob"}`)
	file := fourWays("protobuf", language.Protobuf,
		`syntax = "proto3"; message S { string payee = 1; string payer = 2; } message T { string payer = 1; string payee = 2; }`, secondMessage, inProtobuf)
	swapped, _ := s.register("T", language.Avro, swappedAvro)
	return append(all, []corpusEntry{
		{"the last header counts", "avro", inAvro, []string{swapped, id}, true},
		{"a null header does not count", "avro", inAvro, []string{id, ""}, true},
		{"indexes after a header", "protobuf", secondMessage + inProtobuf, []string{file}, true},
		{"a broken header hides a prefix", "avro", id + inAvro, []string{"x"}, false},
		{"a header hides a prefix", "avro", id + inAvro, []string{id}, false},
		{"payload in the header", "avro", inAvro[4:], []string{id + inAvro[:4]}, false},
		{"an unknown id", "avro", inAvro, []string{"\x00\x00\x00\x00\x63"}, false},
		{"a GUID of zeros", "avro", inAvro, []string{"\x01" + string(uuid.Nil[:])}, false},
		{"an unknown message", "protobuf", file + "\x02\x04" + inProtobuf, nil, false},
		{"bytes after the payload", "avro", id + inAvro + "\x00", nil, false},
	}...)
}

// Tables, policies, the proxy, the console and consume read the same from each entry of the corpus,
// as a key and as a value, or they all refuse it.
func TestAllReadersAgreeOnTheCorpus(t *testing.T) {
	t.Parallel()
	s := newSchemaSite(t, t.TempDir())
	corpus, registry, catalog := s.corpus(), "--registry="+s.url("registry"), "--catalog="+s.url("catalog")
	must(t, "", "topic", "create", "t", "-p1", s.kafka(), "--table", "-c", "tidewater.iceberg.key.fields=true")
	must(t, "", "topic", "create", "typed", "-p1", s.kafka(), "--tiered", "-c", "tidewater.iceberg.mode=value_schema_id_prefix")
	must(t, "", "topic", "create", "checked", "-p1", s.kafka(), "-c", topicconfig.PolicyPayload+"=true",
		"-c", topicconfig.PolicyKeySchema+"=true", "-c", topicconfig.PolicyKeyStrategy+"="+string(topicconfig.RecordName),
		"-c", topicconfig.PolicyValueSchema+"=true", "-c", topicconfig.PolicyValueStrategy+"="+string(topicconfig.RecordName),
		"-c", topicconfig.PolicyRules+`=r: value.payer == "Ann" && value.payee == "Bob"`)
	// Entry i is the value at offset 2i, and the key at offset 2i+1.
	for offset := range 2 * len(corpus) {
		if err := errors.Join(s.send("t", corpus[offset/2], offset%2 == 1), s.send("typed", corpus[offset/2], offset%2 == 1)); err != nil {
			t.Fatal(err)
		}
	}
	rows := func(table, column string) []string {
		return strings.Fields(must(t, "", "sql", catalog, "--engine=builtin",
			fmt.Sprintf("select kafka_offset from %s where %spayer = 'Ann' and %[2]spayee = 'Bob'", table, column)))
	}
	auto, typed := append(rows("t", ""), rows("t", "kafka_key_fields.")...), rows("typed", "")
	consumed := strings.ReplaceAll(must(t, "", "consume", "t", "--from=earliest", "--format=json", s.kafka(), registry), `\"`, `"`)
	downloaded := s.request("admin", "/topics/t/messages/download", "")
	for offset := range 2 * len(corpus) {
		e, asKey := corpus[offset/2], offset%2 == 1
		line := regexp.MustCompile(fmt.Sprintf(`.*"offset": ?%d,.*`, offset))
		read := map[string]bool{
			"mode auto":   slices.Contains(auto, strconv.Itoa(offset)),
			"the policy":  s.send("checked", e, asKey) == nil,
			"the proxy":   annPaysBob.MatchString(s.pollOne(e.format, offset)),
			"the console": annPaysBob.MatchString(line.FindString(downloaded)),
			"consume":     annPaysBob.MatchString(line.FindString(consumed)),
		}
		if !asKey {
			read["mode value_schema_id_prefix"] = slices.Contains(typed, strconv.Itoa(offset))
		}
		for reader, got := range read {
			// A policy also refuses headers that differ.
			if want := e.valid && (reader != "the policy" || len(e.headers) < 2); got != want {
				t.Errorf("%s, %s, as a key %v: %s reads it: %v", e.format, e.name, asKey, reader, got)
			}
		}
	}
	must(t, "", "verify", "t", s.kafka(), catalog, registry)
}

// pollOne returns the proxy's answer for one record of the topic t.
func (s schemaSite) pollOne(format string, offset int) string {
	instance := "/consumers/g/instances/" + format
	s.request("proxy", "/consumers/g", fmt.Sprintf(`{"name":%q,"format":%[1]q,"auto.commit.enable":"false"}`, format)) // unless it exists
	s.request("proxy", instance+"/assignments", `{"partitions":[{"topic":"t","partition":0}]}`)
	s.request("proxy", instance+"/positions", fmt.Sprintf(`{"offsets":[{"topic":"t","partition":0,"offset":%d}]}`, offset))
	return s.request("proxy", instance+"/records?timeout=30000&max_bytes=1", "")
}

// However a key or value names its schema, a mount refuses where that would mean another schema,
// and brings the schema along elsewhere. The language makes no difference to a mount.
func TestMountFindsTheSchemasOfTheCorpus(t *testing.T) {
	t.Parallel()
	bucket := t.TempDir()
	source, conflicting, empty := newSchemaSite(t, bucket), newSchemaSite(t, bucket), newSchemaSite(t, bucket)
	conflicting.register("other", language.Avro, swappedAvro)
	for i, e := range source.corpus() {
		if !e.valid || e.format != "avro" {
			continue
		}
		for _, asKey := range []bool{false, true} {
			topic := fmt.Sprintf("t%d-%v", i, asKey)
			t.Logf("%s, as a key %v", e.name, asKey)
			must(t, "", "topic", "create", topic, "-p1", "--tiered", source.kafka())
			if err := source.send(topic, e, asKey); err != nil {
				t.Fatal(err)
			}
			must(t, "", "topic", "unmount", topic, source.admin())
			conflict := "schema ids that stand for other schemas in this cluster: 1."
			if strings.Contains(e.name, "GUID") {
				conflict = "GUIDs of schemas whose ids or references are taken"
			}
			refused(t, []string{"topic", "mount", topic, conflicting.admin()}, conflict)
			must(t, "", "topic", "mount", topic, empty.admin())
			out := must(t, "", "consume", topic, "--from=earliest", "--format=json", empty.kafka(), "--registry", empty.url("registry"))
			if !annPaysBob.MatchString(strings.ReplaceAll(out, `\"`, `"`)) {
				t.Errorf("after the mount, the record is %s", out)
			}
			must(t, "", "schema", "delete", "T", "--for-good", "--registry", empty.url("registry"))
		}
	}
}

// An unmount whose schemas are too large fails while it can still be canceled.
func TestLargeSchemasStrandNoTopic(t *testing.T) {
	t.Parallel()
	s := newSchemaSite(t, t.TempDir())
	must(t, "", "topic", "create", "t", "-p1", "--tiered", s.kafka())
	const docBytes = 900_000
	for i := range schema.AnswerBytesMax/docBytes + 1 {
		s.register("t-value", language.Avro, fmt.Sprintf(`{"type":"record","name":"T","doc":"%d%s","fields":[]}`, i, strings.Repeat("x", docBytes)))
	}
	refused(t, []string{"topic", "unmount", "t", s.admin()}, "permanently delete versions")
	must(t, "", "topic", "unmount", "t", "--cancel", s.admin())
}

// A mount says so if the new name would change a GUID, and its remedy works.
func TestMountExplainsARenamedReference(t *testing.T) {
	t.Parallel()
	bucket := t.TempDir()
	source, target := newSchemaSite(t, bucket), newSchemaSite(t, bucket)
	register := func(s schemaSite) string {
		s.register("r-key", language.Avro, transferAvro)
		var got struct{ GUID uuid.UUID }
		answer := s.request("registry", "/subjects/r-value/versions",
			fmt.Sprintf(`{"schema":%q,"references":[{"name":"T","subject":"r-key","version":1}]}`, `["null","T"]`))
		if err := json.Unmarshal([]byte(answer), &got); err != nil {
			t.Fatal(err)
		}
		return "\x01" + string(got.GUID[:])
	}
	must(t, "", "topic", "create", "r", "-p2", "--tiered", source.kafka())
	if err := source.send("r", corpusEntry{data: register(source) + "\x00"}, false); err != nil {
		t.Fatal(err)
	}
	must(t, "", "topic", "unmount", "r", source.admin())
	mount := []string{"topic", "mount", "r", "--as=r2", target.admin()}
	refused(t, mount, "--as renames a subject")
	register(target)
	must(t, "", mount...)
}

// After a permanent deletion, no broker goes on with the schema in its cache.
func TestPermanentDeletionReachesAllCaches(t *testing.T) {
	t.Parallel()
	s := schemaSite{brokers: newBrokers(t, 3, 3)}
	s.keys[0]["registry-addr"] = s.host + ".1:8081"
	s.start(0, 1, 2)
	producer, err := kgo.NewClient(kgo.SeedBrokers(strings.Split(s.list("kafka-addr", nil), ",")...),
		kgo.DisableIdempotentWrite(), kgo.RecordPartitioner(kgo.ManualPartitioner()))
	if err != nil {
		t.Fatal(err)
	}
	defer producer.Close()
	id, _ := s.register("T", language.Avro, transferAvro)
	must(t, "", "topic", "create", "t", "-p3", s.kafka(), "-c", topicconfig.PolicyPayload+"=true")
	sendToAll := func(accepted bool) {
		for n := range int32(3) {
			r := &kgo.Record{Topic: "t", Partition: n, Value: []byte(id + "\x06Ann\x06Bob")}
			if err := producer.ProduceSync(t.Context(), r).FirstErr(); (err == nil) != accepted {
				t.Errorf("partition %d: got %v, want it accepted: %v", n, err, accepted)
			}
		}
	}
	sendToAll(true)
	must(t, "", "schema", "delete", "T", "--for-good", "--registry", s.url("registry"))
	sendToAll(false)
}
