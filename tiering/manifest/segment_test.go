package manifest_test

import (
	"bytes"
	"testing"

	"tidewater/internal/record"
	"tidewater/tiering/manifest"
)

// A segment's checksums are combined from those of its batches. They must match the stored bytes
// for any number and size of batches.
func TestSegmentChecksumsMatchItsBytes(t *testing.T) {
	for _, expected := range []int64{0, 1 << 20} { // with a size hint of 0 the buffer has to grow
		b := manifest.SegmentBuilder{Dir: testDir(), Base: 0, Limit: 1000, Bytes: expected, BlockBytes: 10_000}
		var all []byte
		for i := range 40 {
			builder := record.Builder{}
			builder.Add(int64(i), nil, bytes.Repeat([]byte{byte(i)}, i*i*5))
			batch, err := builder.Build(record.Offset(i))
			if err != nil {
				t.Fatal(err)
			}
			if err := b.Add(batch); err != nil {
				t.Fatal(err)
			}
			all = append(all, batch...)
		}
		object, index, entry := b.Finish("1-1.e1.1.1", manifest.Index{})
		stored := object[entry.Position:]
		if !bytes.Equal(stored, all) || entry.Length != int64(len(all)) {
			t.Fatalf("%d bytes are stored, want the %d of all batches", len(stored), len(all))
		}
		if entry.CRC != manifest.CRC(all) {
			t.Errorf("checksum of the segment is %x, want %x", entry.CRC, manifest.CRC(all))
		}
		x, err := manifest.DecodeIndex(index)
		if err != nil {
			t.Fatal(err)
		}
		if len(x.Blocks) < 5 {
			t.Fatalf("%d blocks, want several", len(x.Blocks))
		}
		for i, block := range x.Blocks {
			end := entry.Length
			if i+1 < len(x.Blocks) {
				end = x.Blocks[i+1].Position
			}
			if want := manifest.CRC(all[block.Position:end]); block.CRC != want {
				t.Errorf("checksum of block %d is %x, want %x", i, block.CRC, want)
			}
		}
	}
}

// BenchmarkSegmentBuilder measures building a 64 MiB segment object from 128 KiB batches.
func BenchmarkSegmentBuilder(b *testing.B) {
	builder := record.Builder{}
	builder.Add(0, nil, make([]byte, 128<<10))
	one, err := builder.Build(0)
	if err != nil {
		b.Fatal(err)
	}
	batches := make([]record.Batch, 512)
	for i := range batches {
		batches[i] = bytes.Clone(one)
		batches[i].SetBaseOffset(record.Offset(i))
	}
	total := int64(len(one) * len(batches))
	b.SetBytes(total)
	b.ReportAllocs()
	for b.Loop() {
		s := manifest.SegmentBuilder{Dir: testDir(), Limit: record.Offset(len(batches)), Bytes: total}
		for _, batch := range batches {
			if err := s.Add(batch); err != nil {
				b.Fatal(err)
			}
		}
		s.Finish("1-1.e1.1.1", manifest.Index{})
	}
}
