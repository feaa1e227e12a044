package segment

import (
	"bytes"
	"errors"
	"io"
	"testing"

	"tidewater/internal/disk"
	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// What a read gave stays as it is until its lease is released, whatever is read
// beside it; released memory serves the next read.
func TestLeasedBuffersAreUsedAgain(t *testing.T) {
	l := openLog(t, disk.NewMem(0), nil)
	s := newStory(10_000)
	appendAll(t, l, s.add(t, 100))
	appendAll(t, l, s.add(t, 100))
	want := s.batches(0, s.next)
	read := func(lease *Lease, first int) [][]byte {
		got, err := l.ReadLeased(want[first].BaseOffset(), 1<<20, s.next, lease)
		if err != nil || len(got) < 20 {
			t.Fatalf("%d batches: %v", len(got), err)
		}
		if len(lease.bufs) != 1 {
			t.Fatalf("a read of 1 MiB took %d buffers from the disk", len(lease.bufs))
		}
		return got
	}
	check := func(got [][]byte, first int) {
		t.Helper()
		for i, b := range got {
			if !bytes.Equal(b, want[first+i]) {
				t.Fatalf("batch %d from %d is not the one that was appended", i, first)
			}
		}
	}
	var kept, given, again Lease
	a, b := read(&kept, 0), read(&given, 40)
	check(a, 0)
	check(b, 40)
	memory := &given.bufs[0][0]
	given.Release()
	c := read(&again, 80)
	check(c, 80)
	check(a, 0)
	if &again.bufs[0][0] != memory {
		t.Error("a released buffer is not used by the next read")
	}
	given.Release()
	for _, spare := range l.cache.spareReads {
		if n := len(spare); n != 0 {
			t.Errorf("a lease released twice gave %d buffers back", n)
		}
	}
}

// Reads of large batches, of which the last does not fit into the first buffer,
// take no memory for bytes once their leases were released.
func TestReadsOfLargeBatchesUseBuffersAgain(t *testing.T) {
	l := openLog(t, disk.NewMem(0), nil)
	s := newStory(100_000)
	appendAll(t, l, s.add(t, 40))
	want := s.batches(0, s.next)
	seen := map[*byte]bool{}
	taken := 0
	for round := range 3 {
		for at := record.Offset(0); at < s.next; {
			var lease Lease
			got, err := l.ReadLeased(at, 1<<20, s.next, &lease)
			if err != nil {
				t.Fatal(err)
			}
			for _, b := range got {
				if !bytes.Equal(b, want[0]) {
					t.Fatalf("round %d: the batch at %d is not the one that was appended", round, want[0].BaseOffset())
				}
				if want = want[1:]; len(want) == 0 {
					want = s.batches(0, s.next)
				}
			}
			for _, b := range lease.bufs {
				seen[&b[0]] = true
				taken++
			}
			at = batchNext(got)
			lease.Release()
		}
	}
	if len(seen) > 2*len(readBuffers) || taken < 2*len(seen) {
		t.Fatalf("%d buffers for %d reads, one after the other", len(seen), taken)
	}
}

// A chunk made where a larger one was before has nothing of it behind its end.
func TestChunksAreCleanBehindTheirEnd(t *testing.T) {
	fs := disk.NewMem(0)
	l := openLog(t, fs, nil)
	s := newStory(10_000)
	appendAll(t, l, s.add(t, 100))
	appendAll(t, l, s.add(t, 80))
	buffers := 0
	for _, of := range l.cache.spare {
		buffers += len(of)
	}
	if buffers != 1 {
		t.Fatalf("%d buffers after two chunks, one after the other", buffers)
	}
	checkAgainst(t, l, s)
	in, _ := l.Active()
	f, err := fs.Open(l.Path(in))
	if err != nil {
		t.Fatal(err)
	}
	file := disk.Alloc(int(in.Bytes))
	if _, err := f.ReadAt(file, 0); err != nil && !errors.Is(err, io.EOF) {
		t.Fatal(err)
	}
	var last record.Batch
	for _, b := range s.batches(0, s.next) {
		last = b
	}
	end := bytes.LastIndex(file, last) + len(last)
	if rest := bytes.Trim(file[end:], "\x00"); len(rest) != 0 {
		t.Errorf("%d bytes behind the last batch of the file", len(rest))
	}
}

// A megabyte of batches from shared files needs one large buffer, whatever their size is.
func TestCarvedBatchesShareALargeBuffer(t *testing.T) {
	for _, kib := range []int{52, 200, 300, 500} {
		lease, held := Lease{cache: NewCache(1, 1)}, 0
		for range 1024 / kib {
			lease.carve(kib << 10)
		}
		for _, b := range lease.bufs {
			held += len(b)
		}
		if held > firstCarvedBytes+readBufferBytes {
			t.Errorf("batches of %d KiB hold %d KiB", kib, held>>10)
		}
	}
}

func TestBufferIsLittleLargerThanItsRead(t *testing.T) {
	for n := 32 << 10; n < 2<<20; n += n / 8 {
		lease := Lease{cache: NewCache(1, 1)}
		if size := cap(lease.alloc(n)); size > 2*n+n/4 {
			t.Errorf("a read of %d KiB has a buffer of %d KiB", n>>10, size>>10)
		}
	}
}

// countingFS counts the bytes that are read from its files.
type countingFS struct {
	disk.FS
	bytes *int
}

type countingFile struct {
	disk.File
	bytes *int
}

func (c countingFS) Open(name string) (disk.File, error) {
	f, err := c.FS.Open(name)
	if err != nil {
		return nil, err
	}
	return countingFile{f, c.bytes}, nil
}

func (c countingFile) ReadAt(b []byte, at int64) (int, error) {
	*c.bytes += len(b)
	return c.File.ReadAt(b, at)
}

// Reads in order that share a ReadAhead get each block of the file once, whatever the size of the
// batches is.
func TestReadsInOrderReadEachBlockOnce(t *testing.T) {
	for _, batchBytes := range []int{100, 10_000, 300_000} {
		mem, s, read := disk.NewMem(0), newStory(batchBytes), 0
		l := openLog(t, mem, nil)
		for range 8 {
			appendAll(t, l, s.add(t, 1+min(600_000/batchBytes, 2000)))
		}
		if err := errors.Join(l.Roll(), l.Close()); err != nil {
			t.Fatal(err)
		}
		l = openLog(t, countingFS{mem, &read}, nil)
		if _, err := l.Read(0, 1, s.next); err != nil { // loads the index
			t.Fatal(err)
		}
		read = 0
		var ahead logio.ReadAhead
		for want := s.batches(0, s.next); len(want) > 0; {
			lease := Lease{Ahead: &ahead}
			got, err := l.ReadLeased(want[0].BaseOffset(), 512<<10, s.next, &lease)
			if err != nil || len(got) == 0 {
				t.Fatalf("%d batches: %v", len(got), err)
			}
			for i, b := range got {
				if !bytes.Equal(b, want[i]) {
					t.Fatalf("the batch at offset %d is not the one that was appended", want[i].BaseOffset())
				}
				clear(b) // as the next user of the buffer may
			}
			lease.Release()
			want = want[len(got):]
		}
		size := int64(0)
		for _, in := range l.Segments() {
			size += in.Bytes
		}
		if read == 0 || int64(read) > size {
			t.Errorf("batches of %d bytes: read %d bytes of %d", batchBytes, read, size)
		}
	}
}

// A read that does not continue the last one gets its own batches, and not those that were read
// ahead.
func TestReadAheadServesOnlyTheNextOffset(t *testing.T) {
	l, s := openLog(t, disk.NewMem(0), nil), newStory(10_000)
	appendAll(t, l, s.add(t, 100))
	want := s.batches(0, s.next)
	var ahead logio.ReadAhead
	for _, first := range []int{50, 10, 10, 60} {
		got, err := l.ReadLeased(want[first].BaseOffset(), 100_000, s.next, &Lease{Ahead: &ahead})
		if err != nil || len(got) == 0 || !bytes.Equal(got[0], want[first]) {
			t.Fatalf("the read from batch %d does not begin with it: %d batches, error %v", first, len(got), err)
		}
	}
}

func TestSpareBuffersShrinkAndGrowAgain(t *testing.T) {
	const size = 64 << 10
	c := NewCache(0, 0)
	for _, step := range []struct {
		fraction       float64
		idle, afterUse int64 // buffers
	}{{1, 0, 32}, {1. / 8, 4, 4}, {1, 4, 32}} {
		c.ScaleSpare(step.fraction)
		idle, lease := c.SpareBytes()/size, Lease{cache: c}
		for range 20 {
			c.free(make([]byte, size))
			lease.alloc(size)
		}
		lease.Release()
		if afterUse := c.SpareBytes() / size; idle != step.idle || afterUse != step.afterUse {
			t.Errorf("%+v: %d buffers, and %d after use", step, idle, afterUse)
		}
	}
}
