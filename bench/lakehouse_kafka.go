package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/bench/generator"
	"tidewater/bench/peer"
	"tidewater/internal/devenv/launch"
	"tidewater/internal/devenv/run"
	"tidewater/internal/devenv/s3"
	"tidewater/internal/loop"
)

const (
	// kafkaJobPrefix starts the names of Kafka's jobs. The rest names Tidewater's job with the same
	// work.
	kafkaJobPrefix = "kafka-"
	kafkaWithSink  = "kafka with connect"

	// jvmWarmSeconds is the longest warm-up load, in which the JVMs compile their hot code.
	jvmWarmSeconds = 20
	// sinkCommitMs is also the topic's tidewater.iceberg.target.lag.ms. The sink's own default is
	// five minutes.
	sinkCommitMs     = 5000
	sinkControlTopic = "control-iceberg"
	sinkConnector    = "lakehouse"
	// sinkValueColumn has the bytes of each value, as in mode key_value.
	sinkValueColumn = "kafka_value"
)

// gatherKafka downloads Kafka and the sink if a row needs them.
func (l *lakehouse) gatherKafka(ctx context.Context, chosen []lakeRow, cache string) (err error) {
	if !slices.ContainsFunc(chosen, func(r lakeRow) bool { return strings.HasPrefix(r.job.name, kafkaJobPrefix) }) {
		return nil
	}
	if l.kafka, err = peer.GatherForSink(ctx, cache); err != nil {
		return err
	}
	l.sink, err = peer.GatherSink(ctx, cache)
	return err
}

// startKafkaWithSink starts a Kafka broker and a Connect worker with the Iceberg sink. The sink
// commits to the catalog of a Tidewater broker without topics, which is not measured.
func startKafkaWithSink(ctx context.Context, r *lakeRun) error {
	if _, _, err := r.startDev(ctx, "catalog"); err != nil {
		return err
	}
	if err := r.createSinkTable(ctx); err != nil {
		return err
	}
	unmeasured := len(r.w.processes.Running())
	kafka, err := startKafka(ctx, r.l.kafkaComparison, r.w, 1, false)
	if err != nil {
		return err
	}
	r.broker, r.brokers = kafkaWithSink, kafka.brokers
	r.warmSeconds = min(jvmWarmSeconds, r.l.seconds)
	if r.client, err = kgo.NewClient(kgo.SeedBrokers(r.brokers...)); err != nil {
		return err
	}
	if err := launch.CreateTopic(ctx, r.client, lakeTopic, latencyPartitions); err != nil {
		return err
	}
	if err := launch.CreateTopic(ctx, r.client, sinkControlTopic, 1); err != nil {
		return err
	}
	if err := r.startConnect(ctx); err != nil {
		return err
	}
	r.measured = r.w.processes.Running()[unmeasured:]
	return nil
}

// createSinkTable creates the sink's table with the value columns of Tidewater's table.
func (r *lakeRun) createSinkTable(ctx context.Context) error {
	type object = map[string]any
	columns := []generator.Column{{Name: sinkValueColumn, Type: "binary"}}
	if r.row.job.values == generator.JSON {
		columns = generator.Columns()
	}
	// The sink leaves this column null. Only countRows needs it.
	columns = append(columns, generator.Column{Name: partitionColumn, Type: "int"})
	var fields []object
	for i, c := range columns {
		fields = append(fields, object{"id": i + 1, "name": c.Name, "type": c.Type, "required": false})
	}
	namespaces := "http://" + r.w.ports.catalog + "/v1/namespaces"
	if err := callJSON(ctx, http.MethodPost, namespaces, object{"namespace": []string{tableNamespace}}, &object{}); err != nil {
		return err
	}
	table := object{"name": lakeTopic, "schema": object{"type": "struct", "fields": fields}}
	return callJSON(ctx, http.MethodPost, namespaces+"/"+tableNamespace+"/tables", table, &object{})
}

