package integration

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/test/testclient"
)

func TestProxyWritesAndReadsEveryFormat(t *testing.T) {
	t.Parallel()
	n := start(t)
	for _, c := range []struct{ format, schema, value, stored string }{
		{"binary", "", `"AP8="`, "\x00\xff"},
		{"json", "", `{"id":9007199254740993,"s":"a b"}`, `{"id":9007199254740993,"s":"a b"}`},
		{"avro", `{"type":"record","name":"R","fields":[{"name":"id","type":["null","long"]}]}`, `{"id":{"long":-2}}`, "\x00\x00\x00\x00\x01\x02\x03"},
		{"jsonschema", `{"type":"object","required":["id"]}`, `{"id":1}`, "\x00\x00\x00\x00\x02" + `{"id":1}`},
		{"protobuf", `syntax = "proto3"; message M { int64 order_id = 1; }`, `{"orderId":"7"}`, "\x00\x00\x00\x00\x03\x00\x08\x07"},
	} {
		n.topic(c.format, 1, nil)
		p, headers := n.proxy().As(c.format), `"headers":[{"key":"h","value":"dg=="},{"key":"n","value":null}]`
		p.Want("POST /topics/"+c.format, fmt.Sprintf(`{"value_schema":%q, "records": [ {"value": %s, %s}, {"value": null} ]}`, c.schema, c.value, headers),
			`200 {"offsets":[{"partition":0,"offset":0,"error_code":null,"error":null},{"partition":0,"offset":1,`)
		if got, err := n.Read(c.format, 0, 0); err != nil || got[0] != c.stored {
			t.Errorf("%s: the topic has %q, %v", c.format, got, err)
		}
		want := fmt.Sprintf(`200 [{"topic":%q,"key":null,"value":%s,"partition":0,"offset":0,%s},`+
			`{"topic":%[1]q,"key":null,"value":null,"partition":0,"offset":1}]`,
			c.format, c.value, headers)
		if next := p.Want("GET /topics/"+c.format+"/partitions/0/records?offset=0", "", want).Get("Tidewater-Next-Offset"); next != "2" {
			t.Errorf("%s: the next offset is %s", c.format, next)
		}
		// The first poll has the records.
		p.Want("GET "+p.Consumer("g", c.format, `,"format":"`+c.format+`"`, c.format)+"/records?"+testclient.LongPoll, "", want)
	}
	p := n.proxy().As("avro")
	p.Want("POST /topics/avro", `{"records":[{"value":{}}]}`, `422 {"error_code":42202`)
	p.Want("POST /topics/avro", `{"value_schema_id":1,"records":[{"key":1}]}`, `422 {"error_code":42201`)
	p.Want("POST /topics/avro", `{"value_schema_id":1,"records":[{"value":{"id":null}},{"value":{"id":1}}]}`, `422 {"error_code":42203`, "records[1]")
	p.Want("POST /topics/avro", `{"value_schema":"\"int\"","records":[{"value":1}]}`, `422 {"error_code":42205`)
	p.Want("POST /topics/avro", `{"value_schema_id":2,"records":[{"value":1}]}`, `422 {"error_code":42205`)
	p.As("jsonschema").Want("POST /topics/jsonschema", `{"value_schema_id":2,"records":[{"value":{}}]}`, `422 {"error_code":42203`)
	p.Want("GET /topics/avro/partitions/0/offsets", "", `200 {"beginning_offset":0,"end_offset":2}`)
	p.Want("GET /topics/avro/partitions/0/records?offset=3", "", `400 {"error_code":40002`, "out of range")
	p.Want("GET /topics/binary/partitions/0/records?offset=0", "", `422 {"error_code":42203`, "offset 0")
	p.Want("GET /consumers/g/instances/json/records", "", `406 {"error_code":40601`)
}

