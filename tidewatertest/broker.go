package tidewatertest

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"tidewater/internal/testwait"
	"tidewater/server"
)

const (
	// startTimeout ends the start of a broker that waits for stopped ones.
	startTimeout = time.Minute
	// shownLines is how much of a log a failed test shows.
	shownLines = 30
)

// Broker is one broker of a Cluster. Its addresses have the form host:port, and are empty if a
// setting has switched the server off. Do not call its other methods during Stop or Restart.
type Broker struct {
	t       testing.TB
	cfg     server.Config
	log     testwait.Buffer
	server  *server.Broker // of the latest start
	running bool
}

// KafkaAddr returns the address of the Kafka API.
func (b *Broker) KafkaAddr() string { return b.server.KafkaAddr() }

// CatalogAddr returns the address of the Iceberg REST catalog.
func (b *Broker) CatalogAddr() string { return b.server.CatalogAddr() }

// RegistryAddr returns the address of the schema registry.
func (b *Broker) RegistryAddr() string { return b.server.RegistryAddr() }

// ProxyAddr returns the address of the HTTP proxy.
func (b *Broker) ProxyAddr() string { return b.server.ProxyAddr() }

// AdminAddr returns the address of the console, the metrics and the admin API.
func (b *Broker) AdminAddr() string { return b.server.AdminAddr() }

// Log returns all that the broker has logged. Its wording can change with each version.
func (b *Broker) Log() string { return b.log.String() }

// Stop transfers the broker's leadership to others, and stops it. Its data stays. Stop does nothing
// if the broker is stopped.
func (b *Broker) Stop() {
	b.t.Helper()
	if !b.running {
		return
	}
	b.running = false
	if err := b.server.Close(); err != nil {
		b.t.Errorf("tidewatertest: stop broker %d: %v", b.cfg.NodeID, err)
	}
}

// Restart stops the broker if it runs, and starts it on the same data. It keeps its Kafka address;
// the others change. Together with the running brokers, it must form a majority of the cluster.
func (b *Broker) Restart() {
	b.t.Helper()
	b.Stop()
	if err := b.open(b.t.Context()); err != nil {
		b.t.Fatalf("tidewatertest: %v", err)
	}
}

func (b *Broker) open(ctx context.Context) error {
	ctx, stop := context.WithTimeout(ctx, startTimeout)
	defer stop()
	opened, err := server.Open(ctx, b.cfg, slog.New(slog.NewTextHandler(&b.log, nil)))
	if err != nil {
		return fmt.Errorf("start broker %d: %w", b.cfg.NodeID, err)
	}
	b.server, b.running, b.cfg.KafkaAddr = opened, true, opened.KafkaAddr()
	return nil
}

func (b *Broker) showLogIfFailed() {
	if b.t.Failed() {
		lines := strings.SplitAfter(b.Log(), "\n")
		b.t.Logf("the log of broker %d ends with:\n%s", b.cfg.NodeID, strings.Join(lines[max(0, len(lines)-shownLines):], ""))
	}
}