// startConnect starts the worker and waits until its tasks run.
func (r *lakeRun) startConnect(ctx context.Context) error {
	var addr string
	if err := run.FreeAddrs(&addr); err != nil {
		return err
	}
	tasks := min(runtime.NumCPU(), latencyPartitions)
	worker := []string{
		"bootstrap.servers=" + r.brokers[0],
		"listeners=http://" + addr,
		// The default scans all classes at the start, which is slow and raises the peak memory.
		"plugin.discovery=service_load",
		"key.converter=org.apache.kafka.connect.converters.ByteArrayConverter",
		"value.converter=org.apache.kafka.connect.converters.ByteArrayConverter",
		// A task takes part in a commit only after a poll returns, and a poll of an idle topic lasts
		// this long. With the default, the last rows of a load would wait for a minute.
		"offset.flush.interval.ms=1000",
	}
	cmd, err := r.l.kafka.Connect(r.l.sink, r.w.dir, worker, r.sinkProperties(tasks))
	if err != nil {
		return err
	}
	p, err := r.w.processes.Start("connect", cmd)
	if err != nil {
		return err
	}
	return run.Wait(ctx, readyAfter, "the tasks of the sink to run", func() (bool, error) {
		if p.HasEnded() {
			return false, fmt.Errorf("%s has ended", p.Name)
		}
		var status struct {
			Tasks []struct{ State, Trace string }
		}
		// An error means that the worker does not serve yet, and leaves status empty.
		_ = callJSON(ctx, http.MethodGet, "http://"+addr+"/connectors/"+sinkConnector+"/status", nil, &status)
		started := 0
		for _, t := range status.Tasks {
			switch t.State {
			case "FAILED":
				return false, fmt.Errorf("a task of the sink failed: %s", t.Trace)
			case "RUNNING":
				started++
			}
		}
		return started == tasks, loop.Sleep(ctx, 250*time.Millisecond)
	})
}

func (r *lakeRun) sinkProperties(tasks int) []string {
	lines := []string{
		"name=" + sinkConnector,
		"tasks.max=" + strconv.Itoa(tasks),
		"topics=" + lakeTopic,
		"iceberg.tables=" + tableNamespace + "." + lakeTopic,
		"iceberg.control.topic=" + sinkControlTopic,
		"iceberg.control.commit.interval-ms=" + strconv.Itoa(sinkCommitMs),
		"iceberg.kafka.bootstrap.servers=" + r.brokers[0],
		"iceberg.catalog.type=rest",
		"iceberg.catalog.uri=http://" + r.w.ports.catalog,
		"iceberg.catalog.io-impl=org.apache.iceberg.aws.s3.S3FileIO",
		"iceberg.catalog.client.region=" + s3.Region,
		// Large fetches save CPU time in the broker and in the worker.
		"consumer.override.fetch.min.bytes=1048576",
	}
	if r.row.job.values == generator.JSON {
		return append(lines, "value.converter=org.apache.kafka.connect.json.JsonConverter", "value.converter.schemas.enable=false")
	}
	// The sink writes only structs, so each value becomes the single field of one.
	return append(lines, "transforms=wrap", "transforms.wrap.type=org.apache.kafka.connect.transforms.HoistField$Value",
		"transforms.wrap.field="+sinkValueColumn)
}

// callJSON sends a request, with in as its body unless in is nil, and decodes the response.
func callJSON(ctx context.Context, method, url string, in, out any) error {
	var body bytes.Buffer
	if in != nil {
		if err := json.NewEncoder(&body).Encode(in); err != nil {
			return err
		}
	}
	req, err := http.NewRequestWithContext(ctx, method, url, &body)
	if err != nil {
		return err
	}
	req.Header.Set("Content-Type", "application/json")
	resp, err := (&http.Client{Timeout: readyTimeout}).Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		text, _ := io.ReadAll(resp.Body) // the status is the error; the text only explains it
		return fmt.Errorf("%s %s: %s: %s", method, url, resp.Status, text)
	}
	return json.NewDecoder(resp.Body).Decode(out)
}
