package replay

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/internal/logio"
	"tidewater/internal/loop"
	"tidewater/internal/record"
	"tidewater/recovery/offline"
)

// A replay is an idempotent producer whose batch under way survives the process:
//
//	1. save the batch, with producer id and sequence, in FILE.replayed
//	2. produce it                     a run that is killed here or before 3. leaves the batch;
//	3. save that its lines are acked  the next run sends the same bytes, which a partition takes once

// sendAgain is the pause before a batch is sent again.
const sendAgain = 100 * time.Millisecond

// sentBatch is a batch that a cluster may have, and the position behind its last line.
type sentBatch struct {
	Topic     string        `json:"topic"`
	Partition int32         `json:"partition"`
	Batch     record.Batch  `json:"batch"`
	End       savedPosition `json:"end"`
}

// pendingRecord is a record, and the position behind its line.
type pendingRecord struct {
	*offline.SavedRecord
	at savedPosition
}

// topicPartition is the key of a sequence.
type topicPartition struct {
	topic     string
	partition int32
}

// send produces records of one partition as one batch, or as several if the topic requires that.
func (r *Replay) send(ctx context.Context, f *savedFile, pending []pendingRecord) error {
	first := pending[0]
	to := topicPartition{first.Topic, first.Partition}
	sequence := r.sequences[to]
	if err := r.stage(ctx, f, pending); err != nil {
		return err
	}
	err := r.finish(ctx, f)
	if half := len(pending) / 2; half > 0 && errors.Is(err, kerr.MessageTooLarge) {
		r.sequences[to] = sequence // the partition has not seen the batch
		if err := r.send(ctx, f, pending[:half]); err != nil {
			return err
		}
		return r.send(ctx, f, pending[half:])
	}
	if err != nil {
		return fmt.Errorf("produce line %d of %s to %s-%d: %w; remove the cause and run the same command again, which continues at this line",
			first.at.Lines, f.path, first.Topic, first.Partition, err)
	}
	r.Acked += int64(len(pending))
	return nil
}

// stage makes a batch of the records, and saves it as the one under way.
func (r *Replay) stage(ctx context.Context, f *savedFile, pending []pendingRecord) error {
	id, epoch, err := r.cfg.Client.ProducerID(ctx)
	if err != nil {
		return fmt.Errorf("get a producer id: %w", err)
	}
	to := topicPartition{pending[0].Topic, pending[0].Partition}
	b := record.Builder{Codec: record.Snappy, Producer: &record.Producer{ID: id, Epoch: epoch, Sequence: r.sequences[to]}}
	r.sequences[to] = (r.sequences[to] + int32(len(pending))) & math.MaxInt32
	for _, p := range pending {
		var headers []record.Header
		for _, h := range p.Headers {
			headers = append(headers, record.Header{Key: string(h.Key), Value: h.Value})
		}
		b.Add(p.Timestamp, p.Key, p.Value, headers...)
	}
	batch, err := b.Build(0)
	if err != nil {
		return err
	}
	f.progress.Sent = &sentBatch{Topic: to.topic, Partition: to.partition, Batch: batch, End: pending[len(pending)-1].at}
	return f.save(f.progress.savedPosition)
}

// finish produces the batch under way of a file, and saves the outcome if it is known.
func (r *Replay) finish(ctx context.Context, f *savedFile) error {
	sent, acked := f.progress.Sent, f.progress.savedPosition
	err := r.deliver(ctx, sent)
	if err == nil {
		acked = sent.End
	} else if !isRejected(err) {
		return err
	}
	f.progress.Sent = nil
	return errors.Join(err, f.save(acked))
}

// isRejected reports whether an error means that the partition does not have a batch, and will
// never take it.
func isRejected(err error) bool {
	return slices.ContainsFunc([]error{kerr.InvalidRecord, kerr.InvalidTimestamp, kerr.MessageTooLarge, kerr.RecordListTooLarge,
		kerr.CorruptMessage, kerr.OutOfOrderSequenceNumber}, func(code error) bool { return errors.Is(err, code) })
}

// deliver sends a batch until it is acked, it fails for good, or the timeout is over.
func (r *Replay) deliver(ctx context.Context, sent *sentBatch) error {
	ctx, stop := context.WithTimeout(ctx, r.cfg.Timeout)
	defer stop()
	for {
		err := r.attempt(ctx, sent)
		var code *kerr.Error
		if err == nil || isRejected(err) || errors.As(err, &code) && !code.Retriable {
			return err
		}
		if loop.Sleep(ctx, sendAgain) != nil {
			return err
		}
	}
}

// attempt sends a batch to the leader of its partition once.
func (r *Replay) attempt(ctx context.Context, sent *sentBatch) error {
	ask := kmsg.NewPtrMetadataRequest()
	ask.Topics = []kmsg.MetadataRequestTopic{{Topic: &sent.Topic}}
	m, err := ask.RequestWith(ctx, r.cfg.Client)
	if err != nil || len(m.Topics) != 1 {
		return cmp.Or(err, error(kerr.UnknownTopicOrPartition))
	}
	t := m.Topics[0]
	i := slices.IndexFunc(t.Partitions, func(p kmsg.MetadataResponseTopicPartition) bool {
		return p.Partition == sent.Partition && p.Leader >= 0
	})
	if i < 0 {
		return cmp.Or(kerr.ErrorForCode(t.ErrorCode), error(kerr.LeaderNotAvailable))
	}
	req := kmsg.NewPtrProduceRequest()
	req.Acks, req.TimeoutMillis = -1, int32(min(r.cfg.Timeout.Milliseconds(), math.MaxInt32))
	req.UnknownTags.Set(logio.ReplayTag, nil)
	req.Topics = []kmsg.ProduceRequestTopic{{Topic: sent.Topic, TopicID: t.TopicID,
		Partitions: []kmsg.ProduceRequestTopicPartition{{Partition: sent.Partition, Records: sent.Batch}}}}
	resp, err := req.RequestWith(ctx, r.cfg.Client.Broker(int(t.Partitions[i].Leader)))
	if err == nil && (len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != 1) {
		err = errors.New("the broker's answer is not about the batch")
	}
	if err == nil {
		answer := resp.Topics[0].Partitions[0]
		if err = kerr.ErrorForCode(answer.ErrorCode); err != nil && answer.ErrorMessage != nil {
			err = fmt.Errorf("%w (%s)", err, *answer.ErrorMessage)
		}
	}
	return err
}

// finishEarlier ends the batches that an earlier run has left under way, and reports whether there
// were any.
func (r *Replay) finishEarlier(ctx context.Context, files []*savedFile) (found bool, err error) {
	for _, f := range files {
		if f.progress.Sent == nil {
			continue
		}
		found = true
		m, err := kadm.NewClient(r.cfg.Client).BrokerMetadata(ctx)
		if err == nil {
			err = f.checkCluster(m.Cluster)
		}
		if err != nil {
			return found, err
		}
		// The lines of a rejected batch are read again, and the operator may have corrected them.
		if err := r.finish(ctx, f); err != nil && !isRejected(err) {
			return found, fmt.Errorf("produce the last batch of an earlier run of %s: %w; remove the cause and run the same command again", f.path, err)
		}
	}
	return found, nil
}
