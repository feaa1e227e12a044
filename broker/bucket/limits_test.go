package bucket

import (
	"testing"

	"tidewater/internal/kafkaconfig"
	"tidewater/tiering/archive"
)

// The default rate limit is a very high one, and must allow all workers.
func TestOnlyALowRateLimitAllowsFewerUploads(t *testing.T) {
	_, byDefault := kafkaconfig.UploadLimits()
	for rate, want := range map[int64]int{byDefault: 16, 128 << 20: 8, 1: 4} {
		if got := archiveWorkers(archive.Limits{BytesPerSecond: rate}); got != want {
			t.Errorf("%d workers at %d bytes a second, want %d", got, rate, want)
		}
	}
}
