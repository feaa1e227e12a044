package manifest_test

import (
	"bytes"
	"testing"

	"tidewater/internal/record"
	"tidewater/tiering/manifest"
)

// A segment's checksums are computed from those of its batches. They are the checksums of the bytes
// that are stored, whatever sizes the batches have and however many come.
func TestSegmentChecksumsMatchItsBytes(t *testing.T) {
	b := manifest.SegmentBuilder{Dir: testDir(), Base: 0, Limit: 1000, BlockBytes: 10_000}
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
	header, index, entry := b.Finish("1-1.e1.1.1", manifest.Index{})
	if entry.Position != int64(len(header)) || entry.Length != int64(len(all)) {
		t.Fatalf("the entry has %d bytes at %d, want %d at %d", entry.Length, entry.Position, len(all), len(header))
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

// BenchmarkSegmentBuilder: what does it cost to check and index 64 MiB in batches of 128 KiB?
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
		s := manifest.SegmentBuilder{Dir: testDir(), Limit: record.Offset(len(batches))}
		for _, batch := range batches {
			if err := s.Add(batch); err != nil {
				b.Fatal(err)
			}
		}
		s.Finish("1-1.e1.1.1", manifest.Index{})
	}
}
