package generator

import (
	"context"
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

// consumer returns the consumer of a latency run. It uses k to list offsets.
func (s Spec) consumer(ctx context.Context, k *kgo.Client) (*kgo.Client, error) {
	opts := []kgo.Opt{kgo.SeedBrokers(s.Brokers...), kgo.ClientID("bench-consumer")}
	if !s.FromEnd {
		return kgo.NewClient(append(opts, kgo.ConsumeTopics(s.Topic), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()))...)
	}
	// A consumer that looks up the end by itself could do so after the first records of the run.
	ends, err := kadm.NewClient(k).ListEndOffsets(ctx, s.Topic)
	if err = errors.Join(err, ends.Error()); err != nil {
		return nil, fmt.Errorf("list end offsets of %s: %w", s.Topic, err)
	}
	return kgo.NewClient(append(opts, kgo.ConsumePartitions(ends.KOffsets()))...)
}
