package coordinator

import (
	"testing"
	"time"

	"tidewater/internal/limit/fair"
)

func TestLastSpaceSlowsOnlyUsersWhoWriteMuch(t *testing.T) {
	now := time.Unix(1e9, 0)
	for _, limited := range []bool{false, true} {
		q := NewWriteQuota(func() int64 { return 60 << 20 }).WithLastSpace(func() (int64, bool) { return 40 << 20, limited })
		for user, bytes := range map[string]int{"large": 4 << 20, "small": 100 << 10, "": 4 << 20} {
			c := fair.Client{User: user}
			q.Charge(now, c, bytes)
			if got := q.Exceeded(now, c); got != (limited && user == "large") {
				t.Errorf("user %q, limited %t: exceeded is %t", user, limited, got)
			}
		}
	}
}
