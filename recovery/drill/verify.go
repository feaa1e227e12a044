package drill

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/internal/fetch"
	"tidewater/internal/limit/parallel"
	"tidewater/internal/logio"
	"tidewater/internal/loop"
	"tidewater/internal/observe/progress"
	"tidewater/internal/record"
	"tidewater/tiering/archive"
	"tidewater/tiering/check"
	"tidewater/tiering/manifest"
)

const (
	// sampleBytes is the size of the fetch at each place of a sample, and fetchBytes of the others.
	sampleBytes = 256 << 10
	fetchBytes  = 4 << 20
	// waitMax is how long the restored broker may take until a topic or the groups answer.
	waitMax    = 5 * time.Minute
	retryPause = 20 * time.Millisecond
	// readTries is how often a fetch may fail at one offset although its objects are sound.
	readTries = 5
	// verifiers is how many partitions are read at a time.
	verifiers = 4
)

// log is one restored partition.
type log struct {
	dir        manifest.Dir  // in the live cluster's incarnation
	start, end record.Offset // by the restore's plan; end is exclusive
	topic      *Topic
	kafka      *fetch.Partition
}

// verifier reads a restored cluster as a client does.
type verifier struct {
	*drill
	client *kgo.Client
	reader record.Reader
	topic  *fetch.Topic // the last one that it has opened
}

// retry repeats a request while the broker answers that it is not ready.
func retry(ctx context.Context, request func() error) error {
	for end := time.Now().Add(waitMax); ; {
		err := request()
		if !kerr.IsRetriable(err) || time.Now().After(end) {
			return err
		}
		if err := loop.Sleep(ctx, retryPause); err != nil {
			return err
		}
	}
}

// connect lets the requests for a log use this verifier's client.
func (v *verifier) connect(ctx context.Context, l *log) (err error) {
	if v.topic == nil || v.topic.Name != l.dir.Topic {
		if v.topic, err = fetch.Open(ctx, v.client, l.dir.Topic); err != nil {
			return err
		}
	}
	if int(l.dir.ID.Partition) >= len(v.topic.Partitions) {
		return fmt.Errorf("the topic has only %d partitions", len(v.topic.Partitions))
	}
	l.kafka = v.topic.Partitions[l.dir.ID.Partition]
	return nil
}

// waitForLogs waits until every partition answers, and compares its offsets with the plan. logs are
// sorted by topic.
func (v *verifier) waitForLogs(ctx context.Context, logs []*log) error {
	for _, l := range logs {
		var o logio.Offsets
		err := retry(ctx, func() (err error) {
			if err := v.connect(ctx, l); err != nil {
				return err
			}
			o, err = l.kafka.Offsets(ctx)
			return err
		})
		if err != nil {
			return fmt.Errorf("wait for %s: %w", check.PartitionName(l.dir), err)
		}
		// Coordinators append to their logs when they start, so a log may be longer than planned.
		if o.HighWatermark < l.end {
			v.unreadable(l, fmt.Sprintf("the log ends at offset %d, the restore found records up to %d", o.HighWatermark, l.end))
			l.end = o.HighWatermark
		} else if o.LastStable < l.end {
			v.unreadable(l, fmt.Sprintf("a transaction is still open at offset %d, where read_committed consumers stop", o.LastStable))
		}
	}
	return nil
}

// readGroups reads the committed offsets of all groups.
func (v *verifier) readGroups(ctx context.Context) error {
	admin := kadm.NewClient(v.client)
	err := retry(ctx, func() error {
		groups, err := admin.ListGroupsByType(ctx, []string{"classic", "consumer"})
		if shards := (*kadm.ShardErrors)(nil); errors.As(err, &shards) && len(shards.Errs) > 0 {
			return shards.Errs[0].Err
		}
		if err != nil {
			return err
		}
		committed := 0
		for _, group := range groups.Groups() {
			offsets, err := admin.FetchOffsets(ctx, group)
			if err == nil {
				err = offsets.Error()
			}
			if err != nil {
				return fmt.Errorf("group %s: %w", group, err)
			}
			offsets.Each(func(kadm.OffsetResponse) { committed++ })
		}
		v.report.Verified.Groups, v.report.Verified.GroupOffsets = len(groups), committed
		return nil
	})
	if err != nil {
		return fmt.Errorf("read the offsets of groups: %w", err)
	}
	return nil
}

// verifyAll verifies several logs at a time. Each verifier has a client of its own, because a
// connection answers one fetch after the other.
func (d *drill) verifyAll(ctx context.Context, options []kgo.Opt, logs []*log) error {
	var taken atomic.Int64
	return parallel.AtMost(verifiers)(ctx, verifiers, func(ctx context.Context, _ int) error {
		client, err := kgo.NewClient(options...)
		if err != nil {
			return err
		}
		defer client.Close()
		v := &verifier{drill: d, client: client}
		for i := taken.Add(1) - 1; i < int64(len(logs)); i = taken.Add(1) - 1 {
			progress.Report(ctx, progress.Step{What: "reading partitions", Done: i, Total: int64(len(logs))})
			l := logs[i]
			if err = retry(ctx, func() error { return v.connect(ctx, l) }); err == nil {
				l.kafka.ReturnStorageErrors = true
				err = v.verify(ctx, l)
			}
			if err != nil {
				return fmt.Errorf("verify %s: %w", check.PartitionName(l.dir), err)
			}
		}
		return nil
	})
}

