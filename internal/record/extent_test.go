package record

import (
	"bytes"
	"fmt"
	"math"
	"testing"

	"tidewater/internal/testalloc"
)

// BenchmarkExtent: what does it cost to check the records of an uncompressed batch of 128 KiB, for
// each record?
func BenchmarkExtent(b *testing.B) {
	for _, c := range []struct{ key, value int }{{0, 1024}, {12, 88}} {
		var builder Builder
		for i := range (128 << 10) / (c.key + c.value + 10) {
			var key []byte
			if c.key > 0 {
				key = make([]byte, c.key)
			}
			builder.Add(1_700_000_000_000+int64(i/10), key, make([]byte, c.value))
		}
		batch, err := builder.Build(0)
		if err != nil {
			b.Fatal(err)
		}
		run := func(name string, check func(r *Reader) bool) {
			b.Run(fmt.Sprintf("%s/%d+%d", name, c.key, c.value), func(b *testing.B) {
				var r Reader
				for b.Loop() {
					if r.Reset(batch, 0) != nil || !check(&r) {
						b.Fatal("the batch is refused")
					}
				}
				b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N)/float64(batch.RecordCount()), "ns/record")
			})
		}
		run("extent", func(r *Reader) bool { _, ok := r.Extent(); return ok })
		run("heads", func(r *Reader) bool {
			for range r.HeadsLeft() {
			}
			return r.Err() == nil
		})
	}
}

// Extent, Heads and Records accept the same batches, and agree on times and keys. So what a topic
// accepts is valid for every later reader.
func FuzzExtent(f *testing.F) {
	addBatches(f)
	f.Fuzz(testalloc.Bounded(func(t *testing.T, data []byte) {
		b, _, err := Next(data)
		if err != nil {
			return
		}
		b = bytes.Clone(b)
		Batch(b).SetCRC() // so that mutations get past it
		compareReaders(t, b)
	}))
}

// Every byte of a batch takes every value.
func TestExtentAgreesWithRecords(t *testing.T) {
	var builder Builder
	builder.Add(1000, []byte("key"), []byte("value"), Header{Key: "a", Value: []byte("b")}, Header{Key: "c"})
	builder.Add(1005, nil, make([]byte, 130))
	builder.Add(900, []byte{}, nil)
	batch, err := builder.Build(7)
	if err != nil {
		t.Fatal(err)
	}
	refused := 0
	for i := HeaderBytes; i < len(batch); i++ {
		for v := range 256 {
			b := bytes.Clone(batch)
			b[i] = byte(v)
			if !compareReaders(t, b) {
				refused++
			}
		}
	}
	if refused == 0 {
		t.Error("no batch is refused")
	}
}

// compareReaders reports whether the records of b can be read.
func compareReaders(t *testing.T, b Batch) bool {
	t.Helper()
	const bodyMax = 1 << 20
	var records, heads, extent Reader
	if b.RecordCount() < 1 || records.Reset(b, bodyMax) != nil || heads.Reset(b, bodyMax) != nil || extent.Reset(b, bodyMax) != nil {
		return false
	}
	want := Extent{Oldest: math.MaxInt64, Newest: math.MinInt64}
	for at := b.BaseOffset(); records.Next(); at++ {
		one := records.Record()
		want.Misnumbered = want.Misnumbered || one.Offset != at
		want.Oldest, want.Newest = min(want.Oldest, one.Timestamp), max(want.Newest, one.Timestamp)
		want.Keyless = want.Keyless || one.Key == nil
		if len(one.Headers) == HeadersMax { // only Records has this limit
			return false
		}
	}
	for range heads.HeadsLeft() {
	}
	got, ok := extent.Extent()
	if ok != (records.Err() == nil) || ok != (heads.Err() == nil) {
		t.Fatalf("Extent accepts %v, Records: %v, Heads: %v; batch %x", ok, records.Err(), heads.Err(), []byte(b))
	}
	if ok && got != want {
		t.Fatalf("%+v, want %+v; batch %x", got, want, []byte(b))
	}
	return ok
}
