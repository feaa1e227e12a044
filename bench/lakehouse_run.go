package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sr"

	"tidewater/bench/generator"
	"tidewater/internal/devenv/launch"
	"tidewater/internal/devenv/run"
	"tidewater/internal/devenv/s3"
	"tidewater/internal/loop"
)

const (
	lakeTopic = "events"
	// lakeLingerMs and lakeBatchBytes are those of the rows latency-R-5 of `bench kafka`.
	lakeLingerMs, lakeBatchBytes = 5, 128 << 10
	// connectSeconds of load precede the latencies of a run, while the clients connect. All other
	// figures include them.
	connectSeconds = 1
	// catchUpTimeout limits the wait for the table, and for the bucket, after a load.
	catchUpTimeout = 5 * time.Minute
	// scrapeEvery is long, because a scrape of the metrics costs the broker CPU time.
	scrapeEvery = 500 * time.Millisecond
	// storeCopiesMax estimates how often the store holds a produced byte: in a tail object, a
	// segment, a data file, and two merged data files.
	storeCopiesMax = 5
)

// lakeRun is one run of a row.
type lakeRun struct {
	l     *lakehouse
	row   lakeRow
	w     *testbed
	store *run.Process
	relay *relay
	table *tableWatcher // nil without a table
	acked int64         // records of all loads so far

	// The job's start function sets the rest.
	broker      string // the name of the contender
	brokers     []string
	client      *kgo.Client
	measured    []*run.Process // their CPU time, memory and disk writes count
	warmSeconds int
	schemaID    int32
	// drain waits for the work that the broker has left, apart from the table. May be nil.
	drain func(context.Context) error
	// releaseMemory ends the effect of prefault. May be nil.
	releaseMemory func() error
}

// runRow runs a row once and adds its figures to out.
func (l *lakehouse) runRow(ctx context.Context, row lakeRow, out *result) (err error) {
	if err := (&runningCluster{v: l.kafkaComparison}).settle(ctx); err != nil {
		return err
	}
	r := &lakeRun{l: l, row: row}
	if r.w, err = l.newWorld(); err != nil {
		return err
	}
	defer r.close(&err)
	if err := r.startStore(ctx); err != nil {
		return err
	}
	if err := row.job.start(ctx, r); err != nil {
		return err
	}
	if row.job.mode != "" {
		r.table = watchTable(r.bucketDir(), lakeTopic)
	}
	if _, _, err := r.load(ctx, "warm-up", generator.Spec{Seconds: float64(r.warmSeconds)}); err != nil {
		return fmt.Errorf("warm up: %w", err)
	}
	out.Broker = r.broker
	return r.measure(ctx, out)
}

// close stops everything that the run started, and removes its files.
func (r *lakeRun) close(failed *error) {
	if r.table != nil {
		r.table.stop()
	}
	if r.client != nil {
		r.client.Close()
	}
	if r.broker == kafkaWithSink {
		// A shutdown can outlast endTimeout, and nothing reads their data again.
		for _, p := range r.measured {
			_ = p.Signal(os.Kill) // fails only if the process has ended
		}
	}
	memoryDir, notLinked := os.Readlink(r.storeDir())
	// The relay closes after the processes, because a broker uploads while it shuts down.
	r.w.close(failed)
	if r.relay != nil {
		r.relay.close()
	}
	if notLinked == nil {
		*failed = errors.Join(*failed, os.RemoveAll(memoryDir))
	}
	if r.releaseMemory != nil {
		*failed = errors.Join(*failed, r.releaseMemory())
	}
}

func (r *lakeRun) storeDir() string  { return filepath.Join(r.w.dir, "bucket") }
func (r *lakeRun) bucketDir() string { return filepath.Join(r.storeDir(), s3.Bucket) }

// startStore starts the store and the relay. All later processes get the relay's address.
func (r *lakeRun) startStore(ctx context.Context) (err error) {
	if r.row.store == inMemory {
		if err := r.linkStoreToMemory(); err != nil {
			return err
		}
	}
	if r.store, err = r.w.store(ctx); err != nil {
		return err
	}
	if r.l.idleStore {
		if out, err := exec.CommandContext(ctx, "chrt", "--idle", "--all-tasks", "--pid", "0", strconv.Itoa(r.store.PID())).CombinedOutput(); err != nil {
			return fmt.Errorf("lower the priority of the store: %w: %s", err, out)
		}
	}
	if r.relay, err = startRelay(r.w.ports.s3); err != nil {
		return err
	}
	r.w.endpoint = r.relay.addr()
	return nil
}

