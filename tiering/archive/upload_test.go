package archive_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"runtime"
	"slices"
	"strings"
	"testing"

	"tidewater/internal/logio"
	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/tiering/archive"
	"tidewater/tiering/archive/archivetest"
	"tidewater/tiering/manifest"
)

// discardingStore reads streams and keeps none of their bytes.
type discardingStore struct {
	objstore.Store
	sizes map[string]int64
}

func (s discardingStore) PutStreamIfAbsent(ctx context.Context, key string, body objstore.Stream) (err error) {
	r := body.Open(ctx)
	defer r.Close()
	s.sizes[key], err = io.Copy(io.Discard, r)
	return err
}

func (s discardingStore) Head(ctx context.Context, key string) (objstore.Info, error) {
	if size, ok := s.sizes[key]; ok {
		return objstore.Info{Key: key, Size: size}, nil
	}
	return s.Store.Head(ctx, key)
}

// The upload of a large segment from the disk allocates a few read buffers, and no copy. A read
// buffer takes 4 MiB of the heap, so about 16 MiB are expected.
//
// The counter is that of the process. No other test runs while a test without t.Parallel does.
func TestUploadDoesNotCopyTheSegment(t *testing.T) {
	w := newWorld(t)
	source := newDiskSource(t, 64<<20, 32<<10)
	p := archive.NewPartition(archive.Config{Store: discardingStore{w.mem, map[string]int64{}}, Dir: w.dir, Source: source, Name: "1-1"})
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	w.run(p)
	runtime.ReadMemStats(&after)
	if end, _ := source.Archived(); end != source.sealed.Next {
		t.Fatalf("archived up to %d, want %d", end, source.sealed.Next)
	}
	if allocated := after.TotalAlloc - before.TotalAlloc; allocated > 32<<20 {
		t.Errorf("the upload of 64 MiB allocated %d MiB", allocated>>20)
	}
}

// lendingSource lends copies of two batches at a time, and overwrites them when they are released,
// as the next read into the same buffer does.
type lendingSource struct {
	*archivetest.Log
	reads, batches, lent, lentMax int
	// change, if not nil, may alter the result of a read. Reads count from 1.
	change func(read int, batches [][]byte) ([][]byte, error)
}

func (s *lendingSource) Borrow(ctx context.Context, from, limit record.Offset, bytesMax int, _ *logio.ReadAhead) ([][]byte, func(), error) {
	s.reads++
	own, err := s.Batches(ctx, from, limit, bytesMax)
	var batches [][]byte
	for _, b := range own[:min(2, len(own))] {
		batches = append(batches, slices.Clone(b))
	}
	if err == nil && s.change != nil {
		batches, err = s.change(s.reads, batches)
	}
	if err != nil {
		return nil, nil, err
	}
	s.lent++
	s.batches += len(batches)
	s.lentMax = max(s.lentMax, s.lent)
	return batches, func() {
		s.lent--
		for _, b := range batches {
			clear(b)
		}
	}, nil
}

func fixedBytes(n int64) func() int64 { return func() int64 { return n } }

// lending seals ten batches without extents, which take five reads. An object holds heldReads.
func (w *world) lending(heldReads int) (*lendingSource, *archive.Partition) {
	w.fill(w.log, 10)
	w.log.Roll()
	source := &lendingSource{Log: w.log}
	return source, w.partition(source, func(c *archive.Config) {
		c.HeldBytesMax = fixedBytes(int64(len(w.log.Bytes(0, record.Offset(6*heldReads)))))
	})
}

// Without extents, too, each batch is read once. The upload borrows one read at a time, and uses
// no batch after its release.
func TestUploadWithoutExtentsReadsEachBatchOnce(t *testing.T) {
	for held := 1; held <= 5; held++ {
		w := newWorld(t)
		source, p := w.lending(held)
		w.run(p)
		w.wantCold(w.log, 30)
		if source.batches != 10 || source.lentMax > 1 || source.lent != 0 {
			t.Errorf("%d of 5 reads held: %d batches read, %d reads borrowed at once, %d not released", held, source.batches, source.lentMax, source.lent)
		}
	}
}

