package remote_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net/http"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"testing"

	"tidewater/internal/disk"
	"tidewater/internal/logio"
	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/tiering/manifest"
	"tidewater/tiering/remote"
)

// readAll reads the log from an offset on, with read-ahead, and releases each result.
func (b *beside) readAll(from record.Offset) {
	b.Helper()
	for at := from; at < b.end; {
		var err error
		at, err = b.read(b.Context(), at, besideChunk)
		must(b.T, err)
		b.do(remote.Ahead)
		b.do(remote.Fill)
	}
}

// The batches of a read stay as they are until its release, wherever they came from, although the
// whole log passes through the memory in the meantime.
func TestBatchesAreValidUntilRelease(t *testing.T) {
	readFirst := func(b *beside) {
		_, err := b.read(b.Context(), 0, besideChunk)
		must(b.T, err)
	}
	for name, c := range map[string]struct {
		before   func(*beside)
		bytesMax int
		from     logio.Source
	}{
		"bucket":            {func(*beside) {}, besideChunk, logio.FromBucket},
		"memory":            {readFirst, besideChunk, logio.FromCache},
		"disk":              {func(b *beside) { b.readAll(0) }, besideChunk, logio.FromCache},
		"block on the disk": {func(b *beside) { b.readAll(0) }, besideChunk / 8, logio.FromCache},
		"more than memory":  {func(*beside) {}, 20 * besideChunk, logio.FromBucket},
	} {
		t.Run(name, func(t *testing.T) {
			b := newBeside(t, remote.CacheConfig{BytesMax: 8 << 20, MemoryBytesMax: 12 * besideChunk})
			c.before(b)
			res, err := b.p.Read(t.Context(), logio.ReadRequest{BytesMax: c.bytesMax})
			must(t, err)
			if res.Bytes[c.from] == 0 {
				t.Fatalf("bytes by source are %v, want some from %s", res.Bytes, c.from)
			}
			// A second release of another result must not count for this one.
			other, err := b.p.Read(t.Context(), logio.ReadRequest{BytesMax: c.bytesMax})
			must(t, err)
			other.Release()
			other.Release()
			b.readAll(0)
			_, err = b.release(0, res)
			must(t, err)
			b.audit(8 << 20)
		})
	}
}

// Chunks that wait for the disk keep their buffers, even if their reader is far ahead.
func TestDiskCacheGetsChunksAfterTheirRelease(t *testing.T) {
	b := newBeside(t, remote.CacheConfig{BytesMax: 8 << 20, MemoryBytesMax: 12 * besideChunk})
	for at := record.Offset(0); at < b.end; {
		var err error
		at, err = b.read(t.Context(), at, besideChunk)
		must(t, err)
	}
	b.do(remote.Fill)
	b.asks(nil)
	b.readAll(0)
	if gets := b.asks(nil); len(gets) > 0 {
		t.Fatalf("the second reader needed GETs of %d bytes", gets)
	}
}

// A reader that releases its results needs few new buffers, and an idle cache frees the spare ones.
func TestReleasedBuffersAreUsedAgain(t *testing.T) {
	b := newBeside(t, remote.CacheConfig{MemoryBytesMax: 20 * besideChunk})
	pass := func() (allocated uint64) {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		for at := record.Offset(0); at < b.end; {
			res, err := b.p.Read(t.Context(), logio.ReadRequest{Offset: at, BytesMax: besideChunk})
			must(t, err)
			at = record.Batch(res.Batches[len(res.Batches)-1]).NextOffset()
			res.Release()
			b.do(remote.Ahead)
			b.audit(0)
		}
		runtime.ReadMemStats(&after)
		return after.TotalAlloc - before.TotalAlloc
	}
	pass()
	if allocated := pass(); allocated > uint64(len(b.log))/3 {
		t.Errorf("reading %d bytes allocated %d", len(b.log), allocated)
	}
	if b.cache.Sweep(); b.cache.Scribble() == 0 {
		t.Error("a cache in use has no spare buffers")
	}
	if b.cache.Sweep(); b.cache.Scribble() != 0 {
		t.Error("an idle cache keeps spare buffers")
	}
}

// network is the client of a store whose answers arrive in pieces, as those of a real one do.
type network struct {
	objstore.Client
	mem *objstore.Mem
	// answer returns what arrives of the bytes of a segment.
	answer func(body []byte) []byte
}

func (n *network) Get(ctx context.Context, key string, offset, length int64) (*http.Response, error) {
	// ctx may carry the reader's buffer, which this copy must not get.
	body, err := n.mem.Get(context.Background(), key, offset, length)
	if err != nil {
		return nil, err
	}
	resp := &http.Response{ContentLength: int64(len(body)), Header: http.Header{"Content-Range": {"bytes " + strconv.FormatInt(offset, 10) + "-/*"}}}
	if strings.HasSuffix(key, ".segment") {
		body = n.answer(body)
	}
	resp.Body = io.NopCloser(bytes.NewReader(body))
	return resp, ctx.Err()
}

func (n *network) List(ctx context.Context, prefix, from, _ string, _ int) ([]objstore.Info, string, error) {
	page, err := n.mem.List(ctx, prefix, "", 0)
	return slices.DeleteFunc(page.Objects, func(o objstore.Info) bool { return o.Key < from }), "", err
}

// Blocks are checked while they arrive. A wrong bit is found in each part of a request, and also if
// an earlier attempt has brought the right bytes. A damaged attempt does not spoil the next one.
func TestDamageIsFoundWhileBytesArrive(t *testing.T) {
	b := newBeside(t, remote.CacheConfig{})
	net := &network{mem: b.c.Mem}
	cfg := objstore.Config{Scheme: objstore.SchemeGCS, Bucket: "lake"}
	store, err := objstore.OpenCloud(cfg, func(objstore.Config, *http.Client) (objstore.Client, error) { return net, nil })
	must(t, err)
	read := func(attempts ...func([]byte) []byte) error {
		net.answer = func(body []byte) []byte {
			attempt := attempts[0]
			attempts = attempts[1:]
			return attempt(body)
		}
		cache, _ := openCache(t, 0)
		res, err := remote.New(remote.Config{Store: store, Dir: b.c.Dir(0), Cache: cache}).Read(t.Context(), logio.ReadRequest{BytesMax: 1, MinOne: true})
		if err == nil {
			_, err = b.release(0, res)
		}
		return err
	}
	flip := func(at int) func([]byte) []byte {
		return func(body []byte) []byte { body[at] ^= 1; return body }
	}
	size := 0
	whole := func(body []byte) []byte { size = len(body); return body }
	cut := func(body []byte) []byte { return body[:len(body)-1] }
	if must(t, read(whole)); size < 600<<10 {
		t.Fatalf("a request of %d bytes does not arrive in pieces", size)
	}
	for at := size - 1; at >= 0; at -= disk.BlockBytes * 8 {
		if err := read(flip(at)); !errors.Is(err, manifest.ErrCorrupt) {
			t.Errorf("wrong bit in byte %d of %d: %v", at, size, err)
		}
	}
	if err := read(cut, flip(0)); !errors.Is(err, manifest.ErrCorrupt) {
		t.Errorf("wrong bit in the second attempt: %v", err)
	}
	must(t, read(func(body []byte) []byte { return cut(flip(0)(body)) }, whole))
}
