package bucket

import (
	"context"
	"fmt"
	"sync"
	"time"

	"tidewater/broker/log/partition"
	"tidewater/internal/limit/memory"
	"tidewater/internal/loop"
	"tidewater/internal/record"
	"tidewater/tiering/remote"
)

const (
	// aheadWorkers bounds the requests to the bucket that read ahead.
	aheadWorkers = 32
	// fillWorkers write chunks to the cache on disk.
	fillWorkers = 1
	// sweepEvery is how often readers that went away are looked for.
	sweepEvery = 5 * time.Second
)

// openCache opens the cache of bucket objects.
func (b *Bucket) openCache() (err error) {
	b.tokens = [remote.TaskKindCount]chan struct{}{remote.Ahead: make(chan struct{}, aheadWorkers), remote.Fill: make(chan struct{}, fillWorkers)}
	b.cache, err = remote.OpenCache(remote.CacheConfig{
		FS: b.cfg.Disk, Dir: b.cfg.CacheDir, BytesMax: b.cfg.CacheBytes, FreeBytesMin: b.cfg.FreeBytesMin, OwedBytes: b.cfg.OwedBytes,
		FetchBytesMax: b.cfg.Memory.Size(memory.BucketReads), MemoryBytesMax: b.cfg.Memory.Size(memory.BucketChunks),
		Now: b.cfg.Now, Wake: func(w remote.TaskKind) { loop.Wake(b.tokens[w]) },
	})
	if err != nil {
		return fmt.Errorf("open chunk cache: %w", err)
	}
	b.cfg.Memory.Track(memory.BucketChunks, b.cache.MemoryBytes)
	b.cfg.Memory.Shrinkable(memory.BucketChunks, b.cache.ResizeMemory)
	b.cfg.Memory.Track(memory.BucketIndexes, b.cache.IndexBytes)
	b.cfg.Memory.Shrinkable(memory.BucketIndexes, b.cache.ResizeIndexes)
	b.cfg.Memory.Track(memory.BucketReads, b.cache.FetchBytes)
	return nil
}

// RunCache reads ahead of the readers, writes chunks to the disk, and forgets readers that went
// away, until ctx ends.
func (b *Bucket) RunCache(ctx context.Context) error {
	var workers sync.WaitGroup
	for w, token := range b.tokens {
		for range cap(token) {
			workers.Go(func() { workCache(ctx, b.cache, remote.TaskKind(w), token) })
		}
	}
	workers.Go(func() { _ = loop.Every(ctx, sweepEvery, b.cache.Sweep) })
	workers.Wait()
	return nil
}

// Cache is the cache of bucket objects on disk and in memory.
func (b *Bucket) Cache() *remote.Cache { return b.cache }

// FreeCache deletes cached chunks from the disk and returns how many bytes that has freed.
func (b *Bucket) FreeCache(bytes int64) int64 { return b.cache.GiveBack(bytes) }

// workCache does one kind of the cache's work whenever there is some. A token
// means that there may be work for one more.
func workCache(ctx context.Context, c *remote.Cache, w remote.TaskKind, token <-chan struct{}) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-token:
		}
		for ctx.Err() == nil && c.Do(ctx, w) {
		}
	}
}

// Remote returns the part of a partition's log that is in the bucket.
func (b *Bucket) Remote(topic string, id record.PartitionID, compacted bool) partition.Remote {
	return remote.New(remote.Config{Store: b.cfg.Store, Dir: b.dir(topic, id), Cache: b.cache, Compacted: compacted})
}
