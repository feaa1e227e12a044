package remote_test

import (
	"context"
	"errors"
	"testing"

	"tidewater/internal/disk"
	"tidewater/internal/logio"
	"tidewater/internal/record"
	"tidewater/tiering/archive/archivetest"
	"tidewater/tiering/remote"
)

// largeChunks makes the partition use chunks of four index blocks.
func (b *beside) largeChunks() {
	b.p = remote.New(remote.Config{Store: b.store(), Dir: b.c.Dir(0), Cache: b.cache, ChunkBytes: 4 * besideChunk, AheadMax: 2})
}

func total(gets []int64) (sum int64) {
	for _, n := range gets {
		sum += n
	}
	return sum
}

// The cache has less than a normal chunk for each of ten slow readers. The bucket still sends
// little more than they read.
func TestSlowReadersDoNotEvictEachOther(t *testing.T) {
	const readers, budget = 10, 16 * besideChunk
	b := newBeside(t, remote.CacheConfig{BytesMax: budget, MemoryBytesMax: 4 * besideChunk})
	b.largeChunks()
	var at [readers]record.Offset
	for i := range at {
		at[i] = b.end / readers * record.Offset(i)
	}
	for at[0] < b.end/readers {
		for i := range at {
			next, err := b.read(t.Context(), at[i], besideChunk/8)
			must(t, err)
			at[i] = next
			b.do(remote.Fill)
			b.audit(budget)
		}
	}
	if got := total(b.asks(nil)); got > int64(len(b.log))*3/2 {
		t.Fatalf("the bucket sent %d bytes for %d that were read", got, len(b.log))
	}
}

// A fast reader with small reads gets normal chunks by reading ahead, and a small read uses the
// normal chunks that the cache has.
func TestSmallReadsUseNormalChunks(t *testing.T) {
	b := newBeside(t, remote.CacheConfig{BytesMax: 8 << 20, MemoryBytesMax: 32 * besideChunk})
	for round, ownMax := range []int{4, 0} {
		b.largeChunks()
		own := 0
		for at := record.Offset(0); at < b.end; {
			next, err := b.read(t.Context(), at, besideChunk/8)
			must(t, err)
			at, own = next, own+len(b.asks(nil))
			b.do(remote.Ahead)
			b.do(remote.Fill)
			b.asks(nil)
			b.audit(8 << 20)
		}
		if own > ownMax {
			t.Fatalf("reader %d waited for %d requests, want at most %d", round+1, own, ownMax)
		}
	}
}

// Memory has no room for the chunks of all slow readers. They then read about what they need from
// the disk cache, and not a whole chunk for each answer. Damage there does not reach them.
func TestSlowReadersReadBlocksFromTheDiskCache(t *testing.T) {
	b := newBeside(t, remote.CacheConfig{BytesMax: 8 << 20, MemoryBytesMax: -1})
	b.p = remote.New(remote.Config{Store: b.store(), Dir: b.c.Dir(0), Cache: b.cache, ChunkBytes: 16 * besideChunk})
	readAll := func() {
		for at := record.Offset(0); at < b.end; {
			next, err := b.read(t.Context(), at, besideChunk/2)
			must(t, err)
			at = next
		}
	}
	readAll()
	b.asks(nil)
	fromDisk := 0
	b.fault.Before(func(c disk.Call) {
		if c.Op == disk.OpRead {
			fromDisk += c.Bytes
		}
	})
	readAll()
	if gets := b.asks(nil); len(gets) > 0 || fromDisk > 4*len(b.log) {
		t.Fatalf("reading %d bytes took %d bytes from the disk and %d requests", len(b.log), fromDisk, len(gets))
	}
	names, err := b.fs.List("cache")
	must(t, err)
	for _, name := range names {
		f, err := b.fs.Open("cache/" + name)
		must(t, err)
		_, err = f.WriteAt(disk.Alloc(disk.BlockBytes), 0)
		must(t, errors.Join(err, f.Close()))
	}
	readAll()
}

// Without any cache, a reader of whole chunks downloads each byte once, in one request per read.
func TestWholeChunksAreDownloadedOnce(t *testing.T) {
	for _, bytesMax := range []int{1, 3 * besideChunk, 4 * besideChunk, 20 * besideChunk} {
		b := newBeside(t, remote.CacheConfig{MemoryBytesMax: -1})
		b.largeChunks()
		for at := record.Offset(0); at < b.end; {
			res, err := b.p.Read(t.Context(), logio.ReadRequest{Offset: at, BytesMax: bytesMax, MinOne: true, Bucket: logio.WholeChunks})
			must(t, err)
			if gets := b.asks(nil); len(gets) != 1 || gets[0] != int64(res.Size()) || gets[0] > 4*besideChunk {
				t.Fatalf("a read of %d bytes returned %d, and requested %d", bytesMax, res.Size(), gets)
			}
			at, err = b.release(at, res)
			must(t, err)
		}
	}
}

func TestLargeChunkIsReservedBeforeItIsRead(t *testing.T) {
	c := archivetest.NewCluster(t, 1)
	var b record.Builder
	b.Add(0, nil, make([]byte, 3<<20))
	large, err := b.Build(0)
	must(t, err)
	c.Logs[0].AppendBatch(large)
	c.Logs[0].Roll()
	c.Step()
	cache, err := remote.OpenCache(remote.CacheConfig{})
	must(t, err)
	p := remote.New(remote.Config{Store: c.Mem, Dir: c.Dir(0), Cache: cache})
	for want, granted := range []bool{false, true} {
		asked := 0
		res, err := p.Read(t.Context(), logio.ReadRequest{BytesMax: 1, MinOne: true,
			Reserve: func(_ context.Context, bytes int) bool { asked = bytes; return granted }})
		if err != nil || asked != len(large) || len(res.Batches) != want {
			t.Errorf("granted is %t: %d batches after asking for %d bytes, %v", granted, len(res.Batches), asked, err)
		}
	}
}

// The memory pools count only the batches of a result.
func TestSmallResultKeepsNoLargeChunk(t *testing.T) {
	c := archivetest.NewCluster(t, 1)
	c.FillBytes(0, 10)
	c.FillBytes(0, 3<<20)
	c.Logs[0].Roll()
	c.Step()
	cache, err := remote.OpenCache(remote.CacheConfig{})
	must(t, err)
	res, err := remote.New(remote.Config{Store: c.Mem, Dir: c.Dir(0), Cache: cache}).Read(t.Context(), logio.ReadRequest{BytesMax: 1 << 20})
	if err != nil || len(res.Batches) != 1 || res.Release != nil {
		t.Errorf("%d batches, and they refer to the chunk: %t, %v", len(res.Batches), res.Release != nil, err)
	}
}
