package kafka

import (
	"context"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/internal/record"
)

func TestDeleteRecordsBeginsNoItemAfterItsTimeout(t *testing.T) {
	var begun atomic.Int32
	w := open(t, func(cfg *Config) {
		cfg.GuardTrim = func(ctx context.Context, _ record.PartitionID, _ record.Offset, _ func() error) error {
			begun.Add(1)
			<-ctx.Done()
			return ctx.Err()
		}
	})
	w.topic(t, "t", 1)
	req := &kmsg.DeleteRecordsRequest{TimeoutMillis: 1,
		Topics: []kmsg.DeleteRecordsRequestTopic{{Topic: "t", Partitions: make([]kmsg.DeleteRecordsRequestTopicPartition, 100)}}}
	if _, err := w.client(t).SeedBrokers()[0].Request(within(t), req); err != nil || begun.Load() != 1 {
		t.Errorf("%d items have begun: %v", begun.Load(), err)
	}
}