// storeBytes returns how much the store can hold at the end of a run.
func (l *lakehouse) storeBytes(row lakeRow) int64 {
	return int64(row.mbps) * 1e6 * int64(l.seconds+l.warmSecondsMax) * storeCopiesMax
}

func (r *lakeRun) linkStoreToMemory() error {
	free, err := freeBytes(r.l.memoryDir)
	if err != nil {
		return fmt.Errorf("check free space of %s: %w", r.l.memoryDir, err)
	}
	if need := r.l.storeBytes(r.row); free < need {
		return fmt.Errorf("%s has %d MB free, but the store can need %d MB; use fewer -seconds", r.l.memoryDir, free/1e6, need/1e6)
	}
	const processes = 1 << 30
	if r.releaseMemory, err = prefault(int(r.l.storeBytes(r.row)) + processes); err != nil {
		return err
	}
	dir, err := os.MkdirTemp(r.l.memoryDir, "tidewater-bench-")
	if err != nil {
		return err
	}
	if err := os.Symlink(dir, r.storeDir()); err != nil {
		return errors.Join(err, os.Remove(dir))
	}
	return nil
}

// startDev starts `tidewater dev` on the store's bucket. It returns the URL of the registry.
func (r *lakeRun) startDev(ctx context.Context, name string) (*run.Process, string, error) {
	registry := r.w.ports.replicaAdmin // a free port, because this world has no read replica
	p, err := r.w.processes.StartBroker(ctx, name, r.w.devOnBucket(name).With("--registry-addr", registry))
	return p, "http://" + registry, err
}

// startLakeBroker starts a Tidewater broker and creates the row's topic.
func startLakeBroker(ctx context.Context, r *lakeRun) error {
	p, registry, err := r.startDev(ctx, "broker")
	if err != nil {
		return err
	}
	r.broker, r.brokers, r.measured = tidewater, []string{r.w.ports.kafka}, []*run.Process{p}
	r.warmSeconds, r.drain = min(r.l.warmSecondsMax, r.l.seconds), r.awaitLocalSegments
	if r.client, err = r.w.client(); err != nil {
		return err
	}
	job := r.row.job
	props := []string{"segment.bytes", strconv.Itoa(r.l.segmentMiB << 20)}
	if job.tiered {
		props = append(props, "remote.storage.enable", "true", "retention.ms", "-1")
		r.drain = r.uploadLastSegments
	}
	if job.mode != "" {
		props = append(props, "tidewater.iceberg.mode", job.mode, "tidewater.iceberg.target.lag.ms", fmt.Sprint(sinkCommitMs))
	}
	if job.mode == "json" {
		props = append(props, "tidewater.iceberg.json.schema", generator.JSONSchema())
	}
	if job.values == generator.Avro {
		if r.schemaID, err = registerAvro(ctx, registry); err != nil {
			return err
		}
	}
	return launch.CreateTopic(ctx, r.client, lakeTopic, latencyPartitions, props...)
}

func registerAvro(ctx context.Context, url string) (int32, error) {
	registry, err := sr.NewClient(sr.URLs(url))
	if err != nil {
		return 0, err
	}
	s, err := registry.CreateSchema(ctx, lakeTopic+"-value", sr.Schema{Schema: generator.AvroSchema()})
	if err != nil {
		return 0, fmt.Errorf("register Avro schema: %w", err)
	}
	return int32(s.ID), nil
}

// awaitLocalSegments waits until all records are in segment files.
func (r *lakeRun) awaitLocalSegments(ctx context.Context) error {
	return run.Wait(ctx, catchUpTimeout, "all bytes to be in segments", func() (bool, error) {
		m, err := launch.Metrics(ctx, r.w.ports.admin)
		if pending, ok := m["tidewater_log_pending_bytes"]; err != nil || ok && pending == 0 {
			return true, err
		}
		return false, loop.Sleep(ctx, scrapeEvery)
	})
}

// uploadLastSegments seals the active segments and waits until the bucket has them. A broker that
// keeps running uploads every byte in a segment, so a run must pay for that, too.
func (r *lakeRun) uploadLastSegments(ctx context.Context) error {
	if err := launch.AlterTopic(ctx, r.client, lakeTopic, "segment.ms", "1"); err != nil {
		return err
	}
	if err := waitTiered(ctx, r.client, lakeTopic, catchUpTimeout); err != nil {
		return err
	}
	const week = "604800000" // the default
	return launch.AlterTopic(ctx, r.client, lakeTopic, "segment.ms", week)
}

