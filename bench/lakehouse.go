package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"tidewater/bench/generator"
	"tidewater/bench/peer"
)

// lakehouse is a run of `bench lakehouse`, which measures what tiering and tables add to the cost
// and the latency of a topic. Each run of a row has its own processes and directories:
//
//	generator ─► broker ─► relay ─► store ◄─ table watcher (reads the store's files)
//
//	start ▸ warm-up load ▸ catch up ▸ start meters ▸ load ▸ catch up ▸ stop meters ▸ check ▸ stop
//
// The relay and the table watcher are goroutines of this process.
type lakehouse struct {
	*kafkaComparison
	sink       *peer.Sink // nil if no row runs Kafka
	memoryDir  string
	repeats    int // runs of a repeated row
	segmentMiB int
	limit      time.Duration
	idleStore  bool
	// warmSecondsMax is the longest warm-up load of a Tidewater broker. A new broker fills journal
	// files with zeros, and reuses them later.
	warmSecondsMax int
}

// The places for the store's files.
const (
	onDisk   = "disk"
	inMemory = "memory"
)

// lakeJob is what happens to the records of a row.
type lakeJob struct {
	name   string
	values string // a kind of values of the generator
	tiered bool
	mode   string // tidewater.iceberg.mode, which the sink imitates; empty without a table
	// repeated jobs run several times, and their figures are medians.
	repeated bool
	// plain names the job that has the same records, without tiering and table.
	plain string
	start func(context.Context, *lakeRun) error
}

func lakeJobs() []lakeJob {
	return []lakeJob{
		{name: "plain", values: generator.Random, repeated: true, start: startLakeBroker},
		{name: "key_value", values: generator.Random, tiered: true, mode: "key_value", repeated: true, plain: "plain", start: startLakeBroker},
		{name: "tiered", values: generator.Random, tiered: true, repeated: true, plain: "plain", start: startLakeBroker},
		{name: "plain-json", values: generator.JSON, start: startLakeBroker},
		{name: "tiered-json", values: generator.JSON, tiered: true, repeated: true, plain: "plain-json", start: startLakeBroker},
		{name: "auto", values: generator.JSON, tiered: true, mode: "auto", repeated: true, plain: "plain-json", start: startLakeBroker},
		{name: "json", values: generator.JSON, tiered: true, mode: "json", plain: "plain-json", start: startLakeBroker},
		{name: "avro", values: generator.Avro, tiered: true, mode: "value_schema_id_prefix", plain: "plain-json", start: startLakeBroker},
		{name: kafkaJobPrefix + "key_value", values: generator.Random, mode: "key_value", start: startKafkaWithSink},
		{name: kafkaJobPrefix + "json", values: generator.JSON, mode: "json", start: startKafkaWithSink},
	}
}

// lakeRow is a job at one rate, with the store's files in one place.
type lakeRow struct {
	job   lakeJob
	mbps  int
	store string // empty if the job does not use the store
}

func (r lakeRow) name() string { return r.nameFor(r.job.name) }

// nameFor returns the name of another job's row at the same rate and with the same store.
func (r lakeRow) nameFor(job string) string {
	return strings.TrimSuffix(fmt.Sprintf("%s-%d-%s", job, r.mbps, r.store), "-")
}

// plainName returns the name of the row that has the same load on a plain topic.
func (r lakeRow) plainName() string { return lakeRow{mbps: r.mbps}.nameFor(r.job.plain) }

func lakeRows() []lakeRow {
	var all []lakeRow
	for _, mbps := range []int{10, 50} {
		for _, job := range lakeJobs() {
			if !job.tiered && job.mode == "" {
				all = append(all, lakeRow{job, mbps, ""})
				continue
			}
			all = append(all, lakeRow{job, mbps, onDisk}, lakeRow{job, mbps, inMemory})
		}
	}
	return all
}

