package archive_test

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"strings"
	"testing"

	"tidewater/internal/logio"
	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/tiering/archive"
)

// describedSource seals ten batches, which take five reads. Two batches make an extent.
func (w *world) describedSource(change ...func(*archive.Config)) (*lendingSource, *archive.Partition) {
	w.log.ExtentBatches = 2
	w.fill(w.log, 10)
	w.log.Roll()
	source := &lendingSource{Log: w.log}
	return source, w.partition(source, append(change, func(c *archive.Config) { c.HeldBytesMax = fixedBytes(1) })...)
}

// Each batch is read once, also if the segment becomes several objects.
func TestUploadReadsEachBatchOnce(t *testing.T) {
	for _, objects := range []int{1, 2, 3} {
		w := newWorld(t)
		source, p := w.describedSource(func(c *archive.Config) {
			c.ObjectBytesMax = int64(len(w.log.Bytes(0, record.Offset(6*((5+objects-1)/objects))))) * 9 / 10
		})
		res, err := p.RunOnce(t.Context())
		w.must(err)
		w.wantCold(w.log, 30)
		if source.reads != 5 || source.lentMax > 1 || source.lent != 0 || res.Segments != objects {
			t.Errorf("%d objects, want %d: %d reads, %d borrowed at once, %d not released", res.Segments, objects, source.reads, source.lentMax, source.lent)
		}
	}
}

// The source fails or returns a wrong batch during the only read. No object and no manifest is
// left, and the next run archives the segment.
func TestFaultDuringTheOnlyReadLeavesNothing(t *testing.T) {
	for name, tt := range map[string]struct {
		change func([][]byte) ([][]byte, error)
		want   error
	}{
		"error": {func([][]byte) ([][]byte, error) { return nil, logio.ErrClosed }, logio.ErrClosed},
		"gap":   {func(b [][]byte) ([][]byte, error) { return b[1:], nil }, record.ErrCorrupt},
		"damage": {func(b [][]byte) ([][]byte, error) {
			b[1][len(b[1])-2] ^= 1
			return b, nil
		}, record.ErrCorrupt},
		"other records with a valid CRC": {func(b [][]byte) ([][]byte, error) {
			b[1][len(b[1])-2] ^= 1
			record.Batch(b[1]).SetCRC()
			return b, nil
		}, objstore.ErrChanged},
	} {
		for at := 1; at <= 5; at++ {
			w := newWorld(t)
			source, p := w.describedSource()
			source.change = func(read int, batches [][]byte) ([][]byte, error) {
				if read == at {
					return tt.change(batches)
				}
				return batches, nil
			}
			if _, err := p.RunOnce(t.Context()); !errors.Is(err, tt.want) {
				t.Fatalf("%s at read %d: error is %v, want %v", name, at, err, tt.want)
			}
			page, err := w.mem.List(t.Context(), strings.TrimSuffix(w.dir.ManifestPrefix(), "manifest/"), "", 0)
			w.must(err)
			if end, _ := w.log.Archived(); end != 0 || len(page.Objects) > 0 || source.lent != 0 {
				t.Fatalf("%s at read %d: archived up to %d, %d reads not released, the bucket has %v", name, at, end, source.lent, page.Objects)
			}
			w.run(p)
			w.wantCold(w.log, 30)
		}
	}
}

// misdescribed is a source whose last extent has a wrong epoch, which no checksum covers.
type misdescribed struct{ *lendingSource }

func (s misdescribed) Sealed(from record.Offset) []archive.Segment {
	all := s.Log.Sealed(from)
	for _, one := range all {
		one.Extents[len(one.Extents)-1].Epoch++
	}
	return all
}

func TestWrongExtentCostsOneAttempt(t *testing.T) {
	w := newWorld(t)
	source, _ := w.describedSource()
	p := w.partition(misdescribed{source})
	if _, err := p.RunOnce(t.Context()); !errors.Is(err, objstore.ErrChanged) {
		t.Fatalf("error is %v, want %v", err, objstore.ErrChanged)
	}
	w.run(p)
	w.wantCold(w.log, 30)
}

// retryingStore gives up its first attempt of each stream in the middle.
type retryingStore struct{ objstore.Store }

func (s retryingStore) PutStreamIfAbsent(ctx context.Context, key string, body objstore.Stream) error {
	r := body.Open(ctx)
	for range 4 {
		if _, err := r.Read(make([]byte, body.Size)); err != nil {
			return err
		}
	}
	return errors.Join(r.Close(), s.Store.PutStreamIfAbsent(ctx, key, body))
}

