//go:build kubernetes

package kubernetes

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	manyTopics, manyUsers, manySchemas = 1000, 300, 300
	// passEvery is the pause between two idle passes over the contents of a cluster.
	passEvery = 30 * time.Second
	// removalMax bounds the time from the deletion of a User to the end of its login.
	removalMax = 10 * time.Second
	// operatorMemoryMax is the limit of the operator's manifest. This node does not enforce it.
	operatorMemoryMax = 256 << 20
)

// The operator manages a thousand Topics within its memory, and removes a user at once meanwhile.
// The test logs the figures of docs/operations/operator.md.
func TestThousandTopics(t *testing.T) {
	if !strings.Contains(flag.Lookup("test.run").Value.String(), "Thousand") {
		t.Skip("it measures, so it runs alone: make kubernetes ONLY=Thousand")
	}
	c := withOperator(t, "thousand")
	c.put("Cluster", "main", "values: {"+strings.Replace(c.values(thisTag, ""), "memory: 128MiB", "memory: 1GiB", 1)+"}")
	c.await("clusters/main", "Ready")
	c.startShop().stop()
	for _, name := range []string{"during", "after"} {
		c.put("User", name, "cluster: main, password: {secret: shop}")
		c.await("users/"+name, "Ready")
	}
	c.latency("before", func() { time.Sleep(15 * time.Second) })

	c.latency("while the resources are created", func() {
		begin := time.Now()
		c.createMany()
		c.Logf("the API server has all resources after %s", time.Since(begin).Round(time.Second))
		c.Logf("%d resources are not ready", c.unready())
		c.removeUser("during")
		c.until("all resources are ready", func() error {
			n := c.unready()
			return unless(n == 0, "%d are not", n)
		})
		c.Logf("all resources are ready after %s", time.Since(begin).Round(time.Second))
	})

	time.Sleep(15 * time.Second) // a pass that a change has started ends
	const passes = 2
	earlier, err := readAudit()
	c.check(err)
	brokers := c.brokerRequests()
	c.latency("in idle passes", func() { time.Sleep(passes * passEvery) })
	toAPI, toBrokers := map[string]float64{}, c.brokerRequests()
	all, err := readAudit()
	c.check(err)
	for _, r := range all[len(earlier):] {
		toAPI[r.Verb+" "+r.ObjectRef.Resource]++
	}
	for name, count := range brokers {
		toBrokers[name] -= count
	}
	maps.DeleteFunc(toBrokers, func(_ string, count float64) bool { return count == 0 })
	c.Logf("requests in %s, to the API server: %v", passes*passEvery, toAPI)
	c.Logf("requests in %s, to the brokers: %v", passes*passEvery, toBrokers)
	for name, count := range toBrokers {
		if strings.Contains(name, "Describe") && count > 10*passes {
			c.Errorf("%s: %v requests", name, count)
		}
	}
	c.removeUser("after")
	peak := c.operatorMemory()
	if c.Logf("the operator has needed at most %d MiB", peak>>20); peak > operatorMemoryMax {
		c.Error("that is above its limit")
	}
}

// createMany creates the resources at once. Each User has a Secret, and one Schema is as large as
// the definition allows.
func (c cluster) createMany() {
	resource := func(kind string, n int, spec string) {
		name := strings.ToLower(kind)
		c.create(c.resources(name+"s"), "tidewater.dev/v1alpha1", kind, fmt.Sprint(name, "-", n), "spec: {cluster: main, "+spec+"}")
	}
	schema := func(n, fields int) {
		all := make([]string, fields)
		for i := range all {
			all[i] = fmt.Sprintf(`{"name": "field_%06d", "type": "long"}`, i)
		}
		resource("Schema", n, fmt.Sprintf(`compatibility: FULL, schema: '{"type": "record", "name": "R%d", "fields": [%s]}'`, n, strings.Join(all, ",")))
	}
	for n := range manyUsers {
		c.create(c.path("secrets"), "v1", "Secret", fmt.Sprint("user-", n), fmt.Sprintf("stringData: {password: word-%d}", n))
		resource("User", n, fmt.Sprintf("password: {secret: user-%d}, quotas: {producer_byte_rate: 1000000}, "+
			"acls: [{resource: Topic, name: topic-%[1]d, operations: [Read, Write]}]", n))
	}
	for n := range manySchemas - 1 {
		schema(n, 25)
	}
	schema(manySchemas, 3190)
	for n := range manyTopics {
		resource("Topic", n, `partitions: 1, replicas: 3, properties: {retention.ms: "86400000"}`)
	}
}

