package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

// stopOffsets says where a consume without --follow stops: at the ends that the partitions had when
// it began. If only committed records are printed, these are the ends of the committed records. A
// nil remaining never stops.
type stopOffsets struct {
	next map[int32]int64 // partition -> exclusive end that was not reached yet
	ends map[int32]int64
	// starts has the first offset of each selected partition, also of an empty one.
	starts map[int32]int64
}

// endsOf asks for the ends, and refuses a topic or partition that is not there.
func endsOf(ctx context.Context, k *kgo.Client, topic string, f consumeFlags) (*stopOffsets, error) {
	adm := kadm.NewClient(k)
	list := adm.ListEndOffsets
	if f.committed {
		list = adm.ListCommittedOffsets // records after it are not returned before their transaction ends
	}
	ends, err := fromLeaders(ctx, func() (kadm.ListedOffsets, error) { return list(ctx, topic) })
	if err != nil {
		return nil, fmt.Errorf("list end offsets of %s: %w", topic, err)
	}
	if _, ok := ends.Lookup(topic, f.partition); f.partition >= 0 && !ok {
		return nil, fmt.Errorf("topic %s has no partition %d; it has %d", topic, f.partition, len(ends[topic]))
	}
	if f.follow || f.group != "" {
		return nil, nil
	}
	starts, err := firstOffsets(ctx, adm, topic, f)
	if err != nil {
		return nil, err
	}
	r := &stopOffsets{next: map[int32]int64{}, ends: map[int32]int64{}, starts: map[int32]int64{}}
	for p, l := range ends[topic] {
		first, _ := starts.Lookup(topic, p)
		if f.partition >= 0 && p != f.partition {
			continue
		}
		if r.starts[p] = first.Offset; l.Offset > max(first.Offset, f.offset) {
			r.next[p], r.ends[p] = l.Offset, l.Offset
		}
	}
	return r, nil
}

// firstOffsets is where each partition will begin to be read.
func firstOffsets(ctx context.Context, adm *kadm.Client, topic string, f consumeFlags) (kadm.ListedOffsets, error) {
	starts, err := fromLeaders(ctx, func() (kadm.ListedOffsets, error) {
		if f.at.IsZero() {
			return adm.ListStartOffsets(ctx, topic)
		}
		return adm.ListOffsetsAfterMilli(ctx, f.at.UnixMilli(), topic)
	})
	if err != nil {
		return nil, fmt.Errorf("list start offsets of %s: %w", topic, err)
	}
	return starts, nil
}

// leaderWaitMax is longer than the 5 seconds for which the client keeps metadata.
const leaderWaitMax, leaderPause = 10 * time.Second, 100 * time.Millisecond

// fromLeaders lists offsets again while a partition changes its leader. The client does not.
func fromLeaders(ctx context.Context, list func() (kadm.ListedOffsets, error)) (kadm.ListedOffsets, error) {
	for end := time.Now().Add(leaderWaitMax); ; time.Sleep(leaderPause) {
		offsets, err := list()
		if err == nil {
			err = offsets.Error()
		}
		moving := errors.Is(err, kerr.OffsetNotAvailable) || errors.Is(err, kerr.NotLeaderForPartition) || errors.Is(err, kerr.LeaderNotAvailable)
		if !moving || ctx.Err() != nil || time.Now().After(end) {
			return offsets, err
		}
	}
}

func (r *stopOffsets) done() bool { return r != nil && len(r.next) == 0 }

// past reports whether a record came after the end that consume began with.
func (r *stopOffsets) past(rec *kgo.Record) bool {
	return r != nil && rec.Offset >= r.ends[rec.Partition]
}

// saw takes note of how far a partition was read; markers and aborted records
// at the end are not shown, so the high watermark of the answer counts too.
func (r *stopOffsets) saw(p kgo.FetchTopicPartition) {
	if r == nil {
		return
	}
	for _, rec := range p.Records {
		if rec.Offset+1 >= r.ends[p.Partition] {
			delete(r.next, p.Partition)
		}
	}
}
