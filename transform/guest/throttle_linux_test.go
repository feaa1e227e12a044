package guest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"testing"
	"time"

	"tidewater/internal/testwait"
)

// The kernel reports the child as stopped and as running in turns, so the loop is paused and goes
// on. The end of the context kills it also during a pause.
func TestThrottlePausesAnEndlessLoop(t *testing.T) {
	g := started(t, onRecord("for (;;) {}"), func(l *limits) { l.RecordTime = testwait.Max })
	g.child.throttle = func() bool { return true }
	stat := fmt.Sprintf("/proc/%d/stat", g.child.cmd.Process.Pid)
	ctx, cancel := context.WithTimeout(t.Context(), testwait.Max)
	defer cancel()
	go func() {
		defer cancel()
		for _, wantStopped := range []bool{true, false, true} {
			for stopped := !wantStopped; stopped != wantStopped && ctx.Err() == nil; time.Sleep(time.Millisecond) {
				line, _ := os.ReadFile(stat) // fails only after the time limit
				stopped = bytes.Contains(line, []byte(") T "))
			}
		}
	}()
	if _, _, err := g.Run(ctx, 0, recordsOf("a"), nil); !errors.Is(err, context.Canceled) {
		t.Errorf("error is %v, want %v", err, context.Canceled)
	}
}

func TestThrottledLoopStillReachesItsLimit(t *testing.T) {
	g := started(t, onRecord("while (record.value === 'loop') {} return record"), func(l *limits) { l.RecordTime = fullSpeedTime * 3 / 2 })
	g.child.throttle = func() bool { return true }
	_, _, err := g.all(recordsOf("loop"))
	wantFailure(t, err, "endless loop")
	wantEqual(t, g.values("a"), []string{"a"})
}
