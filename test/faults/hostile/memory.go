package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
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
		var ofChildren int64
		for _, child := range children {
			// Until its exec, a child shows the memory of its parent. Afterwards both share the binary's pages.
			if args, _ := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", child)); !strings.Contains(string(args), "--data-dir") {
				ofChildren += statusMiB(child, "RssAnon:")
			}
		}
		if all := statusMiB(pid, "VmRSS:") + ofChildren; all > peak {
			peak, childrenAtPeak = all, ofChildren
		}
	}
	alone := statusMiB(pid, "VmHWM:") // also sees a peak between two measurements
	fmt.Printf("memory: at most %d of %d MiB, with %d MiB of children; the broker alone had at most %d MiB\n", peak, t.memoryMiB, childrenAtPeak, alone)
	if max(peak, alone) > t.memoryMiB {
		return fmt.Errorf("the broker and its children have used %d MiB, more than --memory %d MiB", max(peak, alone), t.memoryMiB)
	}
	return nil
}

// statusMiB returns a field of a process's status, or 0 if the process has ended.
func statusMiB(pid int, field string) (kib int64) {
	text, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	_, rest, _ := strings.Cut(string(text), field)
	_, _ = fmt.Sscan(rest, &kib)
	return kib >> 10
}