// lakehouseCommand is `bench lakehouse`.
func lakehouseCommand(ctx context.Context, args []string) error {
	cache, err := os.UserCacheDir()
	if err != nil {
		return err
	}
	l := &lakehouse{kafkaComparison: &kafkaComparison{bench: &bench{}}}
	var only string
	f := flag.NewFlagSet("bench lakehouse", flag.ContinueOnError)
	f.StringVar(&l.binary, "binary", "bin/tidewater", "the tidewater binary")
	f.StringVar(&only, "only", "", "rows to run, as comma-separated prefixes of their names; empty runs all")
	f.IntVar(&l.seconds, "seconds", 45, "length of a run")
	f.IntVar(&l.warmSecondsMax, "warm-seconds", 10, "length of Tidewater's warm-up, but at most -seconds")
	f.IntVar(&l.repeats, "runs", 5, "runs of each plain, tiered, key_value and auto row")
	f.BoolVar(&l.quick, "quick", false, "one run of 6 s for each row, for development")
	f.BoolVar(&l.idleStore, "idle-store", false, "give the store the lowest priority, because a real one is on other machines (needs chrt)")
	f.IntVar(&l.segmentMiB, "segment-mib", 32, "segment.bytes of Tidewater's topics, in MiB")
	f.DurationVar(&l.limit, "limit", 90*time.Minute, "maximum duration; rows that have not finished by then fail")
	f.StringVar(&l.out, "out", filepath.Join("bench", "results", time.Now().UTC().Format("2006-01-02")+"-lakehouse"), "directory for the results")
	f.StringVar(&l.dir, "dir", os.TempDir(), "directory for data, on the disk to measure")
	f.StringVar(&l.memoryDir, "memory-dir", "/dev/shm", "directory for the store's files in memory")
	f.StringVar(&cache, "cache", filepath.Join(cache, "tidewater-bench"), "directory for the jars of Kafka and the sink")
	if err := f.Parse(args); err != nil {
		return err
	}
	if l.quick {
		l.seconds, l.repeats = 6, 1
	}
	if min(l.seconds, l.warmSecondsMax, l.repeats, l.segmentMiB) < 1 {
		return errors.New("-seconds, -warm-seconds, -runs and -segment-mib: want 1 or more")
	}
	chosen, err := chooseLakeRows(only)
	if err != nil {
		return err
	}
	if l.binary, err = filepath.Abs(l.binary); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, l.limit)
	defer cancel()
	if err := l.gatherKafka(ctx, chosen, cache); err != nil {
		return err
	}
	return l.run(ctx, chosen)
}

// chooseLakeRows returns the rows that -only selects.
func chooseLakeRows(only string) ([]lakeRow, error) {
	prefixes := strings.Split(only, ",")
	for _, prefix := range prefixes {
		if !slices.ContainsFunc(lakeRows(), func(r lakeRow) bool { return strings.HasPrefix(r.name(), prefix) }) {
			return nil, fmt.Errorf("-only: no row starts with %q; bench/README.md lists the rows", prefix)
		}
	}
	return slices.DeleteFunc(lakeRows(), func(r lakeRow) bool {
		return !slices.ContainsFunc(prefixes, func(prefix string) bool { return strings.HasPrefix(r.name(), prefix) })
	}), nil
}

// inTurns returns the order of the runs. Repeated rows take turns, so that a change in the
// machine's speed affects all of them. The other rows run in the middle turn.
func inTurns(chosen []lakeRow, repeats int) []lakeRow {
	var order []lakeRow
	for turn := range repeats {
		for _, r := range chosen {
			if r.job.repeated || turn == repeats/2 {
				order = append(order, r)
			}
		}
	}
	return order
}

func (l *lakehouse) run(ctx context.Context, chosen []lakeRow) error {
	facts, err := readMachineInfo(ctx, l.binary, l.dir)
	if err != nil {
		return err
	}
	if l.sink != nil {
		facts.Kafka = l.kafka.Version + " with Iceberg sink " + l.sink.Version
	}
	if l.results, err = openResults(l.out, facts); err != nil {
		return err
	}
	if l.runs, err = os.Create(filepath.Join(l.out, "runs.jsonl")); err != nil {
		return err
	}
	report := lakeReport{rows: chosen, runs: map[string][]*result{}, failed: map[string]bool{}}
	var failed []error
	order := inTurns(chosen, l.repeats)
	for i, row := range order {
		if ctx.Err() != nil {
			report.failed[row.name()] = true
			continue
		}
		say("run %d of %d: %s", i+1, len(order), row.name())
		out := newResult(row.name(), "run %d", len(report.runs[row.name()])+1)
		if err := l.runRow(ctx, row, out); err != nil {
			err = fmt.Errorf("%s: %w", row.name(), err)
			fmt.Fprintln(os.Stderr, "bench:", err)
			failed, report.failed[row.name()] = append(failed, err), true
			continue
		}
		report.runs[row.name()] = append(report.runs[row.name()], out)
		failed = append(failed, l.results.add(out))
	}
	return errors.Join(append(failed, ctx.Err(), l.results.close(report.tables()), l.runs.Close())...)
}
