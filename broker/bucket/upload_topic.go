package bucket

import (
	"context"

	"tidewater/broker/peer/rpc"
	"tidewater/internal/record"
	"tidewater/tiering/archive"
)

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
	// A round takes only a part of a backlog, so it may take several.
	for before := missing(); before > 0; {
		if held {
			return rpc.ErrUploadsHeld
		}
		err := b.uploader.flush(ctx, b.Tails(), forReader, func() bool { return missing() == 0 })
		// An error may be that of another topic's partition, and the object has the others.
		left := missing()
		if left >= before {
			return err
		}
		before = left
	}
	return nil
}
