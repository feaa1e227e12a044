package bucket

import (
	"context"
	"errors"

	"tidewater/internal/objstore"
	"tidewater/internal/topicconfig"
	"tidewater/tiering/archive"
)

// retentionSteps: a merged segment has at most this part of a topic's retention.
const retentionSteps = 10

// mergeSegments prepares one merge for each partition that has many small segments in the bucket,
// one partition at a time. The archive loop commits them.
func (b *Bucket) mergeSegments(ctx context.Context) error {
	var faults []error
	c := b.cfg.Controller()
	for _, led := range b.archives.List() {
		topic := c.View().Topic(led.Archive.Dir().ID.Topic)
		if topic == nil || ctx.Err() != nil {
			continue
		}
		settings := c.Settings(topic)
		limits := mergeLimits(&settings)
		limits.SpareInherited = b.predecessorMonitor.inWindow()
		prepared, err := led.Archive.PrepareMerge(ctx, limits)
		if prepared {
			b.merges.Add(1)
		}
		// The bucket's trouble is that of all partitions, so do not ask for each of them.
		if faults = append(faults, err); errors.Is(err, objstore.ErrUnavailable) {
			break
		}
	}
	return errors.Join(faults...)
}

// mergeLimits returns how large a merged segment of a topic may be. It is no larger than a segment
// that the topic's settings would make, and small next to its retention. So merges do not keep
// records much longer than the user expects.
func mergeLimits(s *topicconfig.Settings) archive.MergeLimits {
	limits := archive.MergeLimits{Bytes: s.SegmentBytes, Span: s.SegmentAge}
	if s.RetentionBytes >= 0 {
		limits.Bytes = min(limits.Bytes, s.RetentionBytes/retentionSteps)
	}
	if s.Retention >= 0 {
		limits.Span = min(limits.Span, s.Retention/retentionSteps)
	}
	if s.CleanupCompact {
		limits.Span = min(limits.Span, s.MaxCompactionLag) // compaction goes by a segment's newest record
	}
	return limits
}
