package auditlog

import (
	"errors"
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"tidewater/broker/log/journal"
	"tidewater/broker/log/multiraft"
	"tidewater/broker/log/partition"
	"tidewater/internal/disk"
	"tidewater/internal/logio"
	"tidewater/internal/record"
	"tidewater/internal/topicconfig"
)

// A log with the topic's properties keeps an event for 90 days, whatever the cluster's defaults.
func TestEventsAreKeptFor90Days(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		check := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		settings, faults := topicconfig.Parse(topicconfig.Merge(map[string]string{"retention.ms": "1", "retention.bytes": "1"}, new(Topic).spec().Configs))
		if len(faults) > 0 {
			t.Fatal(faults)
		}
		fsys, quiet, id := disk.NewMem(1<<30), slog.New(slog.DiscardHandler), record.PartitionID{Topic: record.TopicID{1}}
		j, _, err := journal.Open(journal.Config{FS: fsys, Dir: "journal", FileBytes: 64 << 10, FirstBytes: 64 << 10, Log: quiet})
		check(err)
		host, err := multiraft.Open(multiraft.Config{Node: 1, Journal: j, Log: quiet})
		check(err)
		defer func() { check(errors.Join(host.Close(), j.Close())) }()
		var days atomic.Int64
		p, err := partition.Open(partition.Config{ID: id, Host: partition.OnHost(host), FS: fsys, Dir: "audit", Settings: settings, Log: quiet,
			Budget: partition.NewBudget(1<<30, 1<<20), Now: func() time.Time { return time.Now().AddDate(0, 0, int(days.Load())) }})
		check(err)
		check(host.Start(multiraft.GroupConfig{ID: id, Replica: 1, StateMachine: p.StateMachine(), Sum: partition.Sum}))
		time.Sleep(time.Second) // for the election
		var b record.Builder
		b.Add(time.Now().UnixMilli(), nil, []byte("event"))
		batch, err := b.Build(0)
		check(err)
		done := make(chan error, 1)
		p.Append(logio.AppendRequest{Batch: batch, Acks: logio.AcksAll, Internal: true, Done: func(r logio.AppendResult) { done <- r.Err }})
		check(<-done)
		for start, day := range []int64{89, 91} {
			days.Store(day)
			for range 2 { // the first pass may only ask for a seal
				check(errors.Join(p.WriteSegments(t.Context(), false), p.Retain(t.Context())))
				synctest.Wait()
			}
			if o, _ := p.Marks(); o.LogStart != record.Offset(start) {
				t.Errorf("after %d days the log starts at %d", day, o.LogStart)
			}
		}
	})
}
