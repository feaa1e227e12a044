package server

import (
	"bufio"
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

	"tidewater/test/testclient"
)

func withProxy(cfg Config) Config {
	cfg.ProxyAddr = "127.0.0.1:0"
	return cfg
}

// Instances share a group, wait for records, and end when idle.
func TestProxyConsumersShareAGroup(t *testing.T) {
	t.Parallel()
	cfg := withProxy(testConfig(t.TempDir()))
	n := openNode(t, cfg)
	n.topic("t", 2, nil)
	p := proxyOf(n).As("binary")
	paths := []string{p.Consumer("g", "a", "", "t"), p.Consumer("g", "b", "", "")}
	p.Want("POST "+paths[1]+"/subscription", `{"topic_pattern":"t.*"}`, "204")
	until(t, "each has one partition", func() error {
		for _, path := range paths {
			p.Want("GET "+path+"/records?timeout=0", "", "200 []")
			if got, _, _ := p.Try("GET "+path+"/assignments", ""); strings.Count(got, `"partition"`) != 1 {
				return fmt.Errorf("%s has %s", path, got)
			}
		}
		return nil
	})
	answers := make(chan string, 1)
	go func() {
		got, _, err := p.Try("GET "+paths[1]+"/records?"+testclient.LongPoll, "")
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
	proxyOf(n).Consumer("g", "idle", "", "")
	until(t, "the idle instance ends", func() error {
		if left := n.metrics().Samples("proxy_consumers")[0].Value; left > 0 {
			return fmt.Errorf("%v instances", left)
		}
		return nil
	})
}

func TestProxyRefusesWebPagesAndExcess(t *testing.T) {
	t.Parallel()
	n := openNode(t, withProxy(testConfig(t.TempDir())))
	n.topic("t", 1, nil)
	p, one := proxyOf(n), `{"records":[{"value":1}]}`
	p.With("Origin", "http://evil.example").Want("POST /topics/t", one, "403")
	p.With("Host", "evil.example").Want("GET /topics/t/partitions/0/records?offset=0", "", "403")
	for _, media := range []string{"text/plain", "application/x-www-form-urlencoded", "multipart/form-data", ""} {
		p.With("Content-Type", media).Want("POST /topics/t", one, "415")
		p.With("Content-Type", media).Want("POST /consumers/g", "{}", "415")
		p.With("Content-Type", media).Want("POST /v3/clusters/"+n.ClusterID()+"/topics/t/records", "{}", "415")
	}
	p.With("Expect", "100-continue").Want("POST /topics/t", strings.Repeat(" ", 9<<20), "413")
	p.Want("POST /topics/t", `{"records":[{}`+strings.Repeat(",{}", 10_000)+`]}`, "413")
	p.Want("POST /topics/t", `{"records":[{"headers":[{"key":""}`+strings.Repeat(`,{"key":""}`, 100_000)+`]}]}`, "413")
	p.Want("POST /topics/t", `{"records":[{"value":`+strings.Repeat("[", 20_000), "400")
	p.Want("GET /topics/t/partitions/0/offsets", "", `200 {"beginning_offset":0,"end_offset":0}`)

	// A large body of unknown length becomes several batches.
	record := `{"value":"` + strings.Repeat("x", 1000) + `"}`
	resp, err := p.Client.Do(p.Request("POST /topics/t", io.MultiReader(strings.NewReader(`{"records":[`+strings.Repeat(record+",", 2999)+record+`]}`))))
	if err != nil {
		t.Fatal(err)
	}
	resp.Body.Close()
	p.Want("GET /topics/t/partitions/0/offsets", "", `200 {"beginning_offset":0,"end_offset":3000}`)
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
	nobody, one := testclient.Proxy{T: t, Client: client, URL: "https://" + n.ProxyAddr()}.As("json"), `{"records":[{"value":1}]}`
	as := func(login string) testclient.Proxy {
		return nobody.With("Authorization", "Basic "+base64.StdEncoding.EncodeToString([]byte(login)))
	}
	admin, her, topics := as("admin:first secret"), as("her:secret"), "/v3/clusters/"+n.ClusterID()+"/topics"
	for _, name := range []string{"hers", "seen", "theirs"} {
		admin.Want("POST "+topics, `{"topic_name":"`+name+`","partitions_count":1}`, "201")
	}
	nobody.Want("GET /topics", "", `401 {"error_code":40101`)
	as("her:guess").Want("GET /topics", "", "401")
	her.Want("GET /topics", "", `200 ["hers","seen"]`)
	her.Want("POST /topics/hers", one, `200 {"offsets":[{"partition":0,`)
	her.Want("POST /topics/seen", one, "403", `"error_code":40301`)
	her.Want("POST /topics/theirs", one, `403 {"error_code":40301`)
	her.Want("GET /topics/seen/partitions/0/records?offset=0", "", "403")
	her.Want("POST /consumers/theirs", "{}", "403")
	her.Want("DELETE "+topics+"/hers", "", "403")
	avro := `{"value_schema":"\"int\"","records":[{"value":1}]}`
	admin.As("avro").Want("POST /topics/hers", avro, "200")
	her.As("avro").Want("POST /topics/hers", avro, "403", "_schemas") // the cache has the schema
	her.As("avro").Want("GET /topics/hers/partitions/0/records?offset=1", "", "403", "_schemas")

	path := her.Consumer("hers", "c", "", "")
	admin.Want("GET "+path+"/assignments", "", `404 {"error_code":40403`)
	her.Want("POST "+path+"/assignments", `{"partitions":[{"topic":"hers","partition":0}]}`, "204")
	for range 10 {
		her.Want("POST "+path+"/offsets", `{"offsets":[{"topic":"hers","partition":0,"offset":0}]}`, "200")
	}
	for i := 1; i < 1000; i++ {
		her.Want("POST /consumers/hers", "{}", map[bool]string{true: "200", false: "429"}[i < cfg.ProxyConsumersMax])
	}
	admin.Consumer("hers", "c", "", "")
	lines := testclient.AwaitEvents(t, k, "User:admin proxy topic.create topic theirs success", "User:her proxy topic.delete topic hers denied",
		"User:admin proxy subject.register-schema subject hers-value success", "User:ANONYMOUS proxy user.login user her denied")
	if resets := strings.Count(strings.Join(lines, "\n"), "User:her proxy group."); resets != 3 {
		t.Errorf("%d events for the commits of one consumer, want its first three:\n%s", resets, strings.Join(lines, "\n"))
	}

	quota := kadm.AlterClientQuotaEntry{Entity: kadm.ClientQuotaEntity{{Type: "user", Name: kmsg.StringPtr("her")}},
		Ops: []kadm.AlterClientQuotaOp{{Key: "producer_byte_rate", Value: 1000}}}
	if _, err := adm.AlterClientQuotas(t.Context(), []kadm.AlterClientQuotaEntry{quota}); err != nil {
		t.Fatal(err)
	}
	her.Want("POST /topics/hers", `{"records":[{"value":"`+strings.Repeat("x", 500_000)+`"}]}`, `200 {"offsets":[{"partition":0,`)
	if wait, _ := strconv.Atoi(her.Want("POST /topics/hers", one, "429", "quota").Get("Retry-After")); wait < 10 {
		t.Errorf("she has to wait for %d s", wait)
	}
	admin.Want("POST /topics/hers", one, `200 {"offsets":[{"partition":0,`)

	// She is deleted before the first record of her stream. The proxy reads after the login.
	conn, err := tls.Dial("tcp", n.ProxyAddr(), &tls.Config{RootCAs: s.pool})
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	fmt.Fprintf(conn, "POST %s/hers/records HTTP/1.1\r\nHost: localhost\r\nAuthorization: %s\r\nContent-Type: application/json\r\n"+
		"Content-Length: 2\r\nExpect: 100-continue\r\nConnection: close\r\n\r\n", topics, her.Headers["Authorization"])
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
	proxyOf(source).As("avro").Want("POST /topics/t", body, "200")
	source.untilInBucket()

	replica := openNode(t, withProxy(w.replicaConfig()))
	p, want := proxyOf(replica).As("avro"), `200 [{"topic":"t","key":null,"value":7,`
	until(t, "the replica has record and schema", func() error {
		if got, _, err := p.Try("GET /topics/t/partitions/0/records?offset=0", ""); !strings.HasPrefix(got, want) {
			return fmt.Errorf("%s, %v", got, err)
		}
		return nil
	})
	path := p.Consumer("g", "c", `,"format":"avro"`, "t")
	p.Want("GET "+path+"/records?"+testclient.LongPoll, "", want)
	p.Want("POST "+path+"/offsets", "", "200")
	p.Want("POST /topics/t", body, "200", `"error_code":50002`, "POLICY_VIOLATION")
	p.Want("POST /v3/clusters/"+replica.ClusterID()+"/topics", `{"topic_name":"new"}`, "400")
}
