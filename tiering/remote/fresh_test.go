package remote_test

import (
	"testing"
	"time"

	"tidewater/internal/logio"
	"tidewater/tiering/remote"
)

// Retention that has nothing to remove reads the manifest again once an hour.
func TestRetentionRefreshesTheManifestEachHour(t *testing.T) {
	c := archived(t, 10)
	cache, _ := openCache(t, 1<<20)
	p := remote.New(remote.Config{Store: c.Mem, Dir: c.Dir(0), Cache: cache, Now: c.Now})
	_, err := p.Refresh(t.Context())
	must(t, err)
	for minute := 1; minute < 200; minute++ {
		c.Clock = c.Clock.Add(time.Minute)
		before := c.Mem.Stats()
		_, err := p.Keep(t.Context(), logio.Offsets{Archived: p.End()}, 0, -1)
		if asked := c.Mem.Stats() != before; err != nil || asked != (minute%61 == 0) {
			t.Fatalf("minute %d: the store was asked: %t, %v", minute, asked, err)
		}
	}
}
