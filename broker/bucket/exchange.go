package bucket

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"tidewater/broker/peer/rpc"
	"tidewater/internal/record"
	"tidewater/tiering/manifest"
)

// askTimeout bounds one question to the other brokers.
const askTimeout = 2 * time.Second

// AnswerEnds answers rpc.Ends and rpc.Table.
func (b *Bucket) AnswerEnds(ctx context.Context, _ int32, r rpc.EndsRequest) (rpc.EndsAnswer, error) {
	b.SetTable(r.Marks)
	if r.Upload {
		if err := b.UploadTopic(ctx, r.Topic); err != nil {
			return rpc.EndsAnswer{}, fmt.Errorf("upload the tail: %w", err)
		}
	}
	return b.Answer(r.Topic, b.archives.List()), nil
}

// Exchange tells other brokers how far tables are, and stores how far they say that the bucket
// holds the wanted topics. Brokers that are down lead nothing and are not asked. The error is that
// of a broker that is up and did not answer.
func (b *Bucket) Exchange(ctx context.Context, nodes []int32, r rpc.EndsRequest, wanted func(record.TopicID) bool) error {
	return b.ask(ctx, &rpc.Table, nodes, r, wanted)
}

func (b *Bucket) ask(ctx context.Context, call *rpc.Call[rpc.EndsRequest, rpc.EndsAnswer], nodes []int32, request rpc.EndsRequest,
	wanted func(record.TopicID) bool,
) error {
	ctx, stop := context.WithTimeout(ctx, askTimeout)
	defer stop()
	var errs []error
	for r := range call.AskAll(ctx, b.cfg.Network, nodes, request) {
		if r.Err != nil {
			errs = append(errs, fmt.Errorf("ask broker %d: %w", r.Node, r.Err))
			continue
		}
		r.Answer.Ends = slices.DeleteFunc(r.Answer.Ends, func(m rpc.PartitionMark) bool { return !wanted(m.ID.Topic) })
		b.Add(r.Node, &r.Answer)
	}
	return errors.Join(errs...)
}

// cutEnds returns the ends of a class of topics for a cut. All leaders are asked first.
func (b *Bucket) cutEnds(ctx context.Context, class manifest.Class) ([]manifest.CutEnd, error) {
	if err := b.ask(ctx, &rpc.Ends, b.cfg.Others(), rpc.EndsRequest{}, func(record.TopicID) bool { return true }); err != nil {
		return nil, err
	}
	c := b.cfg.Controller()
	var parts []manifest.CutEnd
	for _, t := range c.View().Topics() {
		if manifest.ClassOf(t.Name) != class || !c.Settings(t).Tiered {
			continue
		}
		for n := range t.Partitions {
			parts = append(parts, manifest.CutEnd{Topic: t.Name, Partition: record.PartitionID{Topic: t.ID, Partition: int32(n)}})
		}
	}
	b.Cut(parts)
	return parts, nil
}