// The source fails or returns wrong batches at one of the reads. No object and no manifest is left,
// and the next run archives the segment.
func TestSourceThatFailsDuringTheUploadLeavesNothing(t *testing.T) {
	for name, tt := range map[string]struct {
		change func([][]byte) ([][]byte, error)
		want   error
	}{
		"error":   {func([][]byte) ([][]byte, error) { return nil, logio.ErrClosed }, logio.ErrClosed},
		"nothing": {func([][]byte) ([][]byte, error) { return nil, nil }, record.ErrCorrupt},
		"gap":     {func(b [][]byte) ([][]byte, error) { return b[1:], nil }, record.ErrCorrupt},
		"repeat":  {func(b [][]byte) ([][]byte, error) { return [][]byte{b[0], b[0], b[1]}, nil }, record.ErrCorrupt},
		"damage": {func(b [][]byte) ([][]byte, error) {
			b[1][len(b[1])-2] ^= 1
			return b, nil
		}, record.ErrCorrupt},
	} {
		t.Run(name, func(t *testing.T) {
			for at := 1; at <= 5; at++ {
				w := newWorld(t)
				source, p := w.lending(5)
				source.change = func(read int, batches [][]byte) ([][]byte, error) {
					if read == at {
						return tt.change(batches)
					}
					return batches, nil
				}
				if _, err := p.RunOnce(t.Context()); !errors.Is(err, tt.want) {
					t.Fatalf("read %d: error is %v, want %v", at, err, tt.want)
				}
				page, err := w.mem.List(t.Context(), strings.TrimSuffix(w.dir.ManifestPrefix(), "manifest/"), "", 0)
				w.must(err)
				if end, _ := w.log.Archived(); end != 0 || len(page.Objects) > 0 || source.lent != 0 {
					t.Fatalf("read %d: archived up to %d, %d reads not released, the bucket has %v", at, end, source.lent, page.Objects)
				}
				w.run(p)
				w.wantCold(w.log, 30)
			}
		})
	}
}

// Records are deleted during the request, up to the middle of a batch. The upload fails, and the
// next one begins with that batch, although its first offset cannot be read.
func TestLogStartMovesDuringTheUpload(t *testing.T) {
	w := newWorld(t)
	w.store = &objstore.Fault{Store: w.mem, Before: func(c objstore.Call) {
		if strings.HasSuffix(c.Key, ".segment") {
			w.log.Trim(7)
		}
	}}
	_, p := w.describedSource()
	if _, err := p.RunOnce(t.Context()); !errors.Is(err, logio.ErrOffsetOutOfRange) {
		t.Fatalf("error is %v, want %v", err, logio.ErrOffsetOutOfRange)
	}
	w.run(p)
	if !bytes.Equal(w.cold(), w.log.Bytes(6, 30)) {
		t.Error("the bucket does not have the batches from the log start on")
	}
}

// takenStore has an object under the key of each stream already.
type takenStore struct {
	objstore.Store
	change func(body []byte)
}

func (s takenStore) PutStreamIfAbsent(ctx context.Context, key string, body objstore.Stream) error {
	there, err := body.ReadAll(ctx)
	if err != nil {
		return err
	}
	s.change(there)
	if err := s.Put(ctx, key, there); err != nil {
		return err
	}
	return s.Store.PutStreamIfAbsent(ctx, key, body)
}

// An object under the key of a segment counts as uploaded only if it has the same bytes.
func TestTakenSegmentKeyIsReadBack(t *testing.T) {
	for flip, want := range []error{nil, manifest.ErrFenced} {
		w := newWorld(t)
		w.store = takenStore{w.mem, func(body []byte) { body[len(body)-1] ^= byte(flip) }}
		source, p := w.lending(5)
		_, err := p.RunOnce(t.Context())
		if end, _ := w.log.Archived(); !errors.Is(err, want) || (end == 30) != (want == nil) || source.lent != 0 {
			t.Errorf("error is %v, want %v; archived up to %d, %d reads not released", err, want, end, source.lent)
		}
	}
}
