package archive_test

import (
	"fmt"
	"testing"

	"tidewater/internal/objstore"
	"tidewater/tiering/archive"
	"tidewater/tiering/manifest"
)

func TestOnlyErrorsOfTheWholeBucketAreOutages(t *testing.T) {
	for err, want := range map[error]bool{objstore.ErrUnavailable: true, manifest.ErrFenced: true, manifest.ErrCorrupt: false} {
		if got := archive.Outage(fmt.Errorf("step: %w", err)); got != want {
			t.Errorf("%v: got %t, want %t", err, got, want)
		}
	}
}

func TestLongBacklogDoesNotKeepAPassRunning(t *testing.T) {
	const segments = 100
	w := newWorld(t)
	for range segments {
		w.fill(w.log, 1)
		w.log.Roll()
	}
	var set archive.Set
	set.Add(archive.HostedPartition{Source: w.log, Archive: w.partition(w.log)})
	w.must(set.RunWith(t.Context(), 1))
	if end := set.ManifestEnd(w.dir.ID); end == 0 || end == 3*segments {
		t.Fatalf("the first pass ends at offset %d", end)
	}
	w.must(set.RunWith(t.Context(), 1))
	w.wantCold(w.log, 3*segments)
}
