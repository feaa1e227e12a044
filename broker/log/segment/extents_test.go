package segment

import (
	"hash/crc32"
	"testing"

	"tidewater/internal/disk"
	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// An extent says what a read returns. Extents cover what this process has written, and no more.
func TestExtentsDescribeWhatWasWritten(t *testing.T) {
	fs, s := disk.NewMem(0), newStory(100_000)
	change := func(c *Config) { c.SegmentBytes = 3 * extentBytes }
	l := openLog(t, fs, change)
	appendAll(t, l, s.add(t, 5))
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
	l = openLog(t, fs, change)
	_, _, at := l.End()
	for len(l.Segments()) < 2 {
		appendAll(t, l, s.add(t, 7))
	}
	sealed, active := l.Segments()[0], l.Segments()[1]
	extents := l.Extents(sealed)
	for _, e := range extents {
		batches, err := l.Read(at, 1<<30, e.Next)
		if err != nil {
			t.Fatal(err)
		}
		read := logio.Extent{Base: at}
		for _, b := range batches {
			read.Next, read.Epoch = record.Batch(b).NextOffset(), record.Batch(b).Epoch()
			read.Bytes, read.CRC = read.Bytes+int64(len(b)), crc32.Update(read.CRC, castagnoli, b)
		}
		if at = e.Next; e != read {
			t.Errorf("the extent is %+v, and a read returns %+v", e, read)
		}
	}
	if len(extents) < 2 || len(extents) > 3 || at != sealed.Next || l.Extents(active) != nil {
		t.Errorf("%d extents end at %d, and the segment at %d; the active one has %v", len(extents), at, sealed.Next, l.Extents(active))
	}
}