func TestProxyReportsEachRecord(t *testing.T) {
	t.Parallel()
	n := start(t)
	p := n.proxy()
	n.topic("keyed", 7, nil)
	// Java's murmur2 of "foobar" is -790332482, and of "abc" 479470107.
	p.As("binary").Want("POST /topics/keyed", `{"records":[{"key":"Zm9vYmFy"},{"key":"YWJj"},{"key":"YWJj","partition":6}]}`, "200",
		fmt.Sprintf(`[{"partition":%d,`, -790332482&0x7fffffff%7), fmt.Sprintf(`},{"partition":%d,`, 479470107%7), `},{"partition":6,`)
	p.Want("POST /topics/keyed/partitions/7", `{"records":[{}]}`, `404 {"error_code":40402`)
	p.Want("POST /topics/none", `{"records":[{}]}`, `404 {"error_code":40401`)
	p.Want("POST /topics/keyed", `{"records":[{"valeu":1}]}`, `422`)
	p.Want("GET /topics", "", `200 ["keyed"]`)
	p.Want("GET /topics/keyed", "", `200 {"configs":{`, `"cleanup.policy":"delete"`,
		`{"partition":6,"leader":1,"replicas":[{"broker":1,"leader":true,"in_sync":true}]}`)
	p.Want("GET /brokers", "", `200 {"brokers":[1]}`)

	n.topic("checked", 1, map[string]string{"tidewater.policy.rules": "positive: value.n > 0", "tidewater.policy.masks": "card: remove",
		"max.message.bytes": "300"})
	long := func(n int) string { return `{"value":{"n":1,"s":"` + strings.Repeat("x", n) + `"}}` }
	p.Want("POST /topics/checked", `{"records":[{"value":{"n":1,"card":"4"}},{"value":{"n":0}},`+long(150)+`,`+long(400)+`,`+long(150)+`]}`,
		`200 {"offsets":[{"partition":0,"offset":0,"error_code":null,"error":null},{"partition":null,"offset":null,"error_code":50002`,
		`INVALID_RECORD)"},{"partition":0,"offset":1,`, `MESSAGE_TOO_LARGE)"},{"partition":0,"offset":2,`)
	p.Want("GET /topics/checked/partitions/0/records?offset=0&count=1", "", `200 [{"topic":"checked","key":null,"value":{"n":1},"partition":0,"offset":0}]`)
}

func TestProxyCommitsOnlyWhatIsConfirmed(t *testing.T) {
	t.Parallel()
	n := start(t)
	n.topic("t", 1, nil)
	p := n.proxy()
	p.Want("POST /topics/t", `{"records":[{"value":0},{"value":1},{"value":2},{"value":3}]}`, "200")
	poll := func(p testclient.Proxy, path string, value int) testclient.Proxy {
		t.Helper()
		header := p.Want("GET "+path+"/records?count=1&"+testclient.LongPoll, "", fmt.Sprintf(`200 [{"topic":"t","key":null,"value":%d,`, value))
		return p.With("Tidewater-Cursor", header.Get("Tidewater-Cursor"))
	}
	committed := func(p testclient.Proxy, path string, offset int) {
		t.Helper()
		p.Want("GET "+path+"/offsets", `{"partitions":[{"topic":"t","partition":0}]}`,
			fmt.Sprintf(`200 {"offsets":[{"topic":"t","partition":0,"offset":%d,`, offset))
	}

	path, fresh := p.Consumer("g", "c", `,"format":"json"`, "t"), p.With("Tidewater-Cursor", "none")
	p.Want("POST /consumers/g", `{"name":"c"}`, `409 {"error_code":40902`)
	poll(fresh, path, 0) // is lost
	first := poll(fresh, path, 0)
	poll(first, path, 1) // is lost
	first.Want("POST "+path+"/offsets", "", "200")
	committed(p, path, 1)
	poll(p, path, 1) // a client that has sent a cursor confirms nothing without one
	second := poll(first, path, 1)
	poll(second, path, 2) // is lost
	second.Want("DELETE "+path, "", "204")
	p.Want("GET "+path+"/records", "", `404 {"error_code":40403`)

	// A client without cursors.
	path = p.Consumer("g", "c", `,"format":"json","auto.commit.enable":false`, "t")
	poll(p, path, 2)
	poll(p, path, 3)
	committed(p, path, 2)
	p.Want("POST "+path+"/offsets", "", "200")
	committed(p, path, 4)
	p.Want("POST "+path+"/offsets", `{"offsets":[{"topic":"t","partition":0,"offset":0}]}`, "200")
	committed(p, path, 1)
	p.Want("POST "+path+"/positions", `{"offsets":[{"topic":"t","partition":0,"offset":2}]}`, "204")
	poll(p, path, 2)
	all := `{"partitions":[{"topic":"t","partition":0}]}`
	p.Want("POST "+path+"/positions/beginning", all, "204")
	poll(p, path, 0)
	p.Want("POST "+path+"/positions/end", all, "204")
	p.Want("GET "+path+"/records?timeout=0", "", "200 []")
	p.Want("HEAD "+path+"/records", "", "405")
	p.Want("GET "+path+"/subscription", "", `200 {"topics":["t"]}`)
	p.Want("POST "+path+"/assignments", all, `409 {"error_code":40903`)
	p.Want("DELETE "+path+"/subscription", "", "204")
	p.Want("POST "+path+"/positions/end", all, `409 {"error_code":40903`)
	p.Want("POST "+path+"/assignments", all, "204")
	p.Want("GET "+path+"/assignments", "", "200 "+all)
	poll(p, path, 1)

	// The instance does not follow a new topic of the same name.
	if _, err := n.Admin.DeleteTopic(t.Context(), "t"); err != nil {
		t.Fatal(err)
	}
	n.topic("t", 1, nil)
	p.Want("GET "+path+"/records?"+testclient.LongPoll, "", `404 {"error_code":40401`)
}

