//go:build !linux

package confine

import (
	"errors"
	"os"
	"syscall"
	"time"
)

func executable() (string, error) { return os.Executable() }

func tied() *syscall.SysProcAttr { return &syscall.SysProcAttr{Setpgid: true} }

// Self only lowers the priority. The child must watch its own heap, and can be late by one
// allocation.
func Self(int64) error {
	SetNiceness(niceness)
	return nil
}

// SetNiceness lowers the priority of this process.
func SetNiceness(niceness int) { _ = syscall.Setpriority(syscall.PRIO_PROCESS, 0, niceness) }

// Kill kills a child, which may have ended.
func Kill(child *os.Process) { _ = child.Kill() }

// RunWhenIdle only lowers the priority.
func RunWhenIdle() { SetNiceness(niceness) }

// LimitMemory is not available on this system.
func LimitMemory(int64) error { return nil }

// CPUTime is not available on this system.
func CPUTime(int) (used time.Duration, ok bool) { return 0, false }

// ResidentBytes is not available on this system.
func ResidentBytes(int) (private, shared int64) { return 0, 0 }

// SharedFile returns a file without a name, for memory that parent and child both map.
func SharedFile(size int64) (*os.File, error) {
	f, err := os.CreateTemp("", "tidewater-shared")
	if err != nil {
		return nil, err
	}
	if err := errors.Join(os.Remove(f.Name()), f.Truncate(size)); err != nil {
		_ = f.Close()
		return nil, err
	}
	return f, nil
}
