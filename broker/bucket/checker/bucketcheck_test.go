package checker

import (
	"bytes"
	"context"
	"log/slog"
	"strings"
	"testing"
	"time"

	"tidewater/internal/objstore"
	"tidewater/tiering/archive/archivetest"
	"tidewater/tiering/check"
	"tidewater/tiering/restore"
)

// Shows over a day that requests are spaced, that only the leader makes any, that a missing segment
// is reported until the broker stops leading, and that a failed check is counted and repeated.
func TestChecksArePacedAndOnlyOnTheLeader(t *testing.T) {
	cluster := archivetest.NewCluster(t, 1)
	cluster.Boot(cluster.Mem)
	for range 4 {
		cluster.Fill(0, 2)
		cluster.Logs[0].Roll()
		cluster.Step()
	}
	page, err := cluster.Mem.List(t.Context(), cluster.Dir(0).Prefix(), "", 2)
	if err != nil || !strings.HasSuffix(page.Objects[1].Key, ".segment") {
		t.Fatal(page, err)
	}
	var c Checker
	var now, lastRequest time.Duration
	var requests int64
	var log bytes.Buffer
	leading := func() bool { return now >= time.Hour && now < 20*time.Hour }
	store := &objstore.Fault{Store: cluster.Mem, Rule: func(call objstore.Call) (e objstore.Effect) {
		if call.Write() || !leading() || now-lastRequest < time.Second {
			t.Errorf("request %+v at %s, the one before at %s", call, now, lastRequest)
		}
		if requests, lastRequest = requests+1, now; requests == 1 {
			e.Err = objstore.ErrUnavailable
		}
		return e
	}}
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	problems := map[int]int{} // by hour
	_ = c.Run(ctx, Config{
		Audit: check.Config{Store: store, Topics: func([]byte) (check.Topics, error) {
			return check.Topics{Tiered: []restore.Topic{{Name: cluster.Topic, ID: cluster.ID, Partitions: 1}}}, nil
		}},
		RequestsPerHour: 3600, Leading: leading, Now: func() time.Time { return time.Unix(0, int64(now)) }, Log: slog.New(slog.NewTextHandler(&log, nil)),
		Sleep: func(ctx context.Context, d time.Duration) error {
			if now += d; now > 24*time.Hour {
				stop()
			} else if now > 5*time.Hour {
				_ = cluster.Mem.Delete(ctx, page.Objects[1].Key)
			}
			problems[int(now.Hours())] = len(c.Problems())
			return ctx.Err()
		},
	})
	if problems[7] != 0 || problems[9] != 1 || problems[19] != 1 || problems[21] != 0 {
		t.Errorf("problems by hour: %v", problems)
	}
	if c.failures.Load() != 1 || c.requests.Load() != requests {
		t.Errorf("counted %d failures and %d of %d requests", c.failures.Load(), c.requests.Load(), requests)
	}
	if text := log.String(); strings.Count(text, "missing=0") != 1 || strings.Count(text, "missing=1") != 12 || !strings.Contains(text, page.Objects[1].Key) {
		t.Errorf("log:\n%s", text)
	}
}
