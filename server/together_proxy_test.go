package server

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/test/testclient"
)

// The steps of TestFeaturesTogether for the HTTP proxy.

// produceOverHTTP produces through the source's proxy, and checks that the replica's proxy refuses.
func (r *together) produceOverHTTP() bool {
	name, t := r.pick(anyTopic)
	if t == nil {
		return false
	}
	r.say("produce to %s over HTTP", name)
	r.appendRecords(name, t, 1+r.rng.IntN(8), 0, r.sendOverHTTP)
	if t.tiered {
		proxyOf(r.replica).Want("POST /topics/"+name, `{"records":[{"value":1}]}`, "200", `"error_code":50002`)
	}
	return true
}

// sendOverHTTP uses version 3, because only its records can have a timestamp.
func (r *together) sendOverHTTP(records []*kgo.Record) {
	var body strings.Builder
	for _, one := range records {
		fmt.Fprintf(&body, `{"key":{"type":"STRING","data":%q},"value":{"type":"STRING","data":%q},"timestamp":%q}`,
			one.Key, one.Value, one.Timestamp.UTC().Format(time.RFC3339))
	}
	call := "POST /v3/clusters/" + r.source.ClusterID() + "/topics/" + records[0].Topic + "/records"
	got, _, err := proxyOf(r.source).With("Content-Type", "application/json").Try(call, body.String())
	if err != nil || strings.Count(got, `"error_code":200`) != len(records) {
		r.t.Fatalf("%d records are answered with %s, %v", len(records), got, err)
	}
}

// httpRecord is a record in the format binary.
type httpRecord struct {
	Offset int
	Value  []byte
}

// getRecords returns the records of a poll or of a read by offset, and the cursor of a poll.
func getRecords(p testclient.Proxy, path string) (records []httpRecord, cursor string, _ error) {
	got, header, err := p.As("binary").Try("GET "+path, "")
	body, ok := strings.CutPrefix(got, "200 ")
	if err != nil || !ok {
		return nil, "", fmt.Errorf("%s is answered with %s: %w", path, got, err)
	}
	err = json.Unmarshal([]byte(body), &records)
	return records, header.Get("Tidewater-Cursor"), err
}

// consumeOverHTTP lets an operator act while an instance has a record that it has not confirmed.
// The instance of the same name must then continue with that record.
func (r *together) consumeOverHTTP() bool {
	name, t := r.pick(func(t *topicModel) bool { return t.tiered && !t.compacted && len(t.values)-t.start >= 2 })
	if t == nil {
		return false
	}
	group, before := r.name("web"), r.source
	r.say("consume %s over HTTP in group %s", name, group)
	instance := proxyOf(r.source).Consumer(group, "one", "", name)
	poll := func(cursor string, want int) string {
		got, next, err := getRecords(proxyOf(r.source).With("Tidewater-Cursor", cursor), instance+"/records?count=1&"+testclient.LongPoll)
		if err != nil || len(got) != 1 || got[0].Offset != want || string(got[0].Value) != t.values[want] {
			r.t.Fatalf("the poll returns %.200s, %v; want offset %d", fmt.Sprint(got), err, want)
		}
		return next
	}
	cursor := poll("start", t.start)
	proxyOf(r.source).With("Tidewater-Cursor", cursor).Want("POST "+instance+"/offsets", "", "200")
	poll(cursor, t.start+1) // this response is lost
	r.source.flush()
	r.disturb()
	if r.source != before {
		proxyOf(r.source).As("binary").Want("GET "+instance+"/records", "", "404", "40403")
		proxyOf(r.source).Consumer(group, "one", "", name)
	}
	poll(cursor, t.start+1)
	proxyOf(r.source).Want("DELETE "+instance, "", "204")
	return true
}

// checkProxies reads the last record of each topic by its offset, on both clusters.
func (r *together) checkProxies() {
	for _, name := range slices.Sorted(maps.Keys(r.topics)) {
		t := r.topics[name]
		last := len(t.values) - 1
		for _, n := range []*node{r.source, r.replica} {
			if last < t.start || n == r.replica && !t.tiered {
				continue
			}
			r.eventually("the proxy has the last record of "+name, func() error {
				got, _, err := getRecords(proxyOf(n), fmt.Sprintf("/topics/%s/partitions/0/records?offset=%d", name, last))
				return unless(len(got) == 1 && got[0].Offset == last && string(got[0].Value) == t.values[last], fmt.Sprintf("%.200s, %v", fmt.Sprint(got), err))
			})
		}
	}
}
