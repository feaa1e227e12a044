package main

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// A producer has a transaction open, as stream processors have for most of the time.
// Shows that consume prints what is committed before it and ends there.
func TestConsumeEndsBeforeAnOpenTransaction(t *testing.T) {
	t.Parallel()
	bs := newBrokers(t, 1, 1)
	bs.start(0)
	must(t, "", "topic", "create", "t", bs.kafka())
	bs.fill("t", 0, 3)
	k, err := kgo.NewClient(kgo.SeedBrokers(bs.list("kafka-addr", nil)), kgo.TransactionalID("one"),
		kgo.TransactionTimeout(10*time.Minute), kgo.DefaultProduceTopic("t"))
	if err != nil {
		t.Fatal(err)
	}
	defer k.Close()
	if err := k.BeginTransaction(); err != nil {
		t.Fatal(err)
	}
	if err := k.ProduceSync(t.Context(), kgo.StringRecord("open")).FirstErr(); err != nil {
		t.Fatal(err)
	}
	for args, want := range map[string]int{"--from=earliest": 3, "--committed=false": 4, "--offset=3": 0} {
		ctx, stop := context.WithTimeout(t.Context(), patience)
		all := []string{"consume", "t", args, bs.kafka()}
		if args == "--committed=false" {
			all = append(all, "--from=earliest")
		}
		out, err := command(ctx, all...).Output()
		if n := strings.Count(string(out), "\n"); err != nil || n != want {
			t.Errorf("consume %s: %d records, want %d, %v", args, n, want, err)
		}
		stop()
	}
	// The last records lie before an aborted one and its marker.
	want := must(t, "", "consume", "t", "--offset=2", bs.kafka())
	if err := k.EndTransaction(t.Context(), kgo.TryAbort); err != nil {
		t.Fatal(err)
	}
	if got := must(t, "", "consume", "t", "--offset=-1", bs.kafka()); got != want || got == "" {
		t.Errorf("the last record is %q, want %q", got, want)
	}
}
