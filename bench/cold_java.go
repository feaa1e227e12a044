package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"tidewater/bench/history"
	"tidewater/bench/peer"
)

// coldDownloadAim is the most bytes that a broker should download for each byte that it serves.
const coldDownloadAim = 1.3

// coldJava runs the figure cold-java: a Java consumer reads all history of 500 partitions, from a
// restored broker and from its read replica. The history is twice as large as the disk cache.
func coldJava(ctx context.Context, w *testbed) error {
	cache, err := os.UserCacheDir()
	if err != nil {
		return err
	}
	kafka, err := peer.Gather(ctx, filepath.Join(cache, "tidewater-bench"))
	if err != nil {
		return err
	}
	if _, err := w.farStore(ctx); err != nil {
		return err
	}
	t := &history.Topic{Name: "wide", Shape: history.Shape{Partitions: 500, Segments: 1, Batches: w.b.scaled(280), Records: 16, ValueBytes: 1012}}
	if err := w.writeHistory(ctx, t); err != nil {
		return err
	}
	if _, _, err := w.restoreTo(ctx, "node"); err != nil {
		return err
	}
	if _, err := w.broker(ctx, "node"); err != nil {
		return err
	}
	if err := w.awaitLeaders(ctx, t); err != nil {
		return err
	}
	if err := w.consumeWithJava(ctx, kafka, t, "restored broker", w.ports.kafka); err != nil {
		return err
	}
	if _, err := w.startReplica(ctx); err != nil {
		return err
	}
	return w.consumeWithJava(ctx, kafka, t, "read replica", w.ports.replicaKafka)
}

// consumeWithJava reads a topic with kafka-consumer-perf-test, which keeps the consumer's default
// fetch sizes and time-outs. It fails if no record comes for a little less than request.timeout.ms.
func (w *testbed) consumeWithJava(ctx context.Context, kafka *peer.Kafka, t *history.Topic, from, addr string) error {
	records, relayed := strconv.Itoa(t.Partitions*int(t.End())), w.relay.bytes.Load()
	cmd := kafka.Tool("org.apache.kafka.tools.ConsumerPerformance", "--bootstrap-server", addr, "--topic", t.Name, "--num-records", records,
		"--hide-header", "--timeout", "29000", "--socket-buffer-size", "65536") // the consumer's default, unlike the tool's
	var out, said bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &said
	err := startAndWait(ctx, cmd)
	// javaRow lists the fields of the last line.
	lines := strings.Split(strings.TrimSpace(out.String()), "\n")
	f := strings.Split(lines[len(lines)-1], ", ")
	if err != nil || len(f) != 10 || f[4] != records {
		return errors.Join(err, fmt.Errorf("the Java consumer did not read %s records from the %s: %s%s", records, from, &out, &said))
	}
	mib, err := strconv.ParseFloat(f[2], 64)
	if err != nil {
		return err
	}
	r, downloaded := newResult("cold-java", "%d partitions, %s", t.Partitions, from), float64(w.relay.bytes.Load()-relayed)/(mib*(1<<20))
	if err := addAll(r, f[8:9], []value{{"", "MB/s", (1 << 20) / 1e6}}); err != nil {
		return err
	}
	return w.b.results.add(r.add("from the store", "bytes per byte", downloaded).aim(downloaded <= coldDownloadAim, "%g bytes per byte", coldDownloadAim))
}
