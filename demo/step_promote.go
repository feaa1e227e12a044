package main

import (
	"context"
	"fmt"
	"os/exec"
	"strings"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/demo/flights"
	"tidewater/internal/devenv/launch"
)

// beforePromote is how many flights the source acks right before the promote.
const beforePromote = 500

// promote makes the read replica the writable cluster while its source runs, and proves that it has
// every record.
func promote(ctx context.Context, d *demo) error {
	if err := d.replica.Stop(syscall.SIGTERM, stopTimeout); err != nil {
		return err
	}
	if err := d.startReplica(ctx, launch.AccessKey, d.ports.replicaCatalog,
		"--catalog-access-key", launch.AccessKey, "--catalog-secret-key", launch.SecretKey); err != nil {
		return err
	}
	say("the replica runs with a key that may write")
	source, err := d.client()
	if err != nil {
		return err
	}
	defer source.Close()
	all, err := flights.Sample()
	if err != nil {
		return err
	}
	var batch []*kgo.Record
	for _, f := range all[:beforePromote] {
		batch = append(batch, &kgo.Record{Topic: topic, Key: []byte(f.Key), Value: f.Value})
	}
	if err := source.ProduceSync(ctx, batch...).FirstErr(); err != nil {
		return err
	}
	say("%d more records acked by the source, and at once: tidewater replica promote", len(batch))
	at := time.Now()
	out, err := exec.CommandContext(ctx, d.processes.Binary, "replica", "promote", "--admin", d.ports.replicaAdmin).CombinedOutput()
	took := time.Since(at)
	for line := range strings.Lines(string(out)) {
		say("  %s", strings.TrimSpace(line))
	}
	if err != nil {
		return fmt.Errorf("tidewater replica promote: %w", err)
	}
	say("writable at the replica's address, %s, after %s", d.ports.replicaKafka, round(took))
	if d.log, err = readLog(ctx, source); err != nil {
		return err
	}
	return d.continueOnPromoted(ctx, batch[0])
}

// continueOnPromoted stops the fenced source, and compares its log with the promoted cluster's.
func (d *demo) continueOnPromoted(ctx context.Context, next *kgo.Record) error {
	if err := d.broker.Stop(syscall.SIGTERM, stopTimeout); err != nil {
		return err
	}
	d.broker, d.ports.kafka, d.ports.admin, d.ports.catalog = d.replica, d.ports.replicaKafka, d.ports.replicaAdmin, d.ports.replicaCatalog
	k, err := d.client()
	if err != nil {
		return err
	}
	defer k.Close()
	promoted, err := readUpTo(ctx, k, d.log)
	if err != nil {
		return err
	}
	if err := same("old source and promoted replica", d.log, promoted); err != nil {
		return err
	}
	r, err := k.ProduceSync(ctx, &kgo.Record{Topic: topic, Key: next.Key, Value: next.Value}).First()
	if err != nil {
		return fmt.Errorf("produce to the promoted cluster: %w", err)
	}
	say("it acks the next record, at offset %d of partition %d", r.Offset, r.Partition)
	return nil
}
