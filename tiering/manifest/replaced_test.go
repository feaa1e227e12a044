package manifest_test

import (
	"testing"
	"time"

	"tidewater/tiering/manifest"
)

// Shows that the keys of merged and compacted segments keep their form, and have a time.
func TestKeysSayWhenSegmentsWereReplaced(t *testing.T) {
	began, dir := time.Unix(1700000000, 0), manifest.Dir{Topic: "a.c1.m2.3.segment"}
	for _, c := range []struct {
		writer, want        string
		replaced, compacted bool
	}{
		{"1-2.7", "1-2.7", false, false},
		{manifest.MergedWriter("1-2", 9, began), "1-2.m9.1700000000", true, false},
		{manifest.CompactedWriter("1-2", 0xab, 9, began), "1-2.cab.m9.1700000000", true, true},
	} {
		key := dir.Segment(manifest.Range{Writer: c.writer})
		at, replaced := manifest.ReplacedAt(key)
		compactedAt, compacted := manifest.CompactedAt(key)
		if c.writer != c.want || replaced != c.replaced || compacted != c.compacted || at.Equal(began) != replaced || compactedAt.Equal(began) != compacted {
			t.Errorf("%s: replaced %v at %v, compacted %v at %v", key, replaced, at, compacted, compactedAt)
		}
	}
}
