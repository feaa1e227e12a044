package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os/exec"
	"regexp"
	"strconv"
	"strings"

	"tidewater/bench/generator"
)

// javaRecordsPerSecond times -seconds is the number of records that the Java tools produce. It
// makes their run last about as long as the other rows.
const javaRecordsPerSecond = 100_000

// javaRow produces with kafka-producer-perf-test and reads the records back with
// kafka-consumer-perf-test. The producer uses acks=all, the row's batch size and linger, and
// otherwise its defaults.
func javaRow(ctx context.Context, r *runningCluster, of row) error {
	return r.withTopic(ctx, of.partitions, func(topic string) error {
		records := r.v.seconds * javaRecordsPerSecond
		mb := float64(records) * generator.RecordBytes / 1e6
		produce := []string{"--topic", topic, "--num-records", strconv.Itoa(records), "--record-size",
			strconv.Itoa(generator.RecordBytes), "--throughput", "-1",
			"--bootstrap-server", strings.Join(r.brokers, ","), "--command-property", "acks=all",
			"batch.size=" + strconv.Itoa(int(of.batch)), "linger.ms=" + strconv.Itoa(of.lingerMs)}
		out := r.result(of)
		m := r.begin()
		said, cpu, err := r.java(ctx, of, "ProducerPerformance", produce...)
		if err != nil {
			return err
		}
		// The last line is the summary: "… records sent, N records/sec (N MB/sec), N ms avg latency, …
		// 99.9th."
		sums := regexp.MustCompile(`records sent, ([\d.]+) records/sec.*?([\d.]+) ms avg latency.*?([\d.]+) ms 99th, ([\d.]+) ms 99.9th`).
			FindAllStringSubmatch(said, -1)
		if len(sums) == 0 {
			return fmt.Errorf("kafka-producer-perf-test printed no summary: %s", said)
		}
		last := sums[len(sums)-1]
		if err := addAll(out, last[1:], []value{{rate, "MB/s", generator.RecordBytes / 1e6}, {"ack mean", "ms", 1},
			{"ack p99", "ms", 1}, {"ack p99.9", "ms", 1}}); err != nil {
			return err
		}
		if err := r.drained(ctx); err != nil {
			return err
		}
		m.add(out, mb, cpu)
		if err := r.countRecords(ctx, topic, int64(records)); err != nil {
			return err
		}
		said, _, err = r.java(ctx, of, "ConsumerPerformance", "--bootstrap-server", strings.Join(r.brokers, ","), "--topic", topic,
			"--num-records", strconv.Itoa(records), "--hide-header", "--timeout", "60000")
		if err != nil {
			return err
		}
		// The fields of the last line: start, end, MB, MB/s, records, records/s, rebalance ms, fetch
		// ms, fetch MB/s, fetch records/s.
		f := strings.Split(strings.TrimSpace(said[strings.LastIndexByte(strings.TrimSpace(said), '\n')+1:]), ", ")
		if len(f) != 10 || f[4] != strconv.Itoa(records) {
			return fmt.Errorf("kafka-consumer-perf-test did not read %d records: %s", records, said)
		}
		return errors.Join(addAll(out, f[8:9], []value{{"read back", "MB/s", (1 << 20) / 1e6}}), r.keep(out)) // the tool's MB are MiB
	})
}

// java runs one of Kafka's tools, and returns its output and the CPU seconds it used.
func (r *runningCluster) java(ctx context.Context, of row, tool string, args ...string) (string, float64, error) {
	cmd := r.v.kafka.Tool("org.apache.kafka.tools."+tool, args...)
	if r.v.pin {
		pinTo(cmd, generatorCore)
	}
	var out, said bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &said
	if err := startAndWait(ctx, cmd); err != nil {
		return "", 0, fmt.Errorf("%s: %w: %s%s", tool, err, out.String(), said.String())
	}
	name := fmt.Sprintf("%s-%s-%s.txt", of.name, strings.ReplaceAll(r.name, " ", "-"), tool)
	cpu := cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()
	return out.String(), cpu.Seconds(), r.v.results.keep(name, out.Bytes())
}

// startAndWait runs a command, and kills it when ctx ends.
func startAndWait(ctx context.Context, cmd *exec.Cmd) error {
	if err := cmd.Start(); err != nil {
		return err
	}
	stop := context.AfterFunc(ctx, func() { _ = cmd.Process.Kill() })
	defer stop()
	return cmd.Wait()
}

// addAll parses numbers and adds them to a result. as[i] holds the name and unit of numbers[i], and
// in Value the factor to multiply it by.
func addAll(out *result, numbers []string, as []value) error {
	for i, text := range numbers {
		v, err := strconv.ParseFloat(text, 64)
		if err != nil {
			return fmt.Errorf("read figure %s of %q: %w", as[i].Name, text, err)
		}
		out.add(as[i].Name, as[i].Unit, v*as[i].Value)
	}
	return nil
}
