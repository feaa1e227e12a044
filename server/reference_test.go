package server

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"tidewater/broker/admin"
	"tidewater/broker/bucket"
	"tidewater/broker/bucket/moving"
	"tidewater/broker/coordinatorhost"
	"tidewater/broker/membership"
	"tidewater/broker/peer"
	"tidewater/broker/replicas"
	"tidewater/broker/tables"
	"tidewater/internal/limit/memory"
	"tidewater/internal/objstore/storemeter"
	"tidewater/internal/reference"
	"tidewater/readreplica/follower"
)

// Shows that the reference page lists every metric.
func TestReferenceOfMetrics(t *testing.T) {
	// This broker has everything that has metrics. Nobody reads their values, so nothing has to run.
	b := &Broker{member: &membership.Member{Network: &peer.Network{}}, dataDirs: &replicas.Dirs{}, partitions: &replicas.Set{},
		coordinators: &coordinatorhost.Coordinators{}, bucket: &bucket.Bucket{}, buckets: &moving.Buckets{}, tables: &tables.Tables{},
		replica: &follower.Follower{}, memory: memory.New(memory.TotalMin, nil),
		took: admin.NewDurations(), meter: storemeter.New(), cfg: Default()}
	b.cfg.Bucket, b.cfg.SASLMechanisms = "s3://any", []string{"GSSAPI"}
	described := regexp.MustCompile(`fqName: "([^"]+)", help: "([^"]*)", (?:unit: "", )?constLabels: {}, variableLabels: {([^}]*)}`)
	type row struct{ name, kind, labels, help string }
	var rows []row
	add := func(kind string, d *prometheus.Desc) {
		m := described.FindStringSubmatch(d.String())
		if m == nil {
			t.Fatalf("unknown form of a description: %s", d)
		}
		labels := ""
		if m[3] != "" {
			labels = "`" + strings.ReplaceAll(m[3], ",", "`, `") + "`"
		}
		rows = append(rows, row{m[1], kind, labels, m[2]})
	}
	for _, b.role = range []role{b.writable(), b.readReplica(), b.rehearsal()} {
		b.components = slices.Concat(b.listComponents())
		for _, f := range b.metrics() {
			add(map[prometheus.ValueType]string{prometheus.CounterValue: "counter", prometheus.GaugeValue: "gauge"}[f.Kind], f.Desc)
		}
	}
	for _, h := range []*prometheus.HistogramVec{b.took.Requests, b.took.Flushes, b.meter.Seconds} {
		descs := make(chan *prometheus.Desc, 1)
		h.Describe(descs)
		add("histogram", <-descs)
	}
	slices.SortFunc(rows, func(a, b row) int { return strings.Compare(a.name, b.name) })
	var page strings.Builder
	page.WriteString(`# Metrics

This page is made from the code by ` + "`make reference`" + `. Every broker serves its metrics for Prometheus at ` + "`/metrics`" + ` of its admin address.
[Monitor a cluster](../operations/monitoring.md) shows which of them to watch, and the alerts.

| metric | type | labels | meaning |
|---|---|---|---|
`)
	for _, r := range slices.Compact(rows) {
		fmt.Fprintf(&page, "| `%s` | %s | %s | %s |\n", r.name, r.kind, r.labels, reference.Cell(r.help))
	}
	reference.Check(t, "metrics.md", page.String())
}
