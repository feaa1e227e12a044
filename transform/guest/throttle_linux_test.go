package guest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"testing"
	"time"

	"tidewater/internal/loop"
	"tidewater/internal/testwait"
)

func pauseNineTimes(ctx context.Context, used time.Duration) error { return loop.Sleep(ctx, 9*used) }

// The kernel reports the child as stopped and as running in turns, so the loop is paused and goes
// on. The end of the context kills it also during a pause.
func TestThrottlePausesAnEndlessLoop(t *testing.T) {
	g := started(t, onRecord("for (;;) {}"), func(l *limits) { l.RecordTime = testwait.Max })
	g.child.throttle = pauseNineTimes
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
	g.child.throttle = pauseNineTimes
	_, _, err := g.all(recordsOf("loop"))
	wantFailure(t, err, "endless loop")
	wantEqual(t, g.values("a"), []string{"a"})
}

// The throttle's error ends a loop, in a record and in the start. No record gets the blame.
func TestThrottleEndsALoop(t *testing.T) {
	errEnough := errors.New("enough")
	host := Host{Throttle: func(context.Context, time.Duration) error { return errEnough }}
	if _, err := Start(t.Context(), programOf([]byte("for (;;) {}")), host); !errors.Is(err, errEnough) {
		t.Errorf("the start's error is %v", err)
	}
	g := started(t, onRecord("while (record.value === 'loop') {} return record"))
	g.child.throttle = host.Throttle
	if _, done, err := g.Run(t.Context(), 0, recordsOf("loop"), nil); done != 0 || !errors.Is(err, errEnough) {
		t.Errorf("%d records are done, and the error is %v", done, err)
	}
	wantEqual(t, g.values("a"), []string{"a"})
}

// Code that runs away on every second record is throttled, although each record ends soon. Code
// that refuses these records is not.
func TestRepeatedCrashesAreThrottled(t *testing.T) {
	errEnough := errors.New("enough")
	for body, want := range map[string]bool{
		"const all = []; for (;;) all.push('x'.repeat(1 << 20))": true,
		"return Array(100).fill({value: 'x'.repeat(1 << 20)})":   true,
		"transform(record)": true,
		"throw 'a bad one'": false,
	} {
		g := started(t, onRecord("if (record.value === 'good') return record\n"+body))
		g.host.Throttle = func(context.Context, time.Duration) error { return errEnough }
		var err error
		for i := 0; i < 500 && !errors.Is(err, errEnough); i++ {
			if _, _, err = g.all(recordsOf("good", "bad")); err == nil {
				t.Fatalf("%s: no failure", body)
			}
		}
		if errors.Is(err, errEnough) != want {
			t.Errorf("%s: the last error is %v; want a throttle: %v", body, err, want)
		}
	}
}
