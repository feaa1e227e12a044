package server

import (
	"bufio"
	"context"
	"crypto/tls"
	"encoding/base64"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// proxyClient sends requests to the HTTP proxy.
type proxyClient struct {
	t       *testing.T
	client  *http.Client
	url     string
	headers map[string]string
}

func withProxy(cfg Config) Config {
	cfg.ProxyAddr = "127.0.0.1:0"
	return cfg
}

func proxyOf(n *node) proxyClient {
	return proxyClient{n.t, http.DefaultClient, "http://" + n.ProxyAddr(), nil}.as("json")
}

// with returns the client with one more header.
func (p proxyClient) with(name, value string) proxyClient {
	headers := map[string]string{}
	for k, v := range p.headers {
		headers[k] = v
	}
	headers[name], p.headers = value, headers
	return p
}

// as returns the client for a format.
func (p proxyClient) as(format string) proxyClient {
	media := "application/vnd.kafka." + format + ".v2+json"
	return p.with("Content-Type", media).with("Accept", media)
}

func (p proxyClient) request(call string, body io.Reader) *http.Request {
	method, path, _ := strings.Cut(call, " ")
	r, err := http.NewRequestWithContext(p.t.Context(), method, p.url+path, body)
	if err != nil {
		p.t.Fatal(err)
	}
	for k, v := range p.headers {
		r.Header.Set(k, v)
	}
	r.Host = p.headers["Host"]
	return r
}

// try sends "METHOD PATH", and returns "STATUS BODY".
func (p proxyClient) try(call, body string) (string, http.Header, error) {
	resp, err := p.client.Do(p.request(call, strings.NewReader(body)))
	if err != nil {
		return "", nil, err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	return fmt.Sprint(resp.StatusCode, " ", string(text)), resp.Header, err
}

// want fails unless the answer begins with the first of the parts, and has the others.
func (p proxyClient) want(call, body string, parts ...string) http.Header {
	p.t.Helper()
	got, header, err := p.try(call, body)
	for i, part := range parts {
		if err != nil || !strings.Contains(got, part) || i == 0 && !strings.HasPrefix(got, part) {
			p.t.Fatalf("%s is answered with %.2000s, %v; want %s", call, got, err, part)
		}
	}
	return header
}

// consumer creates an instance that begins at the earliest offset, and returns its path.
func (p proxyClient) consumer(group, name, options, topic string) string {
	p.t.Helper()
	path := "/consumers/" + group + "/instances/" + name
	p.want("POST /consumers/"+group, fmt.Sprintf(`{"name":%q,"auto.offset.reset":"earliest"%s}`, name, options), "200", p.url+path)
	if topic != "" {
		p.want("POST "+path+"/subscription", `{"topics":["`+topic+`"]}`, "204")
	}
	return path
}

// longPoll is a poll's timeout in tests that expect records.
const longPoll = "timeout=30000"

func TestProxyWritesAndReadsEveryFormat(t *testing.T) {
	t.Parallel()
	n := openNode(t, withProxy(testConfig(t.TempDir())))
	for _, c := range []struct{ format, schema, value, stored string }{
		{"binary", "", `"AP8="`, "\x00\xff"},
		{"json", "", `{"id":9007199254740993,"s":"a b"}`, `{"id":9007199254740993,"s":"a b"}`},
		{"avro", `{"type":"record","name":"R","fields":[{"name":"id","type":["null","long"]}]}`, `{"id":{"long":-2}}`, "\x00\x00\x00\x00\x01\x02\x03"},
		{"jsonschema", `{"type":"object","required":["id"]}`, `{"id":1}`, "\x00\x00\x00\x00\x02" + `{"id":1}`},
		{"protobuf", `syntax = "proto3"; message M { int64 order_id = 1; }`, `{"orderId":"7"}`, "\x00\x00\x00\x00\x03\x00\x08\x07"},
	} {
		n.topic(c.format, 1, nil)
		p, headers := proxyOf(n).as(c.format), `"headers":[{"key":"h","value":"dg=="},{"key":"n","value":null}]`
		p.want("POST /topics/"+c.format, fmt.Sprintf(`{"value_schema":%q, "records": [ {"value": %s, %s}, {"value": null} ]}`, c.schema, c.value, headers),
			`200 {"offsets":[{"partition":0,"offset":0,"error_code":null,"error":null},{"partition":0,"offset":1,`)
		if got, err := n.read(c.format, 0, 0); err != nil || got[0] != c.stored {
			t.Errorf("%s: the topic has %q, %v", c.format, got, err)
		}
		want := fmt.Sprintf(`200 [{"topic":%q,"key":null,"value":%s,"partition":0,"offset":0,%s},`+
			`{"topic":%[1]q,"key":null,"value":null,"partition":0,"offset":1}]`,
			c.format, c.value, headers)
		if next := p.want("GET /topics/"+c.format+"/partitions/0/records?offset=0", "", want).Get("Tidewater-Next-Offset"); next != "2" {
			t.Errorf("%s: the next offset is %s", c.format, next)
		}
		// The first poll has the records.
		p.want("GET "+p.consumer("g", c.format, `,"format":"`+c.format+`"`, c.format)+"/records?"+longPoll, "", want)
	}
	p := proxyOf(n).as("avro")
	p.want("POST /topics/avro", `{"records":[{"value":{}}]}`, `422 {"error_code":42202`)
	p.want("POST /topics/avro", `{"value_schema_id":1,"records":[{"key":1}]}`, `422 {"error_code":42201`)
	p.want("POST /topics/avro", `{"value_schema_id":1,"records":[{"value":{"id":null}},{"value":{"id":1}}]}`, `422 {"error_code":42203`, "records[1]")
	p.want("POST /topics/avro", `{"value_schema":"\"int\"","records":[{"value":1}]}`, `422 {"error_code":42205`)
	p.want("POST /topics/avro", `{"value_schema_id":2,"records":[{"value":1}]}`, `422 {"error_code":42205`)
	p.as("jsonschema").want("POST /topics/jsonschema", `{"value_schema_id":2,"records":[{"value":{}}]}`, `422 {"error_code":42203`)
	p.want("GET /topics/avro/partitions/0/offsets", "", `200 {"beginning_offset":0,"end_offset":2}`)
	p.want("GET /topics/avro/partitions/0/records?offset=3", "", `400 {"error_code":40002`, "out of range")
	p.want("GET /topics/binary/partitions/0/records?offset=0", "", `422 {"error_code":42203`, "offset 0")
	p.want("GET /consumers/g/instances/json/records", "", `406 {"error_code":40601`)
}

func TestProxyReportsEachRecord(t *testing.T) {
	t.Parallel()
	n := openNode(t, withProxy(testConfig(t.TempDir())))
	p := proxyOf(n)
	n.topic("keyed", 7, nil)
	// Java's murmur2 of "foobar" is -790332482, and of "abc" 479470107.
	p.as("binary").want("POST /topics/keyed", `{"records":[{"key":"Zm9vYmFy"},{"key":"YWJj"},{"key":"YWJj","partition":6}]}`, "200",
		fmt.Sprintf(`[{"partition":%d,`, -790332482&0x7fffffff%7), fmt.Sprintf(`},{"partition":%d,`, 479470107%7), `},{"partition":6,`)
	p.want("POST /topics/keyed/partitions/7", `{"records":[{}]}`, `404 {"error_code":40402`)
	p.want("POST /topics/none", `{"records":[{}]}`, `404 {"error_code":40401`)
	p.want("POST /topics/keyed", `{"records":[{"valeu":1}]}`, `422`)
	p.want("GET /topics", "", `200 ["keyed"]`)
	p.want("GET /topics/keyed", "", `200 {"configs":{`, `"cleanup.policy":"delete"`,
		`{"partition":6,"leader":1,"replicas":[{"broker":1,"leader":true,"in_sync":true}]}`)
	p.want("GET /brokers", "", `200 {"brokers":[1]}`)

	n.topic("checked", 1, map[string]string{"tidewater.policy.rules": "positive: value.n > 0", "tidewater.policy.masks": "card: remove",
		"max.message.bytes": "300"})
	long := func(n int) string { return `{"value":{"n":1,"s":"` + strings.Repeat("x", n) + `"}}` }
	p.want("POST /topics/checked", `{"records":[{"value":{"n":1,"card":"4"}},{"value":{"n":0}},`+long(150)+`,`+long(400)+`,`+long(150)+`]}`,
		`200 {"offsets":[{"partition":0,"offset":0,"error_code":null,"error":null},{"partition":null,"offset":null,"error_code":50002`,
		`INVALID_RECORD)"},{"partition":0,"offset":1,`, `MESSAGE_TOO_LARGE)"},{"partition":0,"offset":2,`)
	p.want("GET /topics/checked/partitions/0/records?offset=0&count=1", "", `200 [{"topic":"checked","key":null,"value":{"n":1},"partition":0,"offset":0}]`)
}

func TestProxyCommitsOnlyWhatIsConfirmed(t *testing.T) {
	t.Parallel()
	n := openNode(t, withProxy(testConfig(t.TempDir())))
	n.topic("t", 1, nil)
	p := proxyOf(n)
	p.want("POST /topics/t", `{"records":[{"value":0},{"value":1},{"value":2},{"value":3}]}`, "200")
	poll := func(p proxyClient, path string, value int) proxyClient {
		t.Helper()
		header := p.want("GET "+path+"/records?count=1&"+longPoll, "", fmt.Sprintf(`200 [{"topic":"t","key":null,"value":%d,`, value))
		return p.with("Tidewater-Cursor", header.Get("Tidewater-Cursor"))
	}
	committed := func(p proxyClient, path string, offset int) {
		t.Helper()
		p.want("GET "+path+"/offsets", `{"partitions":[{"topic":"t","partition":0}]}`,
			fmt.Sprintf(`200 {"offsets":[{"topic":"t","partition":0,"offset":%d,`, offset))
	}

	path, fresh := p.consumer("g", "c", `,"format":"json"`, "t"), p.with("Tidewater-Cursor", "none")
	p.want("POST /consumers/g", `{"name":"c"}`, `409 {"error_code":40902`)
	poll(fresh, path, 0) // is lost
	first := poll(fresh, path, 0)
	poll(first, path, 1) // is lost
	first.want("POST "+path+"/offsets", "", "200")
	committed(p, path, 1)
	poll(p, path, 1) // a client that has sent a cursor confirms nothing without one
	second := poll(first, path, 1)
	poll(second, path, 2) // is lost
	second.want("DELETE "+path, "", "204")
	p.want("GET "+path+"/records", "", `404 {"error_code":40403`)

	// A client without cursors.
	path = p.consumer("g", "c", `,"format":"json","auto.commit.enable":false`, "t")
	poll(p, path, 2)
	poll(p, path, 3)
	committed(p, path, 2)
	p.want("POST "+path+"/offsets", "", "200")
	committed(p, path, 4)
	p.want("POST "+path+"/offsets", `{"offsets":[{"topic":"t","partition":0,"offset":0}]}`, "200")
	committed(p, path, 1)
	p.want("POST "+path+"/positions", `{"offsets":[{"topic":"t","partition":0,"offset":2}]}`, "204")
	poll(p, path, 2)
	all := `{"partitions":[{"topic":"t","partition":0}]}`
	p.want("POST "+path+"/positions/beginning", all, "204")
	poll(p, path, 0)
	p.want("POST "+path+"/positions/end", all, "204")
	p.want("GET "+path+"/records?timeout=0", "", "200 []")
	p.want("HEAD "+path+"/records", "", "405")
	p.want("GET "+path+"/subscription", "", `200 {"topics":["t"]}`)
	p.want("POST "+path+"/assignments", all, `409 {"error_code":40903`)
	p.want("DELETE "+path+"/subscription", "", "204")
	p.want("POST "+path+"/positions/end", all, `409 {"error_code":40903`)
	p.want("POST "+path+"/assignments", all, "204")
	p.want("GET "+path+"/assignments", "", "200 "+all)
	poll(p, path, 1)

	// The instance does not follow a new topic of the same name.
	if _, err := n.admin.DeleteTopic(t.Context(), "t"); err != nil {
		t.Fatal(err)
	}
	n.topic("t", 1, nil)
	p.want("GET "+path+"/records?"+longPoll, "", `404 {"error_code":40401`)
}

// A new topic does not get the position in a deleted one. Its consumers would skip records.
func TestProxyCommitsNothingToANewTopicOfTheSameName(t *testing.T) {
	t.Parallel()
	n := openNode(t, withProxy(testConfig(t.TempDir())))
	n.topic("t", 1, nil)
	p, all := proxyOf(n), `{"partitions":[{"topic":"t","partition":0}]}`
	p.want("POST /topics/t", `{"records":[{"value":"old"},{"value":"old"}]}`, "200")
	path := p.consumer("g", "c", `,"format":"json"`, "")
	p.want("POST "+path+"/assignments", all, "204")
	p.want("GET "+path+"/records?"+longPoll, "", "200", `"offset":1`)
	n.delete("t")
	n.topic("t", 1, nil)
	p.want("DELETE "+path, "", "204") // confirms the records, and commits
	p.want("GET "+p.consumer("g", "c", "", "")+"/offsets", all, `200 {"offsets":[]}`)
}

// Instances share a group, wait for records, and end when idle.
func TestProxyConsumersShareAGroup(t *testing.T) {
	t.Parallel()
	cfg := withProxy(testConfig(t.TempDir()))
	n := openNode(t, cfg)
	n.topic("t", 2, nil)
	p := proxyOf(n).as("binary")
	paths := []string{p.consumer("g", "a", "", "t"), p.consumer("g", "b", "", "")}
	p.want("POST "+paths[1]+"/subscription", `{"topic_pattern":"t.*"}`, "204")
	until(t, "each has one partition", func() error {
		for _, path := range paths {
			p.want("GET "+path+"/records?timeout=0", "", "200 []")
			if got, _, _ := p.try("GET "+path+"/assignments", ""); strings.Count(got, `"partition"`) != 1 {
				return fmt.Errorf("%s has %s", path, got)
			}
		}
		return nil
	})
	answers := make(chan string, 1)
	go func() {
		got, _, err := p.try("GET "+paths[1]+"/records?"+longPoll, "")
		answers <- fmt.Sprint(got, err)
	}()
	// It is too large for the room of a poll that waits, and then for the usual room.
	large := strings.Repeat("x", 3<<20)
	k, _ := openClient(t, n.KafkaAddr(), kgo.ProducerBatchCompression(kgo.ZstdCompression()), kgo.ProducerBatchMaxBytes(4<<20),
		kgo.RecordPartitioner(kgo.ManualPartitioner()))
	for partition := range int32(2) {
		if err := k.ProduceSync(t.Context(), &kgo.Record{Topic: "t", Partition: partition, Value: []byte(large)}).FirstErr(); err != nil {
			t.Fatal(err)
		}
	}
	if got := <-answers; !strings.Contains(got, `"value":"`+base64.StdEncoding.EncodeToString([]byte(large))+`"`) {
		t.Errorf("the poll returns %.200s", got)
	}

	cfg = withProxy(testConfig(t.TempDir()))
	cfg.ProxyConsumerIdle = time.Second
	n = openNode(t, cfg)
	proxyOf(n).consumer("g", "idle", "", "")
	until(t, "the idle instance ends", func() error {
		if left := n.metrics().Samples("proxy_consumers")[0].Value; left > 0 {
			return fmt.Errorf("%v instances", left)
		}
		return nil
	})
}

// A leader does not send a batch that the proxy has no room for. The client gets an error, and not
// empty answers for ever.
func TestProxyReportsABatchThatIsTooLarge(t *testing.T) {
	t.Parallel()
	cfg := withProxy(testConfig(t.TempDir()))
	cfg.Memory = 1 << 30 // for the log to take such a batch
	n := openNode(t, cfg)
	n.topic("t", 1, map[string]string{"max.message.bytes": "30000000"})
	k, _ := openClient(t, n.KafkaAddr(), kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.ProducerBatchMaxBytes(30<<20))
	for _, size := range []int{25 << 20, 3 << 20} {
		if err := k.ProduceSync(t.Context(), &kgo.Record{Topic: "t", Value: make([]byte, size)}).FirstErr(); err != nil {
			t.Fatal(err)
		}
	}
	p := proxyOf(n).as("binary")
	p.want("GET /topics/t/partitions/0/records?offset=0", "", `422 {"error_code":42203`, "offset 0", "its batch is too large")
	p.want("GET /topics/t/partitions/0/records?offset=1", "", "200", `AAAA","partition":0,"offset":1}]`)
}

// An instance joins a group whose other member has the classic protocol.
func TestProxyConsumerJoinsAClassicGroup(t *testing.T) {
	t.Parallel()
	n := openNode(t, withProxy(testConfig(t.TempDir())))
	n.topic("t", 2, nil)
	assigned := make(chan struct{}, 100)
	openClient(t, n.KafkaAddr(), kgo.ConsumerGroup("g"), kgo.ConsumeTopics("t"), kgo.HeartbeatInterval(100*time.Millisecond),
		kgo.OnPartitionsAssigned(func(context.Context, *kgo.Client, map[string][]int32) { assigned <- struct{}{} }))
	<-assigned
	p := proxyOf(n).as("binary")
	path := p.consumer("g", "c", "", "t")
	p.want("POST /topics/t", `{"records":[{"partition":0},{"partition":1}]}`, "200")
	p.want("GET "+path+"/records?"+longPoll, "", `200 [{"topic":"t",`)
	if got, _, err := p.try("GET "+path+"/assignments", ""); strings.Count(got, `"partition"`) != 1 {
		t.Errorf("the instance has %s, %v; want one partition", got, err)
	}
}

func TestProxyLeavesOutAbortedRecords(t *testing.T) {
	t.Parallel()
	n := openNode(t, withProxy(testConfig(t.TempDir())))
	n.topic("t", 1, nil)
	k, _ := openClient(t, n.KafkaAddr(), kgo.TransactionalID("x"))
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
	p := proxyOf(n)
	p.want("GET /topics/t/partitions/0/records?offset=0&isolation.level=read_committed&"+longPoll, "",
		`200 [{"topic":"t","key":null,"value":1,"partition":0,"offset":2}]`)
	p.want("GET /topics/t/partitions/0/records?offset=0", "", `200 [{"topic":"t","key":null,"value":0,`, `"offset":2}]`)
}

func TestProxyVersion3(t *testing.T) {
	t.Parallel()
	n := openNode(t, withProxy(testConfig(t.TempDir())))
	p, topics := proxyOf(n).with("Content-Type", "application/json"), "/v3/clusters/"+n.ClusterID()+"/topics"
	p.want("GET /v3/clusters", "", "200", `"cluster_id":"`+n.ClusterID(), p.url+topics)
	p.want("GET /v3/clusters/other/topics", "", "404")
	create := `{"topic_name":"t","partitions_count":2,"configs":[{"name":"retention.ms","value":"5000000"}]}`
	p.want("POST "+topics, create, "201", `"partitions_count":2`, `"replication_factor":1`)
	p.want("POST "+topics, create, `400 {"error_code":40002`)
	p.want("PATCH "+topics+"/t", `{"partitions_count":3}`, "200")
	p.want("GET "+topics, "", "200", `"topic_name":"t"`, `"partitions_count":3`)
	p.want("GET "+topics+"/t/configs/retention.ms", "", "200", `"value":"5000000"`, `"source":"DYNAMIC_TOPIC_CONFIG"`)
	p.want("PUT "+topics+"/t/configs/retention.ms", `{"value":"soon"}`, `400 {"error_code":40002`)
	p.want("POST "+topics+"/t/configs:alter", `{"data":[{"name":"retention.ms","operation":"DELETE"},{"name":"segment.ms","value":"7000000"}]}`, "204")
	p.want("GET "+topics+"/t/configs", "", "200", `"value":"7000000"`)
	p.want("GET "+topics+"/t/configs/retention.ms", "", "200", `"is_default":true`)

	// Each record is answered before the next one is sent.
	body, send := io.Pipe()
	defer send.Close()
	say := func(text string) { go io.WriteString(send, text) }
	say(`{"partition_id":1,"key":{"type":"STRING","data":"}\""},"value":{"type":"AVRO","schema":"\"long\"","data":5},"timestamp":"2020-01-02T03:04:05Z"}`)
	resp, err := p.client.Do(p.request("POST "+topics+"/t/records", body))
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

	p.want("DELETE "+topics+"/t", "", "204")
	p.want("GET "+topics+"/t", "", `404 {"error_code":40403`)
	p.want("POST "+topics+"/t/records", "{}", `200 {"error_code":40403`)
}

func TestProxyRefusesWebPagesAndExcess(t *testing.T) {
	t.Parallel()
	n := openNode(t, withProxy(testConfig(t.TempDir())))
	n.topic("t", 1, nil)
	p, one := proxyOf(n), `{"records":[{"value":1}]}`
	p.with("Origin", "http://evil.example").want("POST /topics/t", one, "403")
	p.with("Host", "evil.example").want("GET /topics/t/partitions/0/records?offset=0", "", "403")
	for _, media := range []string{"text/plain", "application/x-www-form-urlencoded", "multipart/form-data", ""} {
		p.with("Content-Type", media).want("POST /topics/t", one, "415")
		p.with("Content-Type", media).want("POST /consumers/g", "{}", "415")
		p.with("Content-Type", media).want("POST /v3/clusters/"+n.ClusterID()+"/topics/t/records", "{}", "415")
	}
	p.with("Expect", "100-continue").want("POST /topics/t", strings.Repeat(" ", 9<<20), "413")
	p.want("POST /topics/t", `{"records":[{}`+strings.Repeat(",{}", 10_000)+`]}`, "413")
	p.want("POST /topics/t", `{"records":[{"headers":[{"key":""}`+strings.Repeat(`,{"key":""}`, 100_000)+`]}]}`, "413")
	p.want("POST /topics/t", `{"records":[{"value":`+strings.Repeat("[", 20_000), "400")
	p.want("GET /topics/t/partitions/0/offsets", "", `200 {"beginning_offset":0,"end_offset":0}`)

	// A large body of unknown length becomes several batches.
	record := `{"value":"` + strings.Repeat("x", 1000) + `"}`
	resp, err := p.client.Do(p.request("POST /topics/t", io.MultiReader(strings.NewReader(`{"records":[`+strings.Repeat(record+",", 2999)+record+`]}`))))
	if err != nil {
		t.Fatal(err)
	}
	resp.Body.Close()
	p.want("GET /topics/t/partitions/0/offsets", "", `200 {"beginning_offset":0,"end_offset":3000}`)
	until(t, "the memory is free", func() error {
		if used := n.metrics().Samples("proxy_memory_bytes")[0].Value; used != 0 {
			return fmt.Errorf("%v bytes", used)
		}
		return nil
	})
}

func TestProxyHasTheSecurityOfKafka(t *testing.T) {
	t.Parallel()
	s := newSigner(t)
	cfg := withProxy(s.secureConfig())
	cfg.ProxyConsumersMax = 20
	n := openNode(t, cfg)
	k, adm := openClient(t, n.KafkaAddr(), s.as("admin", "first secret")...)
	if _, err := adm.AlterUserSCRAMs(t.Context(), nil,
		[]kadm.UpsertSCRAM{{User: "her", Password: "secret", Iterations: 4096, Mechanism: kadm.ScramSha256}}); err != nil {
		t.Fatal(err)
	}
	rights := func(operations ...kadm.ACLOperation) *kadm.ACLBuilder {
		return kadm.NewACLs().ResourcePatternType(kadm.ACLPatternLiteral).Operations(operations...).Allow("User:her")
	}
	for _, acls := range []*kadm.ACLBuilder{rights(kadm.OpRead, kadm.OpWrite).Topics("hers").Groups("hers"), rights(kadm.OpDescribe).Topics("seen")} {
		if _, err := adm.CreateACLs(t.Context(), acls); err != nil {
			t.Fatal(err)
		}
	}
	client := &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: s.pool}}}
	t.Cleanup(client.CloseIdleConnections)
	nobody, one := proxyClient{t, client, "https://" + n.ProxyAddr(), nil}.as("json"), `{"records":[{"value":1}]}`
	as := func(login string) proxyClient {
		return nobody.with("Authorization", "Basic "+base64.StdEncoding.EncodeToString([]byte(login)))
	}
	admin, her, topics := as("admin:first secret"), as("her:secret"), "/v3/clusters/"+n.ClusterID()+"/topics"
	for _, name := range []string{"hers", "seen", "theirs"} {
		admin.want("POST "+topics, `{"topic_name":"`+name+`","partitions_count":1}`, "201")
	}
	nobody.want("GET /topics", "", `401 {"error_code":40101`)
	as("her:guess").want("GET /topics", "", "401")
	her.want("GET /topics", "", `200 ["hers","seen"]`)
	her.want("POST /topics/hers", one, `200 {"offsets":[{"partition":0,`)
	her.want("POST /topics/seen", one, "403", `"error_code":40301`)
	her.want("POST /topics/theirs", one, `403 {"error_code":40301`)
	her.want("GET /topics/seen/partitions/0/records?offset=0", "", "403")
	her.want("POST /consumers/theirs", "{}", "403")
	her.want("DELETE "+topics+"/hers", "", "403")
	avro := `{"value_schema":"\"int\"","records":[{"value":1}]}`
	admin.as("avro").want("POST /topics/hers", avro, "200")
	her.as("avro").want("POST /topics/hers", avro, "403", "_schemas") // the cache has the schema
	her.as("avro").want("GET /topics/hers/partitions/0/records?offset=1", "", "403", "_schemas")

	path := her.consumer("hers", "c", "", "")
	admin.want("GET "+path+"/assignments", "", `404 {"error_code":40403`)
	her.want("POST "+path+"/assignments", `{"partitions":[{"topic":"hers","partition":0}]}`, "204")
	for range 10 {
		her.want("POST "+path+"/offsets", `{"offsets":[{"topic":"hers","partition":0,"offset":0}]}`, "200")
	}
	for i := 1; i < 1000; i++ {
		her.want("POST /consumers/hers", "{}", map[bool]string{true: "200", false: "429"}[i < cfg.ProxyConsumersMax])
	}
	admin.consumer("hers", "c", "", "")
	lines := awaitEvents(t, k, "User:admin proxy topic.create topic theirs success", "User:her proxy topic.delete topic hers denied",
		"User:admin proxy subject.register-schema subject hers-value success", "User:ANONYMOUS proxy user.login user her denied")
	if resets := strings.Count(strings.Join(lines, "\n"), "User:her proxy group."); resets != 3 {
		t.Errorf("%d events for the commits of one consumer, want its first three:\n%s", resets, strings.Join(lines, "\n"))
	}

	quota := kadm.AlterClientQuotaEntry{Entity: kadm.ClientQuotaEntity{{Type: "user", Name: kmsg.StringPtr("her")}},
		Ops: []kadm.AlterClientQuotaOp{{Key: "producer_byte_rate", Value: 1000}}}
	if _, err := adm.AlterClientQuotas(t.Context(), []kadm.AlterClientQuotaEntry{quota}); err != nil {
		t.Fatal(err)
	}
	her.want("POST /topics/hers", `{"records":[{"value":"`+strings.Repeat("x", 500_000)+`"}]}`, `200 {"offsets":[{"partition":0,`)
	if wait, _ := strconv.Atoi(her.want("POST /topics/hers", one, "429", "quota").Get("Retry-After")); wait < 10 {
		t.Errorf("she has to wait for %d s", wait)
	}
	admin.want("POST /topics/hers", one, `200 {"offsets":[{"partition":0,`)

	// She is deleted before the first record of her stream. The proxy reads after the login.
	conn, err := tls.Dial("tcp", n.ProxyAddr(), &tls.Config{RootCAs: s.pool})
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	fmt.Fprintf(conn, "POST %s/hers/records HTTP/1.1\r\nHost: localhost\r\nAuthorization: %s\r\nContent-Type: application/json\r\n"+
		"Content-Length: 2\r\nExpect: 100-continue\r\nConnection: close\r\n\r\n", topics, her.headers["Authorization"])
	answers := bufio.NewReader(conn)
	if line, err := answers.ReadString('\n'); !strings.Contains(line, "100 Continue") {
		t.Fatal(line, err)
	}
	if _, err := adm.AlterUserSCRAMs(t.Context(), []kadm.DeleteSCRAM{{User: "her", Mechanism: kadm.ScramSha256}}, nil); err != nil {
		t.Fatal(err)
	}
	fmt.Fprint(conn, "{}")
	if rest, err := io.ReadAll(answers); !strings.Contains(string(rest), `"error_code":40101`) {
		t.Errorf("the stream of a deleted user is answered with %s, %v", rest, err)
	}
}

func TestProxyOnAReadReplica(t *testing.T) {
	w := newWorld(t)
	source := openNode(t, withProxy(w.config()))
	source.topic("t", 1, tiered())
	body := `{"value_schema":"\"int\"","records":[{"value":7}]}`
	proxyOf(source).as("avro").want("POST /topics/t", body, "200")
	source.untilInBucket()

	replica := openNode(t, withProxy(w.replicaConfig()))
	p, want := proxyOf(replica).as("avro"), `200 [{"topic":"t","key":null,"value":7,`
	until(t, "the replica has record and schema", func() error {
		if got, _, err := p.try("GET /topics/t/partitions/0/records?offset=0", ""); !strings.HasPrefix(got, want) {
			return fmt.Errorf("%s, %v", got, err)
		}
		return nil
	})
	path := p.consumer("g", "c", `,"format":"avro"`, "t")
	p.want("GET "+path+"/records?"+longPoll, "", want)
	p.want("POST "+path+"/offsets", "", "200")
	p.want("POST /topics/t", body, "200", `"error_code":50002`, "POLICY_VIOLATION")
	p.want("POST /v3/clusters/"+replica.ClusterID()+"/topics", `{"topic_name":"new"}`, "400")
}
