package record

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"runtime"
	"slices"
	"testing"

	"github.com/klauspost/compress/zstd"
)

// A batch of every codec loses some of its records, or all: those that stay are
// as they were, with their offsets, and the header still says which offsets and
// sequences the batch took.
func TestRetainKeepsOffsetsAndProducer(t *testing.T) {
	for _, codec := range []Codec{None, Gzip, Snappy, LZ4, Zstd} {
		for _, kept := range [][]Offset{{100, 101, 102, 103}, {101, 103}, {100}, {}} {
			t.Run(fmt.Sprint(codec, kept), func(t *testing.T) {
				b := Builder{Codec: codec, Producer: &Producer{ID: 9, Epoch: 2, Sequence: 40}, Transactional: true}
				for i := range int64(4) {
					b.Add(1000-i*100, []byte{byte(i)}, bytes.Repeat([]byte("v"), 50), Header{Key: "h", Value: []byte{byte(i)}})
				}
				batch, err := b.Build(100)
				if err != nil {
					t.Fatal(err)
				}
				batch.SetEpoch(7)
				var r Reader
				got, err := batch.Retain(&r, func(one *Record) bool { return slices.Contains(kept, one.Offset) })
				if err != nil || got.Check() != nil {
					t.Fatal(err, got.Check())
				}
				if len(kept) == 4 && !bytes.Equal(got, batch) {
					t.Error("nothing was removed and the bytes differ")
				}
				if got.BaseOffset() != 100 || got.NextOffset() != 104 || got.ProducerID() != 9 || got.BaseSequence() != 40 ||
					got.Epoch() != 7 || !got.Transactional() || got.Hole() {
					t.Errorf("header says %v", got[:HeaderBytes])
				}
				if err := r.Reset(got, 0); err != nil {
					t.Fatal(err)
				}
				var seen []Offset
				newest := int64(-1)
				for r.Next() {
					one := r.Record()
					i := int64(one.Offset - 100)
					if one.Timestamp != 1000-i*100 || one.Key[0] != byte(i) || len(one.Value) != 50 || one.Headers[0].Value[0] != byte(i) {
						t.Errorf("record at %d is %+v", one.Offset, one)
					}
					seen, newest = append(seen, one.Offset), max(newest, one.Timestamp)
				}
				if r.Err() != nil || !slices.Equal(seen, kept) || len(kept) > 0 && got.MaxTimestamp() != newest {
					t.Errorf("records at %v, newest %d of %d, %v", seen, newest, got.MaxTimestamp(), r.Err())
				}
			})
		}
	}
}

func TestHoleHoldsOffsetsOnly(t *testing.T) {
	h := NewHole(5, 5+HoleOffsetsMax, 3)
	if err := h.Check(); err != nil {
		t.Fatal(err)
	}
	if !h.Hole() || h.BaseOffset() != 5 || h.NextOffset() != 5+HoleOffsetsMax || h.Epoch() != 3 || h.Transactional() || h.Control() || h.MaxTimestamp() != -1 {
		t.Errorf("hole is %v", []byte(h))
	}
	var r Reader
	if err := r.Reset(h, 0); err != nil || r.Next() || r.Err() != nil {
		t.Errorf("a hole has no records: %v, %v", err, r.Err())
	}
}

// A batch of a few kilobytes can hold 200 MiB. Compaction has them in memory once, and keeps none.
func TestRetainCopiesNoLargeBody(t *testing.T) {
	const records, size = 64, 1 << 20
	b := Builder{Codec: Gzip}
	for i := range records {
		b.Add(0, nil, bytes.Repeat([]byte{byte(i)}, size))
	}
	batch, err := b.Build(0)
	if err != nil {
		t.Fatal(err)
	}
	var r Reader
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	got, err := batch.Retain(&r, func(one *Record) bool { return one.Offset > 0 })
	runtime.ReadMemStats(&after)
	if n := after.TotalAlloc - before.TotalAlloc; err != nil || n > 4*records*size {
		t.Fatalf("it allocates %d MiB: %v", n>>20, err)
	}
	next := Offset(1)
	for one := range r.Records(got) {
		if one.Offset != next || bytes.Count(one.Value, []byte{byte(next)}) != size {
			t.Fatalf("record %d has changed", next)
		}
		next++
	}
	if next != records || cap(r.buf) > 3*PromptBytes {
		t.Errorf("the records end at %d, and the reader keeps %d MiB", next, cap(r.buf)>>20)
	}
}

// Retain moves records in place. That must never happen in the batch, which consumers may be
// reading.
func TestRetainLeavesItsBatchUnchanged(t *testing.T) {
	var b Builder
	b.Add(0, nil, []byte("a"))
	b.Add(0, nil, []byte("b"))
	batch, err := b.Build(0)
	if err != nil {
		t.Fatal(err)
	}
	before := bytes.Clone(batch)
	if _, err := batch.Retain(new(Reader), func(one *Record) bool { return one.Offset == 1 }); err != nil || !bytes.Equal(batch, before) {
		t.Errorf("the batch has changed: %v", err)
	}
}

// Compaction does not copy the huge key of a header, and the record still keeps it.
func TestRetainCopiesNoHugeHeaderKey(t *testing.T) {
	key := string(make([]byte, PromptBytes))
	b := Builder{Codec: Zstd}
	b.Add(1, nil, nil, Header{Key: "h"})
	b.Add(1, nil, nil, Header{Key: key})
	batch, err := b.Build(0)
	if err != nil {
		t.Fatal(err)
	}
	var r Reader
	got, err := batch.Retain(&r, func(one *Record) bool {
		if n := len(one.Headers[0].Key); n > borrowedKeyBytesMax {
			t.Errorf("a copy of %d bytes", n)
		}
		return one.Offset == 1
	})
	if err != nil || r.Reset(got, 0) != nil || !r.Next() || r.Record().Headers[0].Key != key {
		t.Errorf("the record has lost its header: %v, %v", err, r.Err())
	}
}

func TestRetainBuildsNoFarLargerBatch(t *testing.T) {
	value := make([]byte, PromptBytes+1<<20) // repeats beyond the window of the broker's encoder
	_, _ = rand.NewChaCha8([32]byte{}).Read(value)
	var b Builder
	for range 7 {
		b.Add(0, nil, value)
	}
	plain, err := b.Build(0)
	if err != nil {
		t.Fatal(err)
	}
	z, err := zstd.NewWriter(nil, zstd.WithWindowSize(2*PromptBytes), zstd.WithEncoderConcurrency(1))
	if err != nil {
		t.Fatal(err)
	}
	batch := Batch(z.EncodeAll(plain[HeaderBytes:], bytes.Clone(plain[:HeaderBytes])))
	batch[22] |= byte(Zstd)
	got, err := batch.Retain(new(Reader), func(one *Record) bool { return one.Offset > 0 })
	if err != nil && !errors.Is(err, ErrLarge) || len(got) > len(batch)+4*PromptBytes {
		t.Errorf("%d bytes became %d: %v", len(batch), len(got), err)
	}
}
