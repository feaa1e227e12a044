package record

import (
	"fmt"
	"math/rand/v2"
	"testing"
)

// BenchmarkCheckRecords: what does it cost to check the records of a producer's batch, for each
// byte that they have before compression? The records are orders as JSON with 130 bytes, in batches
// of 16 KiB (batch.size of the Java client) and 512 KiB. "crc" is the check that every batch gets
// anyway.
func BenchmarkCheckRecords(b *testing.B) {
	for _, size := range []int{16 << 10, 512 << 10} {
		for _, codec := range codecs {
			batch, raw := orders(b, codec, size)
			b.Run(fmt.Sprintf("%s/%dKiB", codec, size>>10), func(b *testing.B) {
				b.SetBytes(int64(raw))
				b.ReportAllocs()
				b.ReportMetric(float64(raw)/float64(len(batch)), "ratio")
				var r Reader
				for b.Loop() {
					for range r.Heads(b.Context(), batch) {
					}
					if r.Err() != nil {
						b.Fatal(r.Err())
					}
				}
			})
			b.Run(fmt.Sprintf("crc/%s/%dKiB", codec, size>>10), func(b *testing.B) {
				b.SetBytes(int64(raw))
				for b.Loop() {
					if err := batch.Check(); err != nil {
						b.Fatal(err)
					}
				}
			})
		}
	}
}

func orders(t testing.TB, codec Codec, size int) (batch Batch, raw int) {
	t.Helper()
	rnd := rand.New(rand.NewPCG(1, 2))
	b := Builder{Codec: codec}
	for raw < size {
		value := fmt.Appendf(nil, `{"order":%d,"customer":"c%05d","item":"%s","price":%d.%02d,"currency":"EUR","state":"paid","at":"2026-12-24T10:%02d:%02dZ"}`,
			1_000_000+raw, rnd.IntN(100_000), []string{"umbrella", "lantern", "teapot", "notebook"}[rnd.IntN(4)],
			rnd.IntN(200), rnd.IntN(100), rnd.IntN(60), rnd.IntN(60))
		b.Add(1_700_000_000_000+int64(raw), fmt.Appendf(nil, "%08x", rnd.Uint32()), value)
		raw += len(value) + 20
	}
	out, err := b.Build(0)
	if err != nil {
		t.Fatal(err)
	}
	return out, raw
}
