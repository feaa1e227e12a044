package main

import (
	"context"
	"encoding/base64"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/internal/devenv/launch"
)

const (
	orderBytes = 300
	// policyRecords is how many records each row of the figure policies has at most.
	policyRecords = 2_000_000
	// rulesPerCPUSecond is the promise for validation with three rules.
	rulesPerCPUSecond = 100_000
)

// policies measures what a policy costs the broker: the same records go to topics that differ only
// in their policy. The CPU time is that of the whole broker, until the records are in segments.
func policies(ctx context.Context, w *testbed) error {
	keys := filepath.Join(w.dir, "policy-keys")
	if err := os.WriteFile(keys, []byte(base64.StdEncoding.EncodeToString(make([]byte, 32))), 0o600); err != nil {
		return err
	}
	broker, err := w.processes.StartBroker(ctx, "broker", w.withoutBucket("node").With("--policy-key-file", keys))
	if err != nil {
		return err
	}
	k, err := w.client(kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.ProducerBatchMaxBytes(128<<10))
	if err != nil {
		return err
	}
	defer k.Close()
	values := orders()
	for i, row := range []struct{ name, property, value string }{
		{"no policy", "tidewater.policy.rules", ""},
		{"three rules", "tidewater.policy.rules",
			`positive: value.amount > 0; currency: value.currency in ["EUR", "USD"]; email: value.user.email.contains("@")`},
		{"three masks: remove, replace and hash", "tidewater.policy.masks", `card: remove; user.name: replace "***"; user.email: hash`},
	} {
		topic := fmt.Sprint("orders-", i)
		if err := launch.CreateTopic(ctx, k, topic, 1, row.property, row.value); err != nil {
			return err
		}
		m := startMeter(broker)
		acked, err := produceOrders(ctx, k, topic, values, time.Duration(w.b.seconds)*time.Second)
		if err == nil {
			_, err = w.waitSegments(ctx)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", row.name, err)
		}
		u := m.stop()
		r := newResult("policies", "%s, %.0f JSON values of %d bytes", row.name, acked, orderBytes)
		r.add("", "records per CPU-s", acked/u.cpu[0]).add("broker", "CPU-s", u.cpu[0])
		if err := w.b.results.add(u.addOther(r)); err != nil {
			return err
		}
		if row.name == "three rules" && acked/u.cpu[0] < rulesPerCPUSecond {
			return fmt.Errorf("three rules: %.0f records per CPU-second, want %d", acked/u.cpu[0], rulesPerCPUSecond)
		}
	}
	return nil
}

// orders returns JSON values of orderBytes.
func orders() (values [][]byte) {
	random := rand.New(rand.NewPCG(1, 1))
	for id := range 1000 {
		head := fmt.Sprintf(`{"id":%d,"amount":%d.%02d,"currency":%q,"card":"%016d","user":{"name":"User %d","email":"user%[6]d@example.com"},`+
			`"items":[{"sku":"A-1","count":2},{"sku":"B-22","count":1}],"created":"2026-01-31T06:00:00Z","note":"`,
			id, 1+random.IntN(500), random.IntN(100), []string{"EUR", "USD"}[id%2], random.Int64N(1e16), random.IntN(1e6))
		values = append(values, []byte(head+strings.Repeat("x", orderBytes-len(head)-2)+`"}`))
	}
	return values
}

// produceOrders returns how many records were acked.
func produceOrders(ctx context.Context, k *kgo.Client, topic string, values [][]byte, limit time.Duration) (float64, error) {
	var acked counter
	done := func(_ *kgo.Record, err error) { acked.add(err, 1) }
	for i, at := 0, time.Now(); i < policyRecords && time.Since(at) < limit; i++ {
		k.Produce(ctx, &kgo.Record{Topic: topic, Value: values[i%len(values)]}, done)
	}
	if err := k.Flush(ctx); err != nil {
		return 0, err
	}
	return acked.get()
}
