package watch

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"regexp"
	"strconv"
	"syscall"
	"time"
)

const (
	// metricsBytesMax limits the text with a drill's metrics. A node exporter adds its own, usually
	// about 100 KB.
	metricsBytesMax = 2 << 20
	// drillLinesMax limits the lines of drills that are parsed. One drill has about ten.
	drillLinesMax = 1000
	// lineBytesMax limits such a line.
	lineBytesMax = 1 << 10
	// valueMax limits counts and Unix times.
	valueMax = 1e15
)

// drillLine matches a sample that drill.Report.WriteMetrics writes: its name, bucket, cluster and
// value.
var drillLine = regexp.MustCompile(`^tidewater_drill_(\w+)\{bucket="((?:[^"\\]|\\.)*)"(?:,cluster_id="([\w-]{22})")?\} (\S+)\s*$`)

// Drill is what Config.DrillMetrics has said.
type Drill struct {
	// Location is Config.DrillMetrics without a query, which may have a secret.
	Location string
	// Last is the newest result that was read, nil if there was none. It stays if a later poll fails.
	Last *DrillResult
	// Failure says why the newest poll failed; it is empty otherwise.
	Failure string
}

// DrillResult is the result of one drill. docs/operations/drill.md explains the numbers.
type DrillResult struct {
	// Cluster is empty if the drill failed before it found a cluster.
	Cluster  string
	Finished time.Time
	Failures int64
	// DataAge is nil if the drill has not measured it, and so is Recovery. The counts below are valid
	// only if Recovery is set.
	DataAge, Recovery                                    *time.Duration
	Verified, NotUploaded, TornTransactions, LateBrokers int64
}

// Drill returns the newest result.
func (w *Watcher) Drill() Drill {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.drill
}

func (w *Watcher) pollDrill(ctx context.Context, cluster string) {
	var result *DrillResult
	text, err := w.readMetrics(ctx)
	if err == nil {
		result, err = parseDrill(text, cluster)
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if err != nil {
		w.drill.Failure = describe(err)
		return
	}
	w.drill.Last, w.drill.Failure = result, ""
}

func (w *Watcher) readMetrics(ctx context.Context) ([]byte, error) {
	location := w.cfg.DrillMetrics
	if isRemote(location) {
		return w.get(ctx, location, metricsBytesMax)
	}
	// Without O_NONBLOCK, a named pipe would block the call until a writer comes.
	f, err := os.OpenFile(location, os.O_RDONLY|syscall.O_NONBLOCK, 0)
	if errors.Is(err, os.ErrNotExist) {
		return nil, errors.New("the file does not exist")
	}
	if err != nil {
		return nil, err
	}
	defer f.Close()
	if info, err := f.Stat(); err != nil || !info.Mode().IsRegular() {
		return nil, cmp.Or(err, errors.New("the path is not that of a regular file"))
	}
	return readAtMost(f, metricsBytesMax)
}

// parseDrill returns the result for a cluster from metrics in Prometheus's text format. A node
// exporter may serve the drills of several buckets. The newest drill of the cluster counts. If
// there is none, the newest drill without a cluster does: it may have failed to reach the bucket.
func parseDrill(text []byte, cluster string) (*DrillResult, error) {
	values, clusters := map[string]map[string]float64{}, map[string]string{} // both by bucket
	lines := 0
	for line := range bytes.Lines(text) {
		if !bytes.HasPrefix(line, []byte("tidewater_drill_")) {
			continue
		}
		if lines++; lines > drillLinesMax || len(line) > lineBytesMax {
			return nil, errors.New("the metrics of drills are too many or too long")
		}
		m := drillLine.FindStringSubmatch(string(line))
		if m == nil {
			continue // a newer build may add metrics with other labels
		}
		name, bucket := m[1], m[2]
		value, err := strconv.ParseFloat(m[4], 64)
		if err != nil || !(value >= 0 && value <= valueMax) { // NaN fails both comparisons
			return nil, fmt.Errorf("the value of tidewater_drill_%s is out of range", name)
		}
		if values[bucket] == nil {
			values[bucket] = map[string]float64{}
		}
		values[bucket][name], clusters[bucket] = value, cmp.Or(m[3], clusters[bucket])
	}
	newest := map[string]*DrillResult{} // by cluster
	for bucket, of := range values {
		r := newDrillResult(clusters[bucket], of)
		if r != nil && (newest[r.Cluster] == nil || r.Finished.After(newest[r.Cluster].Finished)) {
			newest[r.Cluster] = r
		}
	}
	if r := cmp.Or(newest[cluster], newest[""]); r != nil {
		return r, nil
	}
	if len(newest) > 0 {
		return nil, errors.New("the drill has restored another cluster")
	}
	return nil, errors.New("there are no metrics of a drill")
}

// newDrillResult returns nil if the values lack one that every drill writes. So a text that was cut
// short does not count as a drill without failures.
func newDrillResult(cluster string, values map[string]float64) *DrillResult {
	failures, hasFailures := values["failures"]
	finished, hasFinished := values["finished_timestamp_seconds"]
	if !hasFailures || !hasFinished {
		return nil
	}
	duration := func(name string) *time.Duration {
		if seconds, ok := values[name]; ok {
			return new(time.Duration(min(seconds, secondsMax) * float64(time.Second)))
		}
		return nil
	}
	return &DrillResult{
		Cluster: cluster, Finished: time.Unix(int64(finished), 0), Failures: int64(failures),
		DataAge: duration("data_age_seconds"), Recovery: duration("recovery_seconds"),
		Verified: int64(values["verified_records"]), NotUploaded: int64(values["records_not_uploaded"]),
		TornTransactions: int64(values["torn_transactions"]), LateBrokers: int64(values["late_brokers"]),
	}
}