// A new topic does not get the position in a deleted one. Its consumers would skip records.
func TestProxyCommitsNothingToANewTopicOfTheSameName(t *testing.T) {
	t.Parallel()
	n := start(t)
	n.topic("t", 1, nil)
	p, all := n.proxy(), `{"partitions":[{"topic":"t","partition":0}]}`
	p.Want("POST /topics/t", `{"records":[{"value":"old"},{"value":"old"}]}`, "200")
	path := p.Consumer("g", "c", `,"format":"json"`, "")
	p.Want("POST "+path+"/assignments", all, "204")
	p.Want("GET "+path+"/records?"+testclient.LongPoll, "", "200", `"offset":1`)
	n.Delete("t")
	n.topic("t", 1, nil)
	p.Want("DELETE "+path, "", "204") // confirms the records, and commits
	p.Want("GET "+p.Consumer("g", "c", "", "")+"/offsets", all, `200 {"offsets":[]}`)
}

// A leader does not send a batch that the proxy has no room for. The client gets an error, and not
// empty answers for ever.
func TestProxyReportsABatchThatIsTooLarge(t *testing.T) {
	t.Parallel()
	n := start(t, set("memory", "2GiB")) // for the log to take such a batch
	n.topic("t", 1, map[string]string{"max.message.bytes": "30000000"})
	k, _ := testclient.Open(t, n.KafkaAddr(), kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.ProducerBatchMaxBytes(30<<20))
	for _, size := range []int{25 << 20, 3 << 20} {
		if err := k.ProduceSync(t.Context(), &kgo.Record{Topic: "t", Value: make([]byte, size)}).FirstErr(); err != nil {
			t.Fatal(err)
		}
	}
	p := n.proxy().As("binary")
	p.Want("GET /topics/t/partitions/0/records?offset=0", "", `422 {"error_code":42203`, "offset 0", "its batch is too large")
	p.Want("GET /topics/t/partitions/0/records?offset=1", "", "200", `AAAA","partition":0,"offset":1}]`)
}

// An instance joins a group whose other member has the classic protocol.
func TestProxyConsumerJoinsAClassicGroup(t *testing.T) {
	t.Parallel()
	n := start(t)
	n.topic("t", 2, nil)
	assigned := make(chan struct{}, 100)
	testclient.Open(t, n.KafkaAddr(), kgo.ConsumerGroup("g"), kgo.ConsumeTopics("t"), kgo.HeartbeatInterval(100*time.Millisecond),
		kgo.OnPartitionsAssigned(func(context.Context, *kgo.Client, map[string][]int32) { assigned <- struct{}{} }))
	<-assigned
	p := n.proxy().As("binary")
	path := p.Consumer("g", "c", "", "t")
	p.Want("POST /topics/t", `{"records":[{"partition":0},{"partition":1}]}`, "200")
	p.Want("GET "+path+"/records?"+testclient.LongPoll, "", `200 [{"topic":"t",`)
	if got, _, err := p.Try("GET "+path+"/assignments", ""); strings.Count(got, `"partition"`) != 1 {
		t.Errorf("the instance has %s, %v; want one partition", got, err)
	}
}

func TestProxyLeavesOutAbortedRecords(t *testing.T) {
	t.Parallel()
	n := start(t)
	n.topic("t", 1, nil)
	k, _ := testclient.Open(t, n.KafkaAddr(), kgo.TransactionalID("x"))
	for i, end := range []kgo.TransactionEndTry{kgo.TryAbort, kgo.TryCommit} {
		if err := k.BeginTransaction(); err != nil {
			t.Fatal(err)
		}
		if err := k.ProduceSync(t.Context(), &kgo.Record{Topic: "t", Value: []byte(strconv.Itoa(i))}).FirstErr(); err != nil {
			t.Fatal(err)
		}
		if err := k.EndTransaction(t.Context(), end); err != nil {
			t.Fatal(err)
		}
	}
	p := n.proxy()
	p.Want("GET /topics/t/partitions/0/records?offset=0&isolation.level=read_committed&"+testclient.LongPoll, "",
		`200 [{"topic":"t","key":null,"value":1,"partition":0,"offset":2}]`)
	p.Want("GET /topics/t/partitions/0/records?offset=0", "", `200 [{"topic":"t","key":null,"value":0,`, `"offset":2}]`)
}

