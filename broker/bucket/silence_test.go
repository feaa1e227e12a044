package bucket

import (
	"testing"
	"time"

	"tidewater/internal/objstore"
	"tidewater/tiering/manifest"
)

// The bucket is away while requests hang or fail. Any answer ends that, also a refusal.
func TestAnyAnswerEndsAnOutage(t *testing.T) {
	var b Bucket
	began := time.Unix(1_000_000, 0)
	later := began.Add(silenceMax)
	for _, answer := range []error{nil, objstore.ErrDenied, manifest.ErrFenced} {
		_ = b.rootSilence.measure(began, func() error { return objstore.ErrUnavailable })
		_ = b.rootSilence.measure(later, func() error {
			if b.Away(began) || !b.Away(later) {
				t.Errorf("away at once: %t, later: %t", b.Away(began), b.Away(later))
			}
			return answer
		})
		if b.Away(later) {
			t.Errorf("the bucket is away after the answer %v", answer)
		}
	}
}
