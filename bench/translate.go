package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os/exec"
	"regexp"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/demo/flights"
	"tidewater/internal/devenv/launch"
	"tidewater/internal/loop"
)

const (
	flightsTopic      = "flights"
	flightsPartitions = 3
	// flightsRounds is how often the backlog repeats the embedded month of 27,004 flights.
	flightsRounds = 37
	tableTimeout  = 3 * time.Minute
	// tableEvery is how often the table's progress is polled in the catalog. Each load of the table
	// makes the broker commit its pending rows, as a query engine's load would.
	tableEvery = 200 * time.Millisecond
)

// translate runs the figure translate in two ways. End to end, it enables the table on a topic
// whose backlog is already in the bucket. In isolation, it runs the translator's Go benchmark on
// one core.
func translate(ctx context.Context, b *bench) error {
	var withSchema float64 // the broker's CPU seconds in mode json
	for _, mode := range []string{"json", "auto", "key_value"} {
		count, bytes, u, err := translateBacklog(ctx, b, mode)
		if err != nil {
			return fmt.Errorf("mode %s: %w", mode, err)
		}
		r := translateResult(mode, count, bytes, u)
		switch mode {
		case "json":
			withSchema = u.cpu[0]
		case "auto":
			r.add("", "times the CPU of mode json", u.cpu[0]/withSchema)
		}
		if err := b.results.add(u.addOther(r)); err != nil {
			return err
		}
	}
	out, err := exec.CommandContext(ctx, "go", "test", "-run", "X", "-bench", "Translate", "-cpu",
		"1", "-benchtime", "5s", "./iceberg/translate").CombinedOutput()
	if err != nil {
		return fmt.Errorf("go test -bench Translate: %w: %s", err, out)
	}
	return errors.Join(b.results.keep("translate-benchmark.txt", out), addBenchmark(b, out))
}

// addBenchmark parses MB/s and krows/s from the output of the Go benchmark.
func addBenchmark(b *bench, out []byte) error {
	line := regexp.MustCompile(`(?m)^BenchmarkTranslate/(\w+).*\s([\d.]+) MB/s.*\s([\d.]+) krows/s`)
	found := line.FindAllStringSubmatch(string(out), -1)
	if len(found) == 0 {
		return fmt.Errorf("go test -bench Translate: no figure in %q", out)
	}
	for _, m := range found {
		mbps, _ := strconv.ParseFloat(m[2], 64)
		krows, _ := strconv.ParseFloat(m[3], 64)
		r := newResult("translate", "mode %s, the translator alone (Go benchmark), one core", m[1])
		if err := b.results.add(r.add("", "records/s", 1000*krows).add("", "MB/s", mbps)); err != nil {
			return err
		}
	}
	return nil
}

// translateBacklog returns the number and size of the records, and what their table has cost.
func translateBacklog(ctx context.Context, b *bench, mode string) (count, bytes int64, _ cpuUsage, err error) {
	w, err := b.newWorld()
	if err != nil {
		return 0, 0, cpuUsage{}, err
	}
	defer w.close(&err)
	store, p, k, err := w.tiered(ctx)
	if err != nil {
		return 0, 0, cpuUsage{}, err
	}
	defer k.Close()
	if err := launch.CreateTopic(ctx, k, flightsTopic, flightsPartitions,
		"retention.ms", "-1", "remote.storage.enable", "true", "segment.ms", "2000"); err != nil {
		return 0, 0, cpuUsage{}, err
	}
	count, bytes, err = produceFlights(ctx, k)
	if err != nil {
		return 0, 0, cpuUsage{}, err
	}
	if err := waitTiered(ctx, k, flightsTopic, tierTimeout); err != nil {
		return 0, 0, cpuUsage{}, err
	}
	m := startMeter(p, store)
	props := []string{"tidewater.iceberg.mode", mode}
	if mode == "json" {
		props = append(props, "tidewater.iceberg.json.schema", flights.Schema)
	}
	if err := launch.AlterTopic(ctx, k, flightsTopic, props...); err != nil {
		return 0, 0, cpuUsage{}, err
	}
	if err := w.waitTable(ctx, flightsTopic, count); err != nil {
		return 0, 0, cpuUsage{}, err
	}
	return count, bytes, m.stop(), nil
}

