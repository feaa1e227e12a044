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