func TestProxyVersion3(t *testing.T) {
	t.Parallel()
	n := start(t)
	p, topics := n.proxy().With("Content-Type", "application/json"), "/v3/clusters/"+n.clusterID()+"/topics"
	p.Want("GET /v3/clusters", "", "200", `"cluster_id":"`+n.clusterID(), p.URL+topics)
	p.Want("GET /v3/clusters/other/topics", "", "404")
	create := `{"topic_name":"t","partitions_count":2,"configs":[{"name":"retention.ms","value":"5000000"}]}`
	p.Want("POST "+topics, create, "201", `"partitions_count":2`, `"replication_factor":1`)
	p.Want("POST "+topics, create, `400 {"error_code":40002`)
	p.Want("PATCH "+topics+"/t", `{"partitions_count":3}`, "200")
	p.Want("GET "+topics, "", "200", `"topic_name":"t"`, `"partitions_count":3`)
	p.Want("GET "+topics+"/t/configs/retention.ms", "", "200", `"value":"5000000"`, `"source":"DYNAMIC_TOPIC_CONFIG"`)
	p.Want("PUT "+topics+"/t/configs/retention.ms", `{"value":"soon"}`, `400 {"error_code":40002`)
	p.Want("POST "+topics+"/t/configs:alter", `{"data":[{"name":"retention.ms","operation":"DELETE"},{"name":"segment.ms","value":"7000000"}]}`, "204")
	p.Want("GET "+topics+"/t/configs", "", "200", `"value":"7000000"`)
	p.Want("GET "+topics+"/t/configs/retention.ms", "", "200", `"is_default":true`)

	// Each record is answered before the next one is sent.
	body, send := io.Pipe()
	defer send.Close()
	say := func(text string) { go io.WriteString(send, text) }
	say(`{"partition_id":1,"key":{"type":"STRING","data":"}\""},"value":{"type":"AVRO","schema":"\"long\"","data":5},"timestamp":"2020-01-02T03:04:05Z"}`)
	resp, err := p.Client.Do(p.Request("POST "+topics+"/t/records", body))
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	lines := bufio.NewReader(resp.Body)
	hear := func(want string) {
		t.Helper()
		if line, err := lines.ReadString('\n'); !strings.Contains(line, want) {
			t.Fatalf("the stream answers %.500s, %v; want %s", line, err, want)
		}
	}
	hear(`"offset":0,"timestamp":"2020-01-02T03:04:05Z","key":{"type":"STRING","size":2},"value":{"type":"AVRO","size":6,"subject":"t-value","schema_id":1,`)
	say(`{"value":{"data":"no long"}} {"partition_id":1,"value":{"data":6}}`)
	hear(`{"error_code":400,`)
	hear(`"offset":1,`)
	say(`{"partition_id":1,"value":{"type":"JSON","data":"` + strings.Repeat("x", 500_000) + `"}}` + strings.Repeat(`{"partition_id":1}`+"\n", 2000))
	for offset := range 2001 {
		hear(fmt.Sprintf(`"offset":%d,`, offset+2))
	}
	say("GET / HTTP/1.1\r\nHost: localhost\r\n\r\n")
	hear("want a JSON object")
	if rest, _ := io.ReadAll(lines); len(rest) > 0 {
		t.Errorf("the stream goes on with %s", rest)
	}

	p.Want("DELETE "+topics+"/t", "", "204")
	p.Want("GET "+topics+"/t", "", `404 {"error_code":40403`)
	p.Want("POST "+topics+"/t/records", "{}", `200 {"error_code":40403`)
}

// Long errors split the records that have arrived together into several steps.
func TestStreamAnswersEachRecordAmongLongErrors(t *testing.T) {
	t.Parallel()
	n := start(t)
	n.topic("t", 1, nil)
	const pairs = 600
	body := strings.Repeat(`{"`+strings.Repeat("x", 100)+`":1}{}`, pairs)
	got, _, err := n.proxy().With("Content-Type", "application/json").Try("POST /v3/clusters/"+n.clusterID()+"/topics/t/records", body)
	lines := strings.Split(strings.TrimSpace(got), "\n")
	if err != nil || len(lines) != 2*pairs {
		t.Fatalf("%d lines: %v", len(lines), err)
	}
	for i := range pairs {
		if !strings.Contains(lines[2*i], "xxx") || !strings.Contains(lines[2*i+1], fmt.Sprintf(`"offset":%d,`, i)) {
			t.Fatalf("pair %d is answered with %q", i, lines[2*i:2*i+2])
		}
	}
}