// load sends the row's records for the time that s specifies. It returns when the table and the
// bucket have caught up. cpu is the generator's.
func (r *lakeRun) load(ctx context.Context, what string, s generator.Spec) (g generator.Result, cpu float64, err error) {
	s.Kind, s.Brokers, s.Topic, s.FromEnd = generator.Latency, r.brokers, lakeTopic, true
	s.Rate, s.Values, s.SchemaID = float64(r.row.mbps)*1e6, r.row.job.values, r.schemaID
	s.BatchBytes, s.LingerMs = lakeBatchBytes, lakeLingerMs
	if g, cpu, err = r.l.generate(ctx, r.broker, r.row.name()+" "+what, s); err != nil {
		return g, cpu, err
	}
	r.acked += g.Records
	if r.drain != nil {
		err = r.drain(ctx)
	}
	if err == nil && r.table != nil {
		err = r.table.await(ctx, r.acked, catchUpTimeout)
	}
	return g, cpu, err
}

// measure runs the load that counts, and adds its figures to out.
func (r *lakeRun) measure(ctx context.Context, out *result) error {
	all, rowsBefore := r.w.processes.Running(), r.acked
	wroteBefore, sentBefore := r.writtenBytes(), r.relay.sentBytes()
	m := startMeter(all...)
	g, generatorCPU, err := r.load(ctx, "load", generator.Spec{Seconds: float64(r.l.seconds), WarmSeconds: connectSeconds, KeepAcks: r.table != nil})
	if err != nil {
		return err
	}
	u := m.stop()
	wrote, sent := r.writtenBytes()-wroteBefore, r.relay.sentBytes()-sentBefore
	if sent == 0 && r.table != nil {
		return errors.New("the table's files have not passed the relay, so the bytes to the store are not known")
	}

	var cpu, peak float64
	for _, p := range r.measured {
		used, err := memory(p.PID())
		if err != nil || p.HasEnded() {
			return fmt.Errorf("%s ended during the run", p.Name)
		}
		cpu, peak = cpu+u.cpu[slices.Index(all, p)], peak+used["VmHWM"]
	}
	gb := g.MB / 1000
	out.add(rate, "MB/s", g.MBps()).add(recordRate, "per second", float64(g.Records)/g.Seconds)
	for _, p := range []float64{50, 99, 99.9} {
		out.add(fmt.Sprintf("p%g", p), "ms", float64(g.EndToEnd.Percentile(p))/1000)
	}
	out.add(cpuPerGB, "", cpu/gb).add(cpuPerMillion, "", cpu/float64(g.Records)*1e6)
	out.add(peakMemory, "MB", peak/1e6)
	out.add(toDisk, "per byte", float64(wrote)/1e9/gb).add(toStore, "per byte", float64(sent)/1e9/gb)
	if r.table != nil {
		waits := g.Acks.UntilCommitted(r.table.commits(), rowsBefore)
		out.add(ackToRow50, "s", float64(waits.Percentile(50))/1e6).add(ackToRow99, "s", float64(waits.Percentile(99))/1e6)
	}
	out.add("measured after the load", "s", u.took.Seconds()-g.Seconds)
	for i, p := range all {
		out.add(p.Name, "CPU-s per GB", u.cpu[i]/gb)
	}
	out.add("generator", "CPU-s per GB", generatorCPU/gb).add("relay and watcher", "CPU-s per GB", u.own/gb)
	out.add(othersUsed, "cores", max(0, u.other-generatorCPU)/u.took.Seconds())
	out.add(withheldByHost, "cores", u.withheld/u.took.Seconds())
	return r.checkRows(ctx)
}

func (r *lakeRun) writtenBytes() (sum int64) {
	for _, p := range r.measured {
		sum += writtenBytes(p.PID())
	}
	return sum
}

// checkRows fails unless the data files have one row for each acked record. The query loads
// the table through the catalog, so it runs after the measurement.
func (r *lakeRun) checkRows(ctx context.Context) error {
	if r.table == nil {
		return nil
	}
	rows, err := r.w.countRows(ctx, tableNamespace+"."+lakeTopic)
	if err == nil && rows != r.acked {
		err = fmt.Errorf("the data files of the table have %d rows, but %d records were acked", rows, r.acked)
	}
	return err
}
