// Package confine runs untrusted code in a child process of the same binary. The console's filters
// and the transforms use it. The workers of tables use its limits on memory and priority.
//
// The parent makes the child with Command. The child calls Self before it reads the code, and can
// call Seal before it runs the code. Only Linux has all limits; other systems lower the priority.
package confine

import (
	"context"
	"errors"
	"os/exec"
	"runtime"
	"syscall"
)

// niceness gives the child about a tenth of a core that a broker's thread also wants.
const niceness = 10

// exitRuntime is the exit code of Go's runtime when the system refuses memory, or a stack is full.
const exitRuntime = 2

// Command returns a command that runs this binary with flag as its only argument. The end of ctx
// kills it.
func Command(ctx context.Context, flag string) (*exec.Cmd, error) {
	path, err := executable()
	if err != nil {
		return nil, err
	}
	child := exec.CommandContext(ctx, path, flag)
	// The broker's environment can hold keys, so the child gets none of it. A build with cgo would
	// reserve 64 MiB for each thread's malloc.
	child.Env = []string{"GOMAXPROCS=1", "GOTRACEBACK=none", "MALLOC_ARENA_MAX=1", "TZ=UTC"}
	return child, nil
}

// StartTied starts child at a low priority, so that Linux kills it when this process ends. A
// terminal's Ctrl-C does not reach it. The channel is closed when the child has ended, and
// child.ProcessState is set.
func StartTied(child *exec.Cmd) (ended <-chan struct{}, err error) {
	return StartTiedAt(child, niceness)
}

// StartTiedAt is StartTied with another niceness, up to 19. With 0 the child has the priority of
// this process.
func StartTiedAt(child *exec.Cmd, niceness int) (ended <-chan struct{}, err error) {
	child.SysProcAttr = tied()
	started, waited := make(chan error), make(chan struct{})
	go func() {
		defer close(waited)
		// Linux sends the signal when the thread that started the child ends. Go ends only a thread
		// that a goroutine leaves locked, so no other goroutine may get this one.
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		err := Start(child)
		if err == nil && niceness > 0 {
			// Initializing the binary's packages takes a while, and hostile code can force many starts.
			_ = syscall.Setpriority(syscall.PRIO_PGRP, child.Process.Pid, niceness)
		}
		if started <- err; err == nil {
			_ = child.Wait() // the caller reads ProcessState
		}
	}()
	return waited, <-started
}

// ErrNoSeal is the error of Seal in a build that has no seccomp filters.
var ErrNoSeal = errors.New("this build has no seccomp filters")

// OutOfMemory reports whether a child with this exit code was refused memory, or filled its stack.
func OutOfMemory(exitCode int) bool { return exitCode == exitRuntime || exitCode == exitShadow }
