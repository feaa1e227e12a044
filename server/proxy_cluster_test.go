package server

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"

	"tidewater/test/testclient"
)

// balancer sends each request to the next broker, like a load balancer without sticky sessions.
type balancer struct {
	t      *testing.T
	urls   []string
	turns  int
	cursor string // the last one that has arrived
}

func (b *balancer) next() testclient.Proxy {
	b.turns++
	return testclient.Proxy{T: b.t, Client: http.DefaultClient, URL: b.urls[b.turns%len(b.urls)]}.As("json").With("Tidewater-Cursor", b.cursor)
}

// persist repeats a request until its answer matches a pattern.
func (b *balancer) persist(call, body, pattern string) {
	b.t.Helper()
	until(b.t, call, func() error {
		if got, _, err := b.next().Try(call, body); !regexp.MustCompile(pattern).MatchString(got) {
			return fmt.Errorf("%s, %v", got, err)
		}
		return nil
	})
}

// produce writes the values [from, to), in requests of 20.
func (b *balancer) produce(from, to int) {
	for ; from < to; from += 20 {
		var batch []string
		for n := from; n < from+20; n++ {
			batch = append(batch, fmt.Sprintf(`{"key":%d,"value":%[1]d}`, n))
		}
		b.persist("POST /topics/t", `{"records":[`+strings.Join(batch, ",")+`]}`, `^200 .*("error_code":null.*){20}`)
	}
}

func (b *balancer) join() {
	b.persist("POST /consumers/g", `{"name":"c","format":"json","auto.offset.reset":"earliest"}`, "^(200|409)")
	b.persist("POST /consumers/g/instances/c/subscription", `{"topics":["t"]}`, "^204")
}

// A consumer sends each request to another of three brokers. Every third response to its polls is
// lost, and its owner is killed right after such a loss. It misses no record, and after the kill it
// continues at the committed offsets.
func TestHTTPConsumerMissesNoRecord(t *testing.T) {
	t.Parallel()
	const records, path = 300, "/consumers/g/instances/c"
	cfgs, b := threeOf(t, testConfig), &balancer{t: t, cursor: "none"}
	for i := range cfgs {
		host, _, _ := net.SplitHostPort(cfgs[i].RPCAddr)
		cfgs[i].ProxyAddr, cfgs[i].AdminAddr, b.urls = host+":9146", host+":9147", append(b.urls, "http://"+host+":9146")
	}
	kids := startChildren(t, cfgs)
	_, adm := openClient(t, kids[0].addr)
	until(t, "the topic is created", func() error {
		if _, err := adm.CreateTopic(t.Context(), 3, 3, nil, "t"); !errors.Is(err, kerr.TopicAlreadyExists) {
			return err
		}
		return nil
	})
	b.produce(0, records-40)
	b.join()

	type polled struct{ Value, Partition, Offset int }
	seen, got, committed := map[int]bool{}, map[polled]bool{}, map[polled]bool{}
	answers, killed, replaced := 0, false, false
	until(t, "all records are seen", func() error {
		answer, header, err := b.next().Try("GET "+path+"/records?count=10", "")
		if strings.HasPrefix(answer, `404 {"error_code":40403`) {
			b.join()
			replaced = killed
		}
		var page []polled
		if json.Unmarshal([]byte(strings.TrimPrefix(answer, "200 ")), &page) != nil || len(page) == 0 {
			return fmt.Errorf("%d records are seen, and the poll returns %s, %v", len(seen), answer, err)
		}
		if answers++; answers%3 == 0 {
			if len(seen) >= records/2 && !killed {
				owner := slices.IndexFunc(cfgs, func(c Config) bool { return ownsAnInstance(t, c) })
				kids[owner].kill()
				b.urls, killed = slices.Delete(b.urls, owner, owner+1), true
				b.produce(records-40, records)
			}
			return errors.New("the response is lost")
		}
		for _, r := range page {
			if seen[r.Value], got[r] = true, true; committed[r] {
				t.Errorf("%+v comes again after its commit", r)
			}
		}
		if b.cursor = header.Get("Tidewater-Cursor"); answers == 7 {
			b.persist("POST "+path+"/offsets", "", "^200")
			committed = maps.Clone(got)
		}
		if len(seen) < records {
			return fmt.Errorf("%d records are seen", len(seen))
		}
		return nil
	})
	if !replaced || len(committed) == 0 {
		t.Errorf("the instance was replaced after the kill: %v; %d records were committed before", replaced, len(committed))
	}
}

func ownsAnInstance(t *testing.T, c Config) bool {
	got, _, _ := testclient.Proxy{T: t, Client: http.DefaultClient, URL: "http://" + c.AdminAddr}.Try("GET /metrics", "")
	return strings.Contains(got, "\ntidewater_proxy_consumers 1\n")
}