// verify reads all of a log, or a sample: the oldest records, the newest batch, and a random place
// in each of some equal parts in between.
func (v *verifier) verify(ctx context.Context, l *log) (err error) {
	at := l.start
	if v.All {
		for at < l.end && err == nil {
			at, err = v.read(ctx, l, at, fetchBytes)
		}
		return err
	}
	part := max((l.end-l.start)/record.Offset(max(v.Samples-2, 1)), 1)
	for i := 0; i < v.Samples && at < l.end && err == nil; i++ {
		place := l.start
		if i == v.Samples-1 {
			place = l.end - 1
		} else if i > 0 {
			place += part*record.Offset(i-1) + rand.N(part)
		}
		// Places ascend, so no record counts twice.
		at, err = v.read(ctx, l, min(max(at, place), l.end-1), sampleBytes)
	}
	return err
}

// read verifies one fetch from an offset on. It returns a higher offset, at which to continue.
func (v *verifier) read(ctx context.Context, l *log, at record.Offset, bytesMax int) (record.Offset, error) {
	for try := 1; ; try++ {
		res, err := l.kafka.Read(ctx, logio.ReadRequest{Offset: at, BytesMax: bytesMax, MinOne: true})
		if err == nil && len(res.Batches) > 0 {
			return v.verifyBatches(l, at, res.Batches), nil
		}
		if ctx.Err() != nil {
			return at, ctx.Err()
		}
		if err == nil {
			err = errors.New("the broker returns no records")
		}
		// The fetch may have failed for a later object than the one with this offset. So ask for one batch
		// before that object is examined.
		if bytesMax > 1 {
			bytesMax = 1
			continue
		}
		if next, err := v.explain(ctx, l, at, err); err != nil || next > at {
			return next, err
		}
		if try >= readTries {
			v.unreadable(l, fmt.Sprintf("offset %d: %v; later records of the partition were not read", at, err))
			return l.end, nil
		}
	}
}

// explain finds out why a fetch failed, since the Kafka API names no object. It returns the offset
// after the records that are expired or have a defect, and at if there are none.
func (v *verifier) explain(ctx context.Context, l *log, at record.Offset, failed error) (record.Offset, error) {
	var start record.Offset
	if errors.Is(failed, logio.ErrOffsetOutOfRange) {
		// The restored broker applies the topic's retention, as it would after a real restore.
		o, err := l.kafka.Offsets(ctx)
		if err != nil {
			return at, err
		}
		start = o.LogStart
	} else {
		live, defect, err := archive.CheckOffset(ctx, v.store, l.dir, at)
		if err != nil {
			return at, err
		}
		if defect != nil {
			v.fail(check.FindingOf(l.dir, defect))
			return max(defect.Next, at), nil
		}
		// The live cluster may have merged the objects that the restore found, and deleted them. The
		// merged segment has passed the check above.
		merged, err := archive.MergedSince(ctx, v.store, l.dir, at, v.report.Started)
		if err != nil {
			return at, err
		}
		start = max(live, merged)
	}
	next := max(min(start, l.end), at)
	v.mu.Lock()
	defer v.mu.Unlock()
	l.topic.Expired += int64(next - at)
	return next, nil
}

// verifyBatches checks that batches continue a log at an offset without a gap, and decodes their
// records. The fetch has compared their checksums. It returns the offset at which to continue.
func (v *verifier) verifyBatches(l *log, at record.Offset, batches [][]byte) record.Offset {
	for i, raw := range batches {
		b := record.Batch(raw)
		if at >= l.end {
			break
		}
		if b.BaseOffset() > at || b.NextOffset() <= at || i > 0 && b.BaseOffset() != at {
			v.unreadable(l, fmt.Sprintf("the broker returns offsets %d to %d for offset %d", b.BaseOffset(), b.LastOffset(), at))
			return max(b.NextOffset(), at+1)
		}
		records := int64(0)
		for r := range v.reader.Records(b) {
			if r.Offset >= at && !b.Control() {
				records++
			}
		}
		if err := v.reader.Err(); err != nil {
			v.unreadable(l, err.Error())
		} else {
			v.mu.Lock()
			v.report.count(l.topic, records, b)
			v.mu.Unlock()
		}
		at = b.NextOffset()
	}
	return at
}

func (v *verifier) unreadable(l *log, detail string) {
	v.fail(check.Finding{Problem: Unreadable, Partition: check.PartitionName(l.dir), Detail: detail})
}

func (v *verifier) fail(f check.Finding) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.report.fail(f)
}
