package main

import (
	"context"
	"os"
	"path/filepath"

	"tidewater/internal/devenv/launch"
	"tidewater/internal/devenv/run"
)

// The Go clients that read in the suite "histories", in addition to Sarama.
const (
	kafkaGoModule = "github.com/segmentio/kafka-go@v0.4.51"
	franzModule   = "github.com/twmb/franz-go@v1.22.2"
)

// buildHistories prepares histories.py and its readers.
func buildHistories(ctx context.Context, dir string) ([]string, error) {
	if _, err := buildConfluent(ctx, dir); err != nil {
		return nil, err
	}
	module := filepath.Join(dir, "readers")
	if err := os.MkdirAll(module, 0o755); err != nil {
		return nil, err
	}
	if err := os.WriteFile(filepath.Join(module, "go.mod"), []byte("module readers\n"), 0o644); err != nil {
		return nil, err
	}
	for _, step := range [][]string{
		{"cp", "../readers.go.txt", "readers.go"},
		{"go", "get", kafkaGoModule, franzModule, saramaModule},
		{"go", "build", "-mod=mod"},
	} {
		if err := command(ctx, module, step...); err != nil {
			return nil, err
		}
	}
	return kafkaTools("histories.py")(ctx, dir)
}

// startReplica starts a read replica of a Tidewater cluster.
func (w *testbed) startReplica(ctx context.Context) error {
	port, err := run.FreePorts(2)
	if err != nil {
		return err
	}
	w.replica = run.Loopback(port)
	_, err = w.processes.StartBroker(ctx, "replica", launch.Broker{Command: "replica", DataDir: filepath.Join(w.dir, "replica"),
		Kafka: w.replica, Admin: run.Loopback(port + 1), Flags: launch.BucketFlagsAs(w.bucket, launch.ReadOnlyKey)})
	return err
}
