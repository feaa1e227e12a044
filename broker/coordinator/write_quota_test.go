package coordinator

import (
	"net/netip"
	"strings"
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

func TestStatusNamesClientsThatStaySlowed(t *testing.T) {
	now := time.Unix(1e9, 0)
	q := NewWriteQuota(func() int64 { return 0 })
	blocker, writer, brief := fair.Client{User: "User:eve"}, fair.Client{Address: netip.MustParseAddr("127.0.0.2")}, fair.Client{User: "User:bob"}
	q.Blocks(now, blocker.Owner())
	Growth(nil).Charge(q, now, blocker, 600_000, 0)
	q.Charge(now, writer, 100<<20)
	q.Charge(now, brief, 16<<20)
	retry := func(seconds int) {
		for range seconds {
			q.Blocks(now, blocker.Owner())
			for _, c := range []fair.Client{blocker, writer, brief} {
				q.Exceeded(now, c)
			}
			now = now.Add(time.Second)
		}
	}
	if retry(59); len(q.Problems(now)) != 0 || q.Refused() < 2*59 {
		t.Errorf("within a minute, %d requests are refused, and the problems are %v", q.Refused(), q.Problems(now))
	}
	retry(2)
	got := q.Problems(now)
	if len(got) != 2 || !strings.Contains(got[0].Cause, "127.0.0.2 ") || !strings.Contains(got[0].Cause, "disk") ||
		!strings.Contains(got[1].Cause, "User:eve") || !strings.Contains(got[1].Cause, "open transaction") {
		t.Errorf("after a minute, the problems are %v", got)
	}
	now = now.Add(writeBurst)
	if got := q.Problems(now); len(got) != 0 {
		t.Errorf("after the last retry, the problems stay: %v", got)
	}
	if q.Charge(now, brief, 1); len(q.refusals) != 0 {
		t.Errorf("the quota still remembers %d clients", len(q.refusals))
	}
}