func TestIndexIsThatOfTheAttemptThatSucceeds(t *testing.T) {
	w := newWorld(t)
	w.store = retryingStore{w.mem}
	_, p := w.describedSource()
	w.run(p)
	w.wantCold(w.log, 30)
}

// withGap is a source that has no extent for some batches in the middle of a segment.
type withGap struct{ *lendingSource }

func (s withGap) Sealed(from record.Offset) []archive.Segment {
	all := s.Log.Sealed(from)
	for i := range all {
		all[i].Extents = slices.Delete(all[i].Extents, 2, 3)
	}
	return all
}

func TestBatchesWithoutAnExtentAreUploadedToo(t *testing.T) {
	w := newWorld(t)
	source, _ := w.describedSource()
	_, err := w.partition(withGap{source}).RunOnce(t.Context())
	w.must(err)
	w.wantCold(w.log, 30)
}

// restarted is a source whose extents come from its disk, without epochs.
type restarted struct{ *lendingSource }

func (s restarted) Sealed(from record.Offset) []archive.Segment {
	all := s.Log.Sealed(from)
	for _, one := range all {
		for i := range one.Extents {
			one.Extents[i].Epoch = logio.EpochUnknown
		}
	}
	return all
}

// Each object gets the epoch of its own last batch, also if a later epoch follows it.
func TestSegmentsFromBeforeARestartAreReadOnce(t *testing.T) {
	w := newWorld(t)
	w.log.ExtentBatches = 2
	for epoch := range record.LeaderEpoch(3) {
		w.fill(w.log, 2)
		w.log.Lead(10+epoch, true)
		w.fill(w.log, 2)
		w.log.Roll()
	}
	source := &lendingSource{Log: w.log}
	w.run(w.partition(restarted{source}, func(c *archive.Config) { c.HeldBytesMax = fixedBytes(1) }))
	if w.wantCold(w.log, 36); source.reads != 6 {
		t.Errorf("%d reads, want one for every two batches", source.reads)
	}
}

// The log start is inside an extent. Only the batches up to the next extent are held in memory.
func TestUploadFromInsideAnExtentReadsEachBatchOnce(t *testing.T) {
	w := newWorld(t)
	source, _ := w.describedSource()
	w.log.Trim(9)
	p := w.partition(source, func(c *archive.Config) { c.HeldBytesMax = fixedBytes(int64(len(w.log.Bytes(0, 12)))) })
	res, err := p.RunOnce(t.Context())
	w.must(err)
	if !bytes.Equal(w.cold(), w.log.Bytes(9, 30)) || source.batches != 7 || source.lentMax > 1 || res.Segments != 2 {
		t.Errorf("%d objects, %d batches read, %d reads borrowed at once; want 2, 7 and 1", res.Segments, source.batches, source.lentMax)
	}
}

// A segment stays damaged near its end. The bucket gets the batches before the damage, and further
// attempts send nothing.
func TestDamagedSegmentIsNotSentAgainAndAgain(t *testing.T) {
	w := newWorld(t)
	sent := 0
	w.store = &objstore.Fault{Store: w.mem, Before: func(c objstore.Call) {
		if c.Write() && strings.HasSuffix(c.Key, ".segment") {
			sent++
		}
	}}
	source, p := w.describedSource()
	source.change = func(_ int, batches [][]byte) ([][]byte, error) {
		if b := batches[0]; record.Batch(b).BaseOffset() == 18 {
			b[len(b)-2] ^= 1
		}
		return batches, nil
	}
	for range 20 {
		_, _ = p.RunOnce(t.Context()) // most fail
	}
	if end, _ := w.log.Archived(); end != 18 || sent > 7 {
		t.Errorf("archived up to %d with %d requests, want 18 with at most 7", end, sent)
	}
}

// A store that refuses an upload says nothing about the segment, which stays one object.
func TestRefusedUploadDoesNotSplitTheSegment(t *testing.T) {
	w := newWorld(t)
	w.store = &refusingStore{Store: w.mem}
	_, p := w.describedSource()
	if _, err := p.RunOnce(t.Context()); !errors.Is(err, objstore.ErrDenied) {
		t.Fatalf("error is %v, want %v", err, objstore.ErrDenied)
	}
	res, err := p.RunOnce(t.Context())
	w.must(err)
	if w.wantCold(w.log, 30); res.Segments != 1 {
		t.Errorf("%d objects, want 1", res.Segments)
	}
}

// refusingStore denies its first stream.
type refusingStore struct {
	objstore.Store
	refused bool
}

func (s *refusingStore) PutStreamIfAbsent(ctx context.Context, key string, body objstore.Stream) error {
	if !s.refused {
		s.refused = true
		return objstore.ErrDenied
	}
	return s.Store.PutStreamIfAbsent(ctx, key, body)
}
