package record

import (
	"bytes"
	"errors"
	"testing"
)

// Some of these bodies fill the Reader's buffer, and others take a small part of it.
func TestKeptRecordsSurviveLaterBatches(t *testing.T) {
	for _, codec := range []Codec{None, Gzip, Snappy, LZ4, Zstd} {
		var r Reader
		var got, want [][]byte
		for i, size := range []int{100_000, 100_000, 10, 10, 100_000} {
			builder, value := Builder{Codec: codec}, bytes.Repeat([]byte{byte(i)}, size)
			builder.Add(1, nil, value)
			b, err := builder.Build(0)
			if err := errors.Join(err, r.Reset(b, 0)); err != nil {
				t.Fatal(err)
			}
			if r.Keep(); !r.Next() {
				t.Fatal(r.Err())
			}
			got, want = append(got, r.Record().Value), append(want, value)
		}
		for i := range want {
			if !bytes.Equal(got[i], want[i]) {
				t.Errorf("%s: a later batch has changed value %d", codec, i)
			}
		}
	}
}
