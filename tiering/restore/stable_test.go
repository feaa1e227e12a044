package restore

import (
	"testing"

	"tidewater/internal/record"
	"tidewater/tiering/manifest"
)

// A transaction begins at offset 10, and its marker is at 29. The source has reported 30 as stable,
// but that holds only for a restored log that has the marker.
func TestStableOffsetNeedsTheMarkers(t *testing.T) {
	var open, ended extent
	open.HighWatermark, open.LastStable = 20, 10
	ended.HighWatermark, ended.LastStable = 30, 30
	for end, want := range map[record.Offset]record.Offset{15: 5, 20: 10, 29: 10, 30: 30} {
		if got := stableTo(&manifest.Manifest{StableTo: 5}, []extent{open, ended}, end); got != want {
			t.Errorf("a log that ends at %d is stable up to %d, want %d", end, got, want)
		}
	}
}
