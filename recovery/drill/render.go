package drill

import (
	"cmp"
	_ "embed" // for the page
	"encoding/json"
	"fmt"
	"html/template"
	"io"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/prometheus/client_golang/prometheus"
)

// section is a table of the report. Text and HTML show the same sections.
type section struct {
	Title string
	Head  []string // nil if each row is a name and a value
	Rows  [][]string
}

func (r *Report) result() string {
	if r.Passed {
		return "PASSED"
	}
	return "FAILED"
}

func (r *Report) sections() []section {
	all := []section{{Title: "Drill", Rows: [][]string{
		{"Cluster", fmt.Sprintf("%s, incarnation %d", r.Cluster, r.Incarnation)},
		{"Bucket", r.Bucket},
		{"Time", fmt.Sprintf("%s to %s", r.Started.Format(time.RFC3339), r.Finished.Format(time.RFC3339))},
		{"Tidewater", r.Build},
	}}}
	if r.Cluster == "" {
		all[0].Rows = all[0].Rows[1:]
	}
	if !r.Passed {
		s := section{Title: fmt.Sprintf("Failures (%d)", r.FailureCount), Head: []string{"Problem", "Partition", "Object", "Detail"}}
		for _, f := range r.Failures {
			s.Rows = append(s.Rows, []string{string(f.Problem), cmp.Or(f.Partition, "-"), cmp.Or(f.Key, "-"), strings.Join(strings.Fields(f.Detail), " ")})
		}
		all = append(all, s)
	}
	// Without a restored cluster, "none" and 0 would read as good results.
	if r.Recovery != nil {
		all = append(all, r.lossSection(), section{Title: "Recovery time", Rows: [][]string{
			{"Until all partitions and groups answer", fmt.Sprintf("%.1f s, of which the restore took %.1f s", r.Recovery.Seconds, r.Recovery.RestoreSeconds)},
		}}, r.verifiedSection(), r.topicSection())
	}
	return append(all, section{Title: "Resources", Head: []string{"Resource", "Used", "Limit"}, Rows: [][]string{
		{"CPUs", "-", limit(int64(r.Limits.CPUs), fmt.Sprint(r.Limits.CPUs))},
		{"Memory", size(r.Used.MemoryBytes), limit(r.Limits.MemoryBytes, size(r.Limits.MemoryBytes))},
		{"Disk", size(r.Used.DiskBytes), limit(r.Limits.DiskBytes, size(r.Limits.DiskBytes))},
		{"Read from the bucket", fmt.Sprintf("%s in %d requests", size(r.Used.ReadBytes), r.Used.Requests),
			limit(r.Limits.ReadBytes, size(r.Limits.ReadBytes))},
	}})
}

func (r *Report) lossSection() section {
	l, age := &r.Loss, "no broker has uploaded anything"
	if l.AgeSeconds != nil {
		age = fmt.Sprintf("%.0f s", *l.AgeSeconds)
	}
	s := section{Title: "Data loss if all brokers had been lost", Rows: [][]string{
		{"Age of the newest restorable data", age},
		{"Older records not uploaded yet", fmt.Sprint(l.NotUploaded)},
		{"Partitions with a gap", fmt.Sprint(l.Gaps)},
		{"Aborted transactions", list(l.AbortedTransactions, "; ")},
		{"Torn transactions", list(l.TornTransactions, "; ")},
		{"Brokers that are far behind", list(l.LateBrokers, "; ")},
		{"Topics that come back empty", list(l.EmptyTopics, ", ")},
		{"Users who need a new password", list(l.NewPasswords, ", ")},
	}}
	for _, note := range l.Notes {
		s.Rows = append(s.Rows, []string{"Note", note})
	}
	return s
}

func (r *Report) verifiedSection() section {
	v, scope := &r.Verified, "all records"
	if v.Samples > 0 {
		scope = fmt.Sprintf("a sample: %d places in each partition", v.Samples)
	}
	return section{Title: "Verification", Rows: [][]string{
		{"Scope", scope},
		{"Records read through the Kafka API", fmt.Sprintf("%d in %s; checksums, offsets and encoding checked", v.Records, size(v.Bytes))},
		{"Groups", fmt.Sprintf("%d with %d committed offsets", v.Groups, v.GroupOffsets)},
		{"Objects checked for existence and size", fmt.Sprint(v.Objects)},
		{"Not verified", "Iceberg tables"},
	}}
}

