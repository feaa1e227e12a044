package archive_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/tiering/archive"
	"tidewater/tiering/manifest"
)

// Shows that a scrub and a check of a partition with more objects than they hold at a time find the
// same orphans and the same loss, wherever a window ends.
func TestScrubWorksInWindows(t *testing.T) {
	for _, keys := range []int{3, 4, 7, 1000} {
		archive.SetWindowKeys(t, keys)
		w := newWorld(t)
		w.trickle(w.partition(w.log, func(c *archive.Config) { c.EntriesMax = 6 }), 12)
		var want []string
		for _, base := range []record.Offset{0, 16, 1000} {
			want = append(want, w.dir.Segment(manifest.Range{Base: base, Last: base, Writer: "lost"}))
			w.must(w.mem.Put(t.Context(), want[len(want)-1], []byte("orphan")))
		}
		w.clock = w.clock.Add(48 * time.Hour)
		held, most := 0, 0 // pages of the list since the manifests were read
		store := &objstore.Fault{Store: w.mem, Before: func(c objstore.Call) {
			if c.Op == objstore.OpList && c.Key == w.dir.Prefix() {
				held++
				most = max(most, held)
			} else if c.Op == objstore.OpGet && strings.Contains(c.Key, "/manifest/") {
				held = 0
			}
		}}
		scrubbed, err := archive.Scrub(t.Context(), store, w.dir, time.Hour, false)
		w.must(err)
		checked, err := archive.Check(t.Context(), w.mem, w.dir, archive.CheckConfig{OrphanGrace: time.Hour})
		w.must(err)
		for _, found := range [][]objstore.Info{scrubbed.Orphans, checked.Orphans} {
			if !slices.EqualFunc(found, want, func(o objstore.Info, key string) bool { return o.Key == key }) {
				t.Errorf("windows of %d: the orphans are %v", keys, found)
			}
		}
		if most != 1 || scrubbed.Objects < 24 || len(scrubbed.Missing)+len(checked.Defects) > 0 {
			t.Errorf("windows of %d: %d pages at a time; %+v, %+v", keys, most, scrubbed, checked)
		}
		// A loss in a late window keeps the orphans of the early ones.
		entries := w.entries()
		lost := entries[len(entries)-1].Key
		w.must(w.mem.Delete(t.Context(), lost))
		scrubbed, err = archive.Scrub(t.Context(), w.mem, w.dir, time.Hour, true)
		if err != nil || scrubbed.Deleted > 0 || !slices.Equal(scrubbed.Missing, []string{lost}) {
			t.Errorf("windows of %d: after a loss, %+v, %v", keys, scrubbed, err)
		}
	}
}
