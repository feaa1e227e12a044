package partition

import (
	"errors"
	"testing"
	"time"

	"tidewater/internal/limit/fair"
	"tidewater/internal/logio"
)

func TestOnlyLargeWritersWaitForPairsAndShortMemory(t *testing.T) {
	b, now, short := NewBudget(192<<20, 0), time.Now(), false
	b.LimitHugeBatches(16<<20, func() bool { return short })
	b.writer(fair.Client{User: "eve"}).share.Add(32 << 20)
	for i, c := range []struct {
		user                   string
		mib                    int
		after                  time.Duration
		crowded, short, passes bool
	}{
		{user: "eve", mib: 8, passes: true},
		{user: "eve", mib: 1, crowded: true},
		{user: "bob", mib: 1, crowded: true, passes: true},
		{user: "eve", mib: 8, short: true, passes: true},
		{user: "eve", mib: 8, short: true},
		{user: "eve", mib: 1, short: true, passes: true},
		{user: "bob", mib: 8, short: true, passes: true},
		{user: "eve", mib: 8, short: true, after: time.Second, passes: true},
	} {
		now, short = now.Add(c.after), c.short
		r := &logio.AppendRequest{Client: fair.Client{User: c.user}, Batch: make([]byte, c.mib<<20)}
		if err := b.admitLarge(r, c.crowded, func() time.Time { return now }); (err == nil) != c.passes {
			t.Errorf("step %d: %v", i, err)
		} else if err == nil {
			b.countHuge(r, func() time.Time { return now })
		}
	}
}

func TestMemoryLimitsTheBatchesOfClientsButNotOfLinks(t *testing.T) {
	w, b, settings := newWorld(t), NewBudget(1<<20, 0), testSettings()
	b.LimitHugeBatches(1000, nil)
	for mirrored, want := range map[bool]error{false: logio.ErrTooLarge, true: nil} {
		if _, _, err := admit(logio.AppendRequest{Batch: w.batch(1, 2000, nil), Mirrored: mirrored}, &settings, b, w.now.UnixMilli()); !errors.Is(err, want) {
			t.Errorf("mirrored %v: got %v, want %v", mirrored, err, want)
		}
	}
}