func translateResult(mode string, count, bytes int64, u cpuUsage) *result {
	mb := float64(bytes) / 1e6
	r := newResult("translate", "mode %s, %d flights as JSON, %.0f MB, from the log to the committed table", mode, count, mb)
	r.add("", "records/s per core", float64(count)/u.cpu[0])
	r.add("", "MB/s per core", mb/u.cpu[0])
	r.add("by the clock", "records/s", float64(count)/u.took.Seconds())
	r.add("by the clock", "MB/s", mb/u.took.Seconds())
	r.add("in", "s", u.took.Seconds())
	r.add("broker", "CPU-s", u.cpu[0])
	r.add("store", "CPU-s", u.cpu[1])
	return r
}

// produceFlights produces the backlog. It returns the number of records and the total size of their
// keys and values.
func produceFlights(ctx context.Context, k *kgo.Client) (count, bytes int64, err error) {
	month, err := flights.Sample()
	if err != nil {
		return 0, 0, err
	}
	failed := make(chan error, 1)
	for range flightsRounds {
		for i := range month {
			f := &month[i]
			count, bytes = count+1, bytes+int64(len(f.Key)+len(f.Value))
			k.Produce(ctx, &kgo.Record{Topic: flightsTopic, Key: []byte(f.Key), Value: f.Value}, func(_ *kgo.Record, err error) {
				if err != nil {
					select {
					case failed <- err:
					default:
					}
				}
			})
		}
	}
	if err := k.Flush(ctx); err != nil {
		return 0, 0, err
	}
	select {
	case err := <-failed:
		return 0, 0, fmt.Errorf("produce flights: %w", err)
	default:
		return count, bytes, nil
	}
}

// waitTable waits until the table's committed offsets cover want records.
func (w *testbed) waitTable(ctx context.Context, topic string, want int64) error {
	var have int64
	deadline := time.Now().Add(tableTimeout)
	for {
		var err error
		if have, err = w.tableRecords(ctx, topic); err != nil || have == want {
			return err
		}
		if have > want || time.Now().After(deadline) {
			return fmt.Errorf("table has %d of %d records", have, want)
		}
		if err := loop.Sleep(ctx, tableEvery); err != nil {
			return err
		}
	}
}

// tableRecords returns the number of records in the table. It reads the table property
// tidewater.offsets (docs/formats/table.md), which is committed together with the data. A table
// that does not exist yet, or is still catching up, has 0.
func (w *testbed) tableRecords(ctx context.Context, topic string) (int64, error) {
	n, err := w.loadRecords(ctx, topic)
	if errors.Is(err, errNotLoaded) {
		return 0, nil
	}
	return n, err
}

var errNotLoaded = errors.New("the table does not exist or has not caught up")

// loadRecords is tableRecords, but returns errNotLoaded with the catalog's reason.
func (w *testbed) loadRecords(ctx context.Context, topic string) (int64, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+w.ports.catalog+"/v1/namespaces/topics/tables/"+topic, nil)
	if err != nil {
		return 0, err
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return 0, fmt.Errorf("load table: %w", err)
	}
	defer resp.Body.Close()
	if resp.StatusCode == http.StatusNotFound || resp.StatusCode == http.StatusServiceUnavailable {
		reason, _ := io.ReadAll(resp.Body) // only for the message
		return 0, fmt.Errorf("load table %s: %w: %s", topic, errNotLoaded, reason)
	}
	var t struct {
		Metadata struct {
			Properties map[string]string `json:"properties"`
		} `json:"metadata"`
	}
	if err := json.NewDecoder(resp.Body).Decode(&t); err != nil || resp.StatusCode != http.StatusOK {
		return 0, fmt.Errorf("load table: %s: %w", resp.Status, err)
	}
	var sum int64
	for _, m := range regexp.MustCompile(`\d+:(\d+)-(\d+)@`).FindAllStringSubmatch(t.Metadata.Properties["tidewater.offsets"], -1) {
		from, _ := strconv.ParseInt(m[1], 10, 64)
		to, _ := strconv.ParseInt(m[2], 10, 64)
		sum += to - from
	}
	return sum, nil
}
