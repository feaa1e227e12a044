package remote_test

import (
	"testing"

	"tidewater/internal/limit/parallel"
	"tidewater/tiering/archive/archivetest"
	"tidewater/tiering/manifest"
	"tidewater/tiering/remote"
)

// A round of eight large objects costs a reader two waits, and one more to find the end. An object
// that comes late holds back the later ones, which are not downloaded again.
func TestRoundOfTailObjectsIsReadAtOnce(t *testing.T) {
	c, s := archivetest.NewCluster(t, 1), manifest.Series{Node: 1, Boot: 1}
	r := remote.NewTailReader(c.Mem, c.Layout, s, c.Now)
	r.ReadAhead(parallel.AtMost(8), 64<<20)
	must(t, r.Start(t.Context()))
	last, data := uint64(0), make([]byte, 4<<20)
	for _, step := range []struct {
		arrive []uint64
		last   uint64
	}{{[]uint64{1, 2, 3, 4, 5, 6, 7, 8}, 8}, {[]uint64{9, 11, 12}, 9}, {[]uint64{10}, 12}} {
		for _, n := range step.arrive {
			tail := manifest.Tail{Header: c.Layout.Header(), Series: s, Number: n, Data: data,
				Extents: []manifest.Extent{{Next: 1, Length: int64(len(data))}}}
			must(t, c.Mem.Put(t.Context(), c.Layout.Tail(s, n), tail.AppendTo(nil)))
		}
		waits := 0
		for {
			if !r.Ready() {
				waits++
			}
			tail, err := r.Next(t.Context())
			if must(t, err); tail == nil {
				break
			}
			if last++; tail.Number != last {
				t.Fatalf("object %d, want %d", tail.Number, last)
			}
		}
		if last != step.last || waits > 3 {
			t.Errorf("read up to %d with %d waits, want up to %d", last, waits, step.last)
		}
	}
	if got := c.Mem.Stats().BytesOut / int64(len(data)); got != 12 {
		t.Errorf("downloaded %d objects of 12", got)
	}
}
