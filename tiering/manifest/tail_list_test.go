package manifest_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"tidewater/internal/objstore"
	"tidewater/tiering/manifest"
)

// A series ends before the first missing number that is neither retired nor confirmed.
func TestWhereASeriesEnds(t *testing.T) {
	type confirmed = map[uint64]uint64 // by the numbers of the objects that exist
	for name, c := range map[string]struct {
		objects   confirmed
		firstLive uint64
		want      string
	}{
		"empty":                    {nil, 0, "0 count, end 1, 0 beyond, lost []"},
		"whole":                    {confirmed{1: 0, 2: 0, 3: 0}, 0, "3 count, end 4, 0 beyond, lost []"},
		"crash":                    {confirmed{1: 0, 3: 1, 4: 1}, 0, "1 count, end 2, 2 beyond, lost []"},
		"crash in the first round": {confirmed{2: 0}, 0, "0 count, end 1, 1 beyond, lost []"},
		"damage":                   {confirmed{1: 0, 3: 1, 4: 2}, 0, "3 count, end 5, 0 beyond, lost [{2 3}]"},
		"damage next to a crash":   {confirmed{1: 0, 4: 2}, 0, "1 count, end 3, 1 beyond, lost [{2 3}]"},
		"long damage":              {confirmed{1: 0, 1e9: 1e9 - 1}, 0, "2 count, end 1000000001, 0 beyond, lost [{2 1000000000}]"},
		"retired":                  {confirmed{3: 0, 4: 0}, 4, "2 count, end 5, 0 beyond, lost []"},
		"retired up to a crash":    {confirmed{4: 0}, 3, "0 count, end 3, 1 beyond, lost []"},
		"unreadable witness":       {confirmed{1: 0, 3: 2, 4: 99}, 0, "3 count, end 5, 0 beyond, lost [{2 3}]"},
	} {
		store, l, s := objstore.NewMem(time.Now), testDir().Layout, manifest.Series{Node: 1, Boot: 1}
		for n, upTo := range c.objects {
			tail := manifest.Tail{Header: l.Header(), Series: s, Number: n, Confirmed: upTo}
			must(t, store.Put(t.Context(), l.Tail(s, n), tail.AppendTo(nil)))
		}
		if c.firstLive > 0 {
			m := manifest.TailManifest{Header: l.Header(), Series: s, Number: 1, RetiredFrom: 1, First: c.firstLive, End: c.firstLive}
			must(t, store.Put(t.Context(), l.TailManifest(s, 1), m.AppendTo(nil)))
		}
		list, err := manifest.ListTails(t.Context(), store, l, s, 0)
		must(t, err)
		if got := fmt.Sprintf("%d count, end %d, %d beyond, lost %v", len(list.Objects), list.End, len(list.Beyond), list.Lost); got != c.want {
			t.Errorf("%s: %s, want %s", name, got, c.want)
		}
	}
}

// A head of any size can be read without the data.
func TestHeadIsReadAlone(t *testing.T) {
	store, l, s := objstore.NewMem(time.Now), testDir().Layout, manifest.Series{Node: 1, Boot: 1}
	for _, extents := range []int{1, 3000} {
		tail := manifest.Tail{Header: l.Header(), Series: s, Number: 1, Extents: make([]manifest.Extent, extents), Data: slices.Repeat(sampleBatch(), 1000)}
		body := tail.AppendTo(nil)
		must(t, store.Put(t.Context(), l.Tail(s, 1), body))
		head, err := manifest.ReadTailHead(t.Context(), store, l, s, 1, 0)
		must(t, err)
		if len(head.Extents) != extents || head.Data != nil || head.MaxProducerID != 42 || head.HeadBytes+head.DataBytes != int64(len(body)) {
			t.Errorf("%d of %d extents, %d bytes of data, producer %d", len(head.Extents), extents, len(head.Data), head.MaxProducerID)
		}
	}
}
