package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"tidewater/internal/devenv/run"
	"tidewater/internal/loop"
)

// watchMemory measures the broker and its children until ctx ends, and prints the peak. It returns
// an error if they have exceeded the broker's setting. It asks the kernel, and not the broker.
func (t *target) watchMemory(ctx context.Context) error {
	var peak, childrenAtPeak int64
	var children []int
	pid := t.broker.PID()
	for round := 0; loop.Sleep(ctx, 20*time.Millisecond) == nil; round++ {
		if t.broker.HasEnded() {
			return errors.New("the broker has ended")
		}
		if round%10 == 0 {
			children = run.Children(pid)
		}
		ofChildren := run.ChildrenMiB(children)
		if all := run.StatusMiB(pid, "VmRSS:") + ofChildren; all > peak {
			peak, childrenAtPeak = all, ofChildren
		}
	}
	alone := run.StatusMiB(pid, "VmHWM:") // also sees a peak between two measurements
	fmt.Printf("memory: at most %d of %d MiB, with %d MiB of children; the broker alone had at most %d MiB\n", peak, t.memoryMiB, childrenAtPeak, alone)
	if max(peak, alone) > t.memoryMiB {
		return fmt.Errorf("the broker and its children have used %d MiB, more than --memory %d MiB", max(peak, alone), t.memoryMiB)
	}
	return nil
}
