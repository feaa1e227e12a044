package replicas

import (
	"errors"
	"fmt"
	"testing"

	"tidewater/internal/objstore"
)

// The disk of a broker with many partitions runs short of space while the bucket is away. The
// first partition finds that out, and the others do not ask.
func TestFreeingSpaceEndsWithoutTheBucket(t *testing.T) {
	spares := make([]evictableSegment, 1000)
	for i := range spares {
		spares[i].of = &Replica{}
	}
	asked := 0
	_, err := freeOldest(t.Context(), spares, 1, func(evictableSegment) (int64, error) {
		asked++
		return 0, fmt.Errorf("ask the bucket: %w", objstore.ErrUnavailable)
	})
	if asked != 1 || !errors.Is(err, objstore.ErrUnavailable) {
		t.Errorf("%d partitions asked the bucket: %v", asked, err)
	}
}