func (r *Report) topicSection() section {
	s := section{Title: "Topics", Head: []string{"Topic", "Partitions", "Offsets", "Verified", "Expired", "Newest record"}}
	for _, t := range r.Topics {
		newest := "-"
		if !t.Newest.IsZero() {
			newest = t.Newest.Format(time.RFC3339)
		}
		s.Rows = append(s.Rows, []string{t.Name, fmt.Sprint(t.Partitions), fmt.Sprint(t.Offsets), fmt.Sprint(t.Verified), fmt.Sprint(t.Expired), newest})
	}
	return s
}

func size(bytes int64) string { return humanize.IBytes(uint64(bytes)) }

func limit(n int64, text string) string {
	if n == 0 {
		return "none"
	}
	return text
}

func list(items []string, separator string) string {
	return limit(int64(len(items)), strings.Join(items, separator))
}

// WriteText writes the report for a terminal.
func (r *Report) WriteText(w io.Writer) error {
	table := tabwriter.NewWriter(w, 0, 8, 2, ' ', 0)
	fmt.Fprintf(table, "Restore drill %s\n", r.result())
	for _, s := range r.sections() {
		fmt.Fprintf(table, "\n%s\n", s.Title)
		for _, row := range append([][]string{s.Head}, s.Rows...) {
			if row != nil {
				fmt.Fprintf(table, "  %s\n", strings.Join(row, "\t"))
			}
		}
	}
	return table.Flush()
}

// WriteJSON writes the report as one line of JSON.
func (r *Report) WriteJSON(w io.Writer) error { return json.NewEncoder(w).Encode(r) }

//go:embed report.html
var page string

// WriteHTML writes the report as a page that loads nothing else.
func (r *Report) WriteHTML(w io.Writer) error {
	t, err := template.New("report").Parse(page)
	if err != nil {
		return err
	}
	return t.Execute(w, map[string]any{"Result": r.result(), "Started": r.Started.Format(time.RFC3339), "Sections": r.sections()})
}

// WriteMetrics replaces a file with the results in Prometheus's text format, in one step. A result
// that the drill did not get is left out.
func (r *Report) WriteMetrics(path string) error {
	registry := prometheus.NewRegistry()
	gauge := func(name, help string, value float64) {
		g := prometheus.NewGauge(prometheus.GaugeOpts{Name: "tidewater_drill_" + name, Help: help, ConstLabels: prometheus.Labels{"bucket": r.Bucket}})
		g.Set(value)
		registry.MustRegister(g)
	}
	gauge("failures", "Failures of the last restore drill; 0 if it passed.", float64(r.FailureCount))
	gauge("finished_timestamp_seconds", "When the last restore drill ended, in seconds since the Unix epoch.", float64(r.Finished.Unix()))
	gauge("read_bytes", "Bytes that the drill read from the bucket.", float64(r.Used.ReadBytes))
	// The console reads these metrics (console/watch), and checks that they are of its cluster.
	if r.Cluster != "" {
		registry.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: "tidewater_drill_info",
			Help:        "Always 1. A label names the cluster that the drill restored.",
			ConstLabels: prometheus.Labels{"bucket": r.Bucket, "cluster_id": r.Cluster}}, func() float64 { return 1 }))
	}
	if r.Loss.AgeSeconds != nil {
		gauge("data_age_seconds", "Age of the newest restorable data when the drill started.", *r.Loss.AgeSeconds)
	}
	if r.Recovery != nil {
		gauge("recovery_seconds", "Time until all restored partitions and groups answered.", r.Recovery.Seconds)
		gauge("verified_records", "Records that the drill read and verified.", float64(r.Verified.Records))
		gauge("records_not_uploaded", "Acked records that the brokers had reported but not uploaded.", float64(r.Loss.NotUploaded))
		gauge("torn_transactions", "Parts of committed transactions that may lack records.", float64(len(r.Loss.TornTransactions)))
		gauge("late_brokers", "Brokers whose newest upload is at least 30 seconds older than that of the others.", float64(len(r.Loss.LateBrokers)))
	}
	return prometheus.WriteToTextfile(path, registry)
}
