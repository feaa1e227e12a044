package follower

import (
	"bytes"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"time"
)

// A read replica that falls behind says so once, with the partition and the reason, again while it
// lasts, and says when it has caught up.
func TestReplicaThatIsBehindSaysSo(t *testing.T) {
	var out bytes.Buffer
	log := slog.New(slog.NewTextHandler(&out, nil))
	now := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
	var w lagWatch
	lines := func(seconds int, b lagSummary, err error) string {
		out.Reset()
		for range seconds {
			now = now.Add(time.Second)
			w.step(log, now, b, err)
		}
		return out.String()
	}
	late := lagSummary{partitions: 3, topic: "orders", partition: 7, lag: 90 * time.Second}
	if s := lines(60, lagSummary{}, nil); s != "" {
		t.Errorf("a replica that is not behind says %s", s)
	}
	s := lines(60, late, errors.New("disk is full"))
	if strings.Count(s, "\n") != 1 || !strings.Contains(s, "partitions=3 topic=orders partition=7 lag=1m30s") || !strings.Contains(s, "disk is full") {
		t.Errorf("a replica that is behind says %s", s)
	}
	if p := late.problem(errors.New("disk is full")); len(p) != 1 || !strings.Contains(p[0].Cause, "3 partitions, in orders-7 by 1m30s: disk is full") {
		t.Errorf("the cluster's status says %+v", p)
	}
	if p := (lagSummary{}).problem(nil); len(p) > 0 {
		t.Errorf("the cluster's status says %+v of a replica that is not behind", p)
	}
	if s := lines(1200, late, nil); strings.Count(s, "\n") != 2 {
		t.Errorf("in 20 minutes more it says %s", s)
	}
	if s := lines(60, lagSummary{}, nil); strings.Count(s, "\n") != 1 || !strings.Contains(s, "caught up") {
		t.Errorf("a replica that caught up says %s", s)
	}
}
