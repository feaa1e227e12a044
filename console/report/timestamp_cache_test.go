package report

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// However many pages ask, few reads run at once, and a record is read once a minute.
func TestTimeReadsAreLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var reads atomic.Int64
		finish := make(chan struct{})
		limited := newTimestampCache(func(context.Context, Position) int64 {
			reads.Add(1)
			<-finish
			return 7
		})
		for i := range int64(64) {
			go limited.of(t.Context(), Position{Offset: i})
		}
		if synctest.Wait(); reads.Load() != timeReadsMax {
			t.Errorf("%d reads run at once", reads.Load())
		}
		close(finish)
		synctest.Wait()
		if ms := limited.of(t.Context(), Position{}); ms != 7 || reads.Load() != 64 {
			t.Errorf("asked again: timestamp %d after %d reads", ms, reads.Load())
		}
		time.Sleep(timestampsCachedFor)
		if limited.of(t.Context(), Position{}); reads.Load() != 65 {
			t.Errorf("a minute later there were %d reads", reads.Load())
		}
	})
}
