package bucket

import (
	"context"
	"time"

	"tidewater/broker/peer/rpc"
	"tidewater/internal/loop"
	"tidewater/internal/record"
	"tidewater/tiering/archive"
)

// demandEvery is the least age of the last tail object before a reader causes another one. The
// readers of all tables that arrive in this time share it.
const demandEvery = 200 * time.Millisecond

// UploadTopic brings everything to the bucket that is committed now in the partitions of a topic
// that are led here. It returns rpc.ErrUploadsHeld if the bucket lacks records that an operator
// holds back. It also returns nil if it makes no progress, so the caller must check EndOffsets.End.
func (b *Bucket) UploadTopic(ctx context.Context, topic record.TopicID) error {
	want, held := map[record.PartitionID]record.Offset{}, b.limits().Paused
	var archives []*archive.Partition
	for _, led := range b.archives.List() {
		if id := led.Archive.Dir().ID; id.Topic == topic {
			if marks := led.Source.Marks(); marks.Leading {
				want[id], archives, held = marks.HighWatermark, append(archives, led.Archive), held || marks.CopyDisabled
			}
		}
	}
	if err := b.awaitManifests(ctx, archives); err != nil {
		return err
	}
	missing := func() (n record.Offset) {
		for id, end := range want {
			n += max(0, end-b.ownEnd(id))
		}
		return n
	}
	// A tail object has a bounded size, which all partitions share, so it may take several.
	for pause, before := demandEvery, missing(); before > 0; pause = 0 {
		if held {
			return rpc.ErrUploadsHeld
		}
		err := b.withTails(ctx, func(tails *archive.Tails, ctx context.Context) error {
			if missing() == 0 {
				return nil // another caller's object has the records
			}
			if err := loop.Sleep(ctx, pause-max(b.sinceWritten(), 0)); err != nil {
				return err
			}
			return tails.RunFor(ctx, topic)
		})
		// An error may be that of another topic's partition, and the object has the others.
		left := missing()
		if left >= before {
			return err
		}
		before = left
	}
	return nil
}
