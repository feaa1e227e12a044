package replicas

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"tidewater/broker/log/multiraft"
	"tidewater/internal/disk"
	"tidewater/internal/limit/fair"
	"tidewater/internal/limit/memory"
)

func TestLastingOverloadIsAProblem(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ds, err := OpenDirs(DirsConfig{Node: 1, Memory: memory.New(memory.TotalMin, nil), Flushed: func(string, time.Duration) {},
			Log: slog.New(slog.DiscardHandler)}, []*Dir{{Path: t.TempDir(), Disk: disk.NewMem(0)}})
		if err != nil {
			t.Fatal(err)
		}
		if err := ds.Start(); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = ds.Close(); _ = ds.CloseJournals() })
		// Each phase lasts 40 s, and broker 2 is congested all the time.
		for i, phase := range []struct {
			proposals int
			shown     bool
		}{{100, false}, {100, true}, {1, false}, {100, false}} {
			for began := time.Now(); time.Since(began) < 40*time.Second; time.Sleep(200 * time.Millisecond) {
				ds.Receive([]multiraft.Message{multiraft.CongestionNotice(2, 1, time.Second)})
				for range phase.proposals {
					ds.Admit(fair.Client{User: "eve"}, 2)
				}
			}
			if got := fmt.Sprint(ds.OverloadProblems()); strings.Contains(got, "broker 2 is overloaded") != phase.shown {
				t.Errorf("problems after phase %d: %s", i, got)
			}
		}
	})
}
