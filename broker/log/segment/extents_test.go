package segment

import (
	"hash/crc32"
	"testing"

	"tidewater/internal/disk"
	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// wantExtents checks that the extents of a segment cover it, and say what a read returns.
func wantExtents(t *testing.T, l *Log, in Info) []logio.Extent {
	t.Helper()
	extents, at := l.Extents(in), in.Base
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
		if e.Epoch == logio.EpochUnknown {
			read.Epoch = e.Epoch
		}
		if at = e.Next; e != read {
			t.Errorf("the extent is %+v, and a read returns %+v", e, read)
		}
	}
	if at != in.Next {
		t.Fatalf("%d extents end at %d, and the segment at %d", len(extents), at, in.Next)
	}
	return extents
}

// An extent says what a read returns. A restart keeps the extents of active and sealed segments.
func TestExtentsDescribeWhatWasWritten(t *testing.T) {
	fs, s := disk.NewMem(0), newStory(100_000)
	change := func(c *Config) { c.SegmentBytes = 3 * extentBytes }
	l := openLog(t, fs, change)
	restart := func() {
		if err := l.Close(); err != nil {
			t.Fatal(err)
		}
		l = openLog(t, fs, change)
	}
	appendAll(t, l, s.add(t, 5))
	restart()
	for len(l.Segments()) < 2 {
		appendAll(t, l, s.add(t, 7))
	}
	sealed, active := l.Segments()[0], l.Segments()[1]
	extents := wantExtents(t, l, sealed)
	if len(extents) < 2 || len(extents) > 3 || extents[0].Epoch == logio.EpochUnknown || l.Extents(active) != nil {
		t.Errorf("the sealed segment has the extents %v, and the active one %v", extents, l.Extents(active))
	}
	if restart(); len(wantExtents(t, l, sealed)) != len(extents) {
		t.Errorf("after a restart the extents are %v", l.Extents(sealed))
	}
}

// The index of a long segment has fewer and larger extents, and none if they have a gap.
func TestIndexJoinsExtentsThatDoNotFit(t *testing.T) {
	for _, count := range []int{1, storedExtentsMax, storedExtentsMax + 1, 5*storedExtentsMax - 1} {
		var extents []logio.Extent
		var data []byte
		for i := range count {
			data = append(data, byte(i))
			at := record.Offset(7 + i)
			extents = append(extents, logio.Extent{Base: at, Next: at + 1, Bytes: 1, CRC: crc32.Checksum(data[i:], castagnoli)})
		}
		in, b := Info{Base: 7, Next: record.Offset(7 + count), PayloadBytes: int64(count)}, make([]byte, headerBytes)
		if putExtents(b, in, extents[1:]); decodeExtents(b, in) != nil {
			t.Errorf("%d extents with a gap were stored", count-1)
		}
		putExtents(b, in, extents)
		stored := decodeExtents(b, in)
		if len(stored) < min(count, storedExtentsMax/2) {
			t.Errorf("%d of %d extents are left", len(stored), count)
		}
		for _, e := range stored {
			if e.CRC != crc32.Checksum(data[e.Base-7:e.Next-7], castagnoli) {
				t.Errorf("of %d extents, %+v has a wrong checksum", count, e)
			}
		}
	}
}
