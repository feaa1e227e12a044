package replicas

import (
	"context"
	"crypto/rand"
	"time"

	"tidewater/broker/log/partition"
	"tidewater/internal/guard"
	"tidewater/internal/limit/memory"
	"tidewater/internal/limit/rate"
	"tidewater/internal/limit/scheduler"
	"tidewater/internal/loop"
)

const (
	// compactEvery is how often compacted topics are visited, which costs little if nothing is
	// due. Kafka's log.cleaner.backoff.ms is three times as long.
	compactEvery = 5 * time.Second
	// Two passes share memory.CompactionKeys: one on disk, and one in the bucket. 32 MiB hold nearly
	// 400,000 keys.
	passesMax = 2
	// inUsePause is how long a pass waits for a step that uses the segments.
	inUsePause = 5 * time.Millisecond
)

// runCompaction compacts the replicas of compacted topics, one after the other, until ctx ends.
// Each replica is compacted for itself, whether or not it leads.
func (ps *Set) runCompaction(ctx context.Context) error {
	cfg := &ps.cfg
	if cfg.CompactionBytesPerSecond == 0 {
		return nil
	}
	p := rateLimiter{bytesPerSecond: cfg.CompactionBytesPerSecond}
	limits := &ps.Compaction
	limits.KeysBytesMax, limits.Pace, limits.Settled = cfg.Memory.Size(memory.CompactionKeys)/passesMax, p.wait, ps.settledEverywhere
	limits.Salt = keysSalt
	return cfg.Scheduler.Every(ctx, scheduler.Compact, compactEvery, func() {
		for _, h := range ps.All() {
			h.ForgetArchive()
			err := guard.Call(func() error {
				if err := h.Compact(ctx, limits); err != nil {
					return err
				}
				return h.Join(ctx, limits)
			})
			ps.stepped(ctx, h, "compaction", &h.compacting, err)
		}
	})
}

// runBucketCompaction compacts the tiered partitions that this broker leads, until the context
// ends. It is a job of its own, so that a slow bucket does not delay the compaction of local
// topics.
func (ps *Set) runBucketCompaction(ctx context.Context) error {
	cfg := &ps.cfg
	if cfg.CompactionBytesPerSecond == 0 || cfg.Bucket == nil {
		return nil
	}
	p := rateLimiter{bytesPerSecond: cfg.CompactionBytesPerSecond}
	limits := &partition.Compaction{KeysBytesMax: cfg.Memory.Size(memory.CompactionKeys) / passesMax, Pace: p.wait, Settled: ps.trimmedEverywhere,
		Salt: keysSalt}
	return cfg.Scheduler.Every(ctx, scheduler.Compact, compactEvery, func() {
		for _, h := range ps.All() {
			err := guard.Call(func() error { return cfg.Bucket.Compact(ctx, h.Partition, limits) })
			ps.stepped(ctx, h, "compaction in the bucket", &h.compactingBucket, err)
		}
	})
}

func keysSalt() (salt [16]byte) {
	_, _ = rand.Read(salt[:]) // never fails
	return salt
}

// rateLimiter limits the rate of one reader and writer.
type rateLimiter struct {
	bytesPerSecond int64
	bucket         rate.Bucket
}

// wait blocks until the rate allows this many bytes more. For 0 it waits for inUsePause.
func (p *rateLimiter) wait(ctx context.Context, bytes int64) error {
	pause := inUsePause
	if bytes > 0 {
		pause = p.bucket.Take(time.Now(), float64(bytes), rate.Limit{PerSecond: float64(p.bytesPerSecond)})
		if pause < inUsePause {
			return ctx.Err() // many small ones together are worth a timer
		}
	}
	return loop.Sleep(ctx, pause)
}
