package record

import (
	"context"
	"errors"
	"runtime"
	"slices"
	"testing"
	"time"

	"tidewater/internal/limit/fair"
	"tidewater/internal/testrace"
)

// A small batch may hold a record of nearly 200 MB. Its times and keys are looked at by
// whoever it is sent to, in no more memory than for others, and are the same as of others.
func TestHeadsOfALargeBody(t *testing.T) {
	for _, codec := range []Codec{Gzip, LZ4, Zstd} {
		b := Builder{Codec: codec}
		b.Add(1000, []byte("key"), nil)
		b.Add(1005, nil, make([]byte, 32<<20))
		b.Add(1003, []byte{}, []byte("v"))
		batch, err := b.Build(7)
		if err != nil {
			t.Fatal(err)
		}
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		var r Reader
		type head struct {
			at  Offset
			ms  int64
			key bool
		}
		var got []head
		for one := range r.Heads(t.Context(), batch) {
			got = append(got, head{one.Offset, one.Timestamp, one.Key != nil})
		}
		runtime.ReadMemStats(&after)
		if want := []head{{7, 1000, true}, {8, 1005, false}, {9, 1003, true}}; r.Err() != nil || !slices.Equal(got, want) {
			t.Errorf("%s: %v, %v, want %v", codec, got, r.Err(), want)
		}
		// Under the race detector, pools drop some of what is put into them.
		if took := after.TotalAlloc - before.TotalAlloc; took > 48<<20 && !testrace.Enabled {
			t.Errorf("%s: took %d MiB", codec, took>>20)
		}
	}
}

func TestHeadsOfALargeBodyNeedATurn(t *testing.T) {
	for _, codec := range []Codec{Gzip, Snappy, LZ4, Zstd} {
		for size, want := range map[int]int{1000: 0, 2 * freeHeadsBytes: 1} {
			builder := Builder{Codec: codec}
			builder.Add(1, nil, make([]byte, size))
			b, err := builder.Build(0)
			if err != nil {
				t.Fatal(err)
			}
			r, turns := Reader{}, -1
			for range r.Heads(t.Context(), b) {
				turns = int(headsTurns.Used())
			}
			if turns != want || headsTurns.Used() != 0 || cap(r.buf) > freeHeadsBytes || r.Err() != nil {
				t.Errorf("%s, %d bytes: %d turns, and a buffer of %d bytes stays: %v", codec, size, turns, cap(r.buf), r.Err())
			}
		}
	}
}

// A search that waits for its client's turns ends with its context, and others pass it.
func TestSearchesTakeTurnsByClient(t *testing.T) {
	builder := Builder{Codec: Gzip}
	builder.Add(7, nil, make([]byte, 2*freeHeadsBytes))
	b, err := builder.Build(0)
	if err != nil {
		t.Fatal(err)
	}
	eve := fair.Client{User: "eve"}
	for range 2 {
		defer headsTurns.Reserve(t.Context(), eve, 1).Release()
	}
	ctx, stop := context.WithTimeout(fair.WithClient(t.Context(), eve), 50*time.Millisecond)
	defer stop()
	if at, _, _, err := Newest(ctx, []Batch{b}, 0, 1); at != -1 || !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("a third search of one client finds %d, %v", at, err)
	}
	if _, ms, _, err := Newest(fair.WithClient(t.Context(), fair.Client{User: "bob"}), []Batch{b}, 0, 1); ms != 7 || err != nil {
		t.Errorf("another client finds %d, %v", ms, err)
	}
}
