package remote

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"tidewater/internal/disk"
	"tidewater/internal/objstore"
	"tidewater/tiering/manifest"
)

// A reader reserves memory for a usual chunk, but one batch can be 32 times as large.
func TestLargeChunksLoadFromTheDiskInTurns(t *testing.T) {
	body := make([]byte, 5<<20)
	e, x := &manifest.Entry{}, newIndex([]manifest.Block{{CRC: manifest.CRC(body)}}, int64(len(body)), defaultChunkBytes)
	synctest.Test(t, func(t *testing.T) {
		slow := disk.NewFault(disk.NewMem(1 << 30))
		cache, err := OpenCache(CacheConfig{FS: slow, Dir: "cache", BytesMax: 64 << 20, FetchBytesMax: 2 * x.length, MemoryBytesMax: -1})
		if err != nil {
			t.Fatal(err)
		}
		cache.put([]string{chunkKey(e, x, 0)}, []int64{0, x.length}, body)
		var reads atomic.Int32
		var readers sync.WaitGroup
		proceed := make(chan struct{})
		slow.Before(func(c disk.Call) {
			if c.Op == disk.OpRead {
				reads.Add(1)
				<-proceed
			}
		})
		p := &Partition{cfg: Config{Cache: cache}}
		for range 4 {
			readers.Go(func() { p.blockFromDisk(e, x, 0) })
			readers.Go(func() {
				if got, err := p.chunk(t.Context(), e, x, 0, 1); err != nil || len(got.bytes) != len(body) {
					t.Errorf("got %d bytes: %v", len(got.bytes), err)
				}
			})
		}
		if synctest.Wait(); reads.Load() != 2 {
			t.Errorf("%d reads at once, want 2", reads.Load())
		}
		close(proceed)
		readers.Wait()
	})
}

// stalledStore counts the reads of whole objects, which wait for proceed.
type stalledStore struct {
	objstore.Store
	reads   atomic.Int32
	proceed chan struct{}
}

func (s *stalledStore) Get(ctx context.Context, key string, offset, length int64) ([]byte, error) {
	if length < 0 {
		s.reads.Add(1)
		<-s.proceed
	}
	return s.Store.Get(ctx, key, offset, length)
}

// Many producers make an index large. Its readers do not each load a copy.
func TestLargeIndexesLoadInTurns(t *testing.T) {
	e := &manifest.Entry{Index: "index", Length: 1}
	body := (&manifest.Index{Next: 1, Length: 1, Blocks: []manifest.Block{{}}, ProducersAtEnd: make([]byte, 1<<20)}).AppendTo(nil)
	synctest.Test(t, func(t *testing.T) {
		store := &stalledStore{Store: objstore.NewMem(time.Now), proceed: make(chan struct{})}
		cache, err := OpenCache(CacheConfig{FetchBytesMax: 2 * int64(len(body))})
		if err == nil {
			err = store.Put(t.Context(), e.Index, body)
		}
		if err != nil {
			t.Fatal(err)
		}
		p := New(Config{Store: store, Cache: cache})
		var readers sync.WaitGroup
		for range 8 {
			readers.Go(func() {
				if _, err := p.indexOf(t.Context(), e); err != nil {
					t.Error(err)
				}
			})
		}
		synctest.Wait()
		close(store.proceed)
		if readers.Wait(); store.reads.Load() != 2 {
			t.Errorf("the index was read %d times, want 2", store.reads.Load())
		}
	})
}
