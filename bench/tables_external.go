package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/catalog/glue/gluetest"
	"tidewater/internal/devenv/launch"
	"tidewater/internal/devenv/run"
	"tidewater/internal/topicconfig"
)

// externalCatalogLag is the default target lag in an external catalog. All rows have it.
const externalCatalogLag = time.Minute

// tablesElsewhere runs the figure elsewhere: the load of the figure tables, before, during and
// after an outage of another catalog. Tables in the cluster's own catalog are the comparison.
func tablesElsewhere(ctx context.Context, b *bench) (err error) {
	for _, kind := range []string{"own", "external", "published"} {
		if b.wants("elsewhere") || b.wants("elsewhere-"+kind) {
			err = errors.Join(err, (&externalCatalogRun{kind: kind}).run(ctx, b, b.tableCounts[len(b.tableCounts)-1]))
		}
	}
	return err
}

// externalCatalogRun is a broker with many topics, and the gateway to its other catalog.
type externalCatalogRun struct {
	quietTopics
	kind string
	next http.Handler
	away atomic.Bool
	// requests counts those that reach the gateway.
	requests atomic.Int64
}

// ServeHTTP implements http.Handler.
func (e *externalCatalogRun) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if e.requests.Add(1); e.away.Load() {
		http.Error(w, "the catalog is down", http.StatusBadGateway)
		return
	}
	e.next.ServeHTTP(w, r)
}

func (e *externalCatalogRun) run(ctx context.Context, b *bench, count int) (err error) {
	if e.w, err = b.newWorld(); err != nil {
		return err
	}
	gateway := httptest.NewUnstartedServer(e)
	defer gateway.Close()
	defer e.w.close(&err)
	if err := e.start(ctx, gateway); err != nil {
		return err
	}
	defer e.k.Close()
	if err := e.create(ctx, count); err != nil {
		return err
	}
	phases := []string{"at first", "at rest", "during an outage", "after it"}
	if e.kind == "own" {
		phases = phases[:2]
	}
	for i, phase := range phases {
		e.away.Store(i == 2)
		if err := e.measurePhase(ctx, phase); err != nil {
			return fmt.Errorf("%s tables, %s: %w", e.kind, phase, err)
		}
	}
	return nil
}

// start runs the store, the other catalog and the broker. A second broker is the REST catalog.
func (e *externalCatalogRun) start(ctx context.Context, gateway *httptest.Server) (err error) {
	w := e.w
	if w.bucketDir, err = os.MkdirTemp(w.b.memoryDir, "tidewater-bench-"); err != nil {
		return err
	}
	if _, err := w.store(ctx); err != nil {
		return err
	}
	keys := filepath.Join(w.dir, "keys.yaml")
	if err := os.WriteFile(keys, fmt.Appendf(nil, "{access-key: %s, secret-key: %s}", launch.AccessKey, launch.SecretKey), 0o600); err != nil {
		return err
	}
	kind := "glue"
	if e.next = gluetest.NewHandler(); e.kind == "external" {
		port, err := run.FreePorts(1)
		if err != nil {
			return err
		}
		theirs := launch.Broker{Command: "broker", DataDir: filepath.Join(w.dir, "theirs"), Kafka: w.ports.replicaKafka, Admin: w.ports.replicaAdmin,
			Catalog: run.Loopback(port), Flags: append(launch.BucketFlags(launch.BucketURL(w.endpoint, "/theirs")), "--registry-addr", "")}
		if _, err := w.processes.StartBroker(ctx, "catalog", theirs); err != nil {
			return err
		}
		proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: theirs.Catalog})
		proxy.Transport = &http.Transport{MaxIdleConnsPerHost: loadsAtOnce}
		kind, e.next = "rest", proxy
	}
	gateway.Start()
	entries := fmt.Sprintf("[{name: other, type: %s, uri: %q, region: us-east-1, namespaces: [topics], keys-file: %q}]", kind, gateway.URL, keys)
	ours := w.dev("node").With("--bucket", launch.BucketURL(w.endpoint, "/ours"), "--external-catalogs", entries)
	if e.node, err = w.processes.StartBroker(ctx, "broker", ours); err != nil {
		return err
	}
	e.k, err = w.client(kgo.ProducerLinger(5*time.Millisecond), kgo.RecordDeliveryTimeout(manyTimeout))
	return err
}

func (e *externalCatalogRun) create(ctx context.Context, count int) error {
	configs := map[string]*string{"remote.storage.enable": new("true"), topicconfig.TableMode: new("key_value"),
		topicconfig.TargetLag: new(fmt.Sprint(externalCatalogLag.Milliseconds()))}
	if property, ok := map[string]string{"external": topicconfig.TableCatalog, "published": topicconfig.TablePublish}[e.kind]; ok {
		configs[property] = new("other")
	}
	e.acked = make([]atomic.Int64, count)
	for i := range count {
		e.names = append(e.names, fmt.Sprintf("quiet%d", i))
	}
	admin := kadm.NewClient(e.k)
	admin.SetTimeoutMillis(int32(manyTimeout.Milliseconds()))
	began := time.Now()
	for names := range slices.Chunk(e.names, 100) {
		answers, err := admin.CreateTopics(ctx, quietPartitions, 1, configs, names...)
		if err = errors.Join(err, answers.Error()); err != nil {
			return fmt.Errorf("create the topics: %w", err)
		}
	}
	say("created %d topics in %s", count, time.Since(began).Round(time.Second))
	return nil
}

func (e *externalCatalogRun) measurePhase(ctx context.Context, phase string) error {
	say("measuring %d %s tables, %s", len(e.names), e.kind, phase)
	e.requests.Store(0)
	q, err := e.measure(ctx, e.w.b.runFor())
	if err != nil {
		return err
	}
	r := newResult("elsewhere", "%d %s tables, %s", len(e.names), e.kind, phase)
	r.add("ack p50", "ms", percentile(q.acksMs, 50)).add("p99", "ms", percentile(q.acksMs, 99))
	r.add("broker", "cores", q.cores).add("resident", "MB", q.resident/1e6).add("", "commits/s", q.commits)
	r.add("to the cluster's bucket", "requests/s", q.requests).add("to the catalog", "requests/s", float64(e.requests.Load())/q.cpuUsage.took.Seconds())
	after, err := launch.Metrics(ctx, e.w.ports.admin)
	failing, lag := after["tidewater_tables_failing"], 0.0
	for name, value := range after {
		if strings.HasPrefix(name, "tidewater_table_publication_failing_seconds{") {
			failing++
		} else if strings.HasPrefix(name, "tidewater_table_lag_seconds{") {
			lag = max(lag, value)
		}
	}
	r.add("at the end, failing", "tables", failing).add("in", "problems", after[`tidewater_problems{kind="table"}`]).add("highest lag", "s", lag)
	return errors.Join(err, e.w.b.results.add(q.cpuUsage.addOther(r)))
}
