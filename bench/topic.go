package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/internal/devenv/launch"
	"tidewater/internal/devenv/run"
	"tidewater/internal/fetch"
	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// records returns the sum of a topic's high watermarks.
func records(ctx context.Context, k *kgo.Client, topic string) (int64, error) {
	ends, err := kadm.NewClient(k).ListEndOffsets(ctx, topic)
	if err = errors.Join(err, ends.Error()); err != nil {
		return 0, fmt.Errorf("list end offsets of %s: %w", topic, err)
	}
	var sum int64
	ends.Each(func(o kadm.ListedOffset) { sum += o.Offset })
	return sum, nil
}

// waitSegments waits until the broker has written all log bytes to segments, and returns how long
// that took.
func (w *testbed) waitSegments(ctx context.Context) (time.Duration, error) {
	at := time.Now()
	err := run.Wait(ctx, time.Minute, "all bytes to be in segments", func() (bool, error) {
		m, err := launch.Metrics(ctx, w.ports.admin)
		if err != nil {
			return false, err
		}
		pending, ok := m["tidewater_log_pending_bytes"]
		if !ok {
			return false, errors.New("the broker has no metric tidewater_log_pending_bytes")
		}
		return pending == 0, nil
	})
	return time.Since(at), err
}

// waitTiered waits until the last record of each partition is in the bucket, in
// a segment that a manifest names.
func waitTiered(ctx context.Context, k *kgo.Client, topic string, limit time.Duration) error {
	var have int64
	want, err := records(ctx, k, topic)
	if err != nil {
		return err
	}
	err = run.Wait(ctx, limit, "the log to be in the bucket", func() (bool, error) {
		offsets, err := kadm.NewClient(k).ListOffsetsAfterMilli(ctx, logio.TimeLatestTiered, topic)
		if err = errors.Join(err, offsets.Error()); err != nil {
			return false, fmt.Errorf("list offsets of %s: %w", topic, err)
		}
		have = 0
		offsets.Each(func(o kadm.ListedOffset) { have += o.Offset + 1 }) // the last tiered offset is inclusive, -1 for none
		return have == want, nil
	})
	if err != nil {
		err = fmt.Errorf("%w: %d of %d offsets", err, have, want)
	}
	return err
}

// waitTrimmed waits until the hot tier of each partition is empty.
func waitTrimmed(ctx context.Context, k *kgo.Client, topic string, limit time.Duration) error {
	t, err := fetch.Open(ctx, k, topic)
	if err != nil {
		return err
	}
	return run.Wait(ctx, limit, "the hot tier to be trimmed", func() (bool, error) {
		for _, p := range t.Partitions {
			o, err := p.Offsets(ctx)
			if err != nil || o.LocalLogStart != o.HighWatermark {
				return false, err
			}
		}
		return true, nil
	})
}

// readFirst reads the first batch of a topic, as a fetch of one partition.
func readFirst(ctx context.Context, k *kgo.Client, topic string) error {
	t, err := fetch.Open(ctx, k, topic)
	if err != nil {
		return err
	}
	r, err := t.Partitions[0].Read(ctx, logio.ReadRequest{Offset: record.Offset(0), BytesMax: 1 << 20, MinOne: true})
	if err != nil {
		return err
	}
	if len(r.Batches) == 0 {
		return fmt.Errorf("topic %s: nothing at offset 0", topic)
	}
	return nil
}