func (s *site) resources(plural string) string {
	return "/apis/tidewater.dev/v1alpha1/namespaces/" + s.namespace + "/" + plural
}

func (c cluster) unready() (n int) {
	for _, plural := range []string{"topics", "users", "schemas"} {
		var list struct{ Items []object }
		c.check(get(c.resources(plural), &list))
		n += len(slices.DeleteFunc(list.Items, func(o object) bool { return o.isReady() }))
	}
	return n
}

// removeUser deletes a User, and measures when the brokers have lost its password.
func (c cluster) removeUser(name string) {
	k := c.client("admin", c.password())
	defer k.Close()
	exists := func() bool {
		users, err := kadm.NewClient(k).DescribeUserSCRAMs(c.Context(), name)
		return err != nil || len(users[name].CredInfos) > 0
	}
	c.check(unless(exists(), "%s has no password", name))
	begin := time.Now()
	c.check(call(apiClient, "DELETE", "https://127.0.0.1:6443"+c.resources("users/"+name), "Bearer secret", "", new(any)))
	for exists() && time.Since(begin) < patience {
		time.Sleep(250 * time.Millisecond)
	}
	if c.Logf("the user %q is gone after %s", name, time.Since(begin).Round(100*time.Millisecond)); time.Since(begin) > removalMax {
		c.Errorf("that may take at most %s", removalMax)
	}
}

// latency logs how long a producer waits for acks during a step. It sends up to 50 records a
// second, one after the other.
func (c cluster) latency(when string, step func()) {
	k := c.client("shop", "first", kgo.DefaultProduceTopic("orders"), kgo.ProducerLinger(0))
	defer k.Close()
	ctx, stop := context.WithCancel(c.Context())
	defer stop()
	var waits []time.Duration
	var wg sync.WaitGroup
	wg.Go(func() {
		for ; ctx.Err() == nil; time.Sleep(20 * time.Millisecond) {
			begin := time.Now()
			if err := k.ProduceSync(ctx, &kgo.Record{Value: []byte(`{"n": 0}`)}).FirstErr(); err != nil && ctx.Err() == nil {
				c.Errorf("produce: %v", err)
			}
			waits = append(waits, time.Since(begin).Round(100*time.Microsecond))
		}
	})
	step()
	stop()
	wg.Wait()
	slices.Sort(waits)
	n := len(waits)
	if c.Logf("%d acks %s: median %s, 99%% %s, slowest %s", n, when, waits[n/2], waits[n*99/100], waits[n-1]); waits[n-1] > ackWaitMax {
		c.Errorf("an ack may take at most %s", ackWaitMax)
	}
}

// brokerRequests returns how many Kafka requests the brokers have answered, by API.
func (c cluster) brokerRequests() map[string]float64 {
	all := map[string]float64{}
	for id := range 3 {
		response, err := c.http.Get("https://" + c.host(id) + ":9644/metrics")
		c.check(err)
		text, err := io.ReadAll(response.Body)
		c.check(errors.Join(err, response.Body.Close()))
		for _, m := range requestCounter.FindAllStringSubmatch(string(text), -1) {
			count, err := strconv.ParseFloat(m[2], 64)
			c.check(err)
			all[m[1]] += count
		}
	}
	c.check(unless(strings.Contains(fmt.Sprint(all), "Describe"), "no counter has Kafka's requests: %v", all))
	return all
}

var requestCounter = regexp.MustCompile(`(?m)^tidewater_kafka_requests_total\{api="(\w+)"\} (\S+)$`)

// operatorMemory returns the most bytes that the operator's process has had in memory.
func (s *site) operatorMemory() (bytes int) {
	_, peak, _ := strings.Cut(s.operatorFile("status"), "VmHWM:")
	_, err := fmt.Sscan(peak, &bytes)
	s.check(err)
	return bytes << 10
}
