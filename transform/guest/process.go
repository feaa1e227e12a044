package guest

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"syscall"
	"time"

	"tidewater/internal/confine"
)

// childFlag is the child's only argument. A program that does not call Main refuses it as an
// unknown flag.
const childFlag = "--run-transform"

// exitMemory is the child's exit code when its heap is over the limit.
const exitMemory = 11

// process is the parent's end of a child. Its Read and Write enforce the limits while they wait.
type process struct {
	limits   *limits
	cmd      *exec.Cmd
	ended    <-chan struct{}
	to, from *os.File
	messages *bufio.Reader
	shared   *sharedMemory

	throttle  func(context.Context, time.Duration) error // see Host.Throttle
	watch     watch
	lastCheck time.Time
	gone      bool // it has ended
	killed    bool // it has ended because the parent found it over a limit
}

func spawn(l *limits, throttle func(context.Context, time.Duration) error) (_ *process, err error) {
	p := &process{limits: l, throttle: throttle}
	if p.cmd, err = confine.Command(context.Background(), childFlag); err != nil {
		return nil, err
	}
	var memory, stdin, stdout *os.File
	defer func() {
		_, _, _ = memory.Close(), stdin.Close(), stdout.Close() // the child has its own
		if err != nil {
			p.release()
		}
	}()
	if memory, err = confine.SharedFile(sharedBytes(l.RecordBytes)); err != nil {
		return nil, err
	}
	if p.shared, err = mapSharedMemory(memory, l.RecordBytes); err != nil {
		return nil, err
	}
	if stdin, p.to, err = os.Pipe(); err != nil {
		return nil, err
	}
	if p.from, stdout, err = os.Pipe(); err != nil {
		return nil, err
	}
	p.cmd.Stdin, p.cmd.Stdout, p.cmd.ExtraFiles = stdin, stdout, []*os.File{memory}
	p.messages = bufio.NewReader(p)
	if p.ended, err = confine.StartTied(p.cmd); err != nil {
		return nil, err
	}
	return p, nil
}

func (p *process) Read(b []byte) (int, error) {
	for {
		if err := p.check(); err != nil {
			return 0, err
		}
		_ = p.from.SetReadDeadline(p.lastCheck.Add(checkEvery)) // fails only if Read does
		n, err := p.from.Read(b)
		if n > 0 {
			return n, nil
		}
		if !errors.Is(err, os.ErrDeadlineExceeded) {
			return 0, p.whyEnded()
		}
	}
}

func (p *process) Write(b []byte) (written int, err error) {
	for written < len(b) {
		if err := p.check(); err != nil {
			return written, err
		}
		_ = p.to.SetWriteDeadline(p.lastCheck.Add(checkEvery)) // fails only if Write does
		n, err := p.to.Write(b[written:])
		if written += n; err != nil && !errors.Is(err, os.ErrDeadlineExceeded) {
			return written, p.whyEnded()
		}
	}
	return written, nil
}

// whyEnded is for a child that has closed a pipe.
func (p *process) whyEnded() error {
	p.kill() // does not change the status of a child that is exiting
	state := p.cmd.ProcessState
	if code := state.ExitCode(); code == exitMemory || confine.OutOfMemory(code) {
		return p.limits.memoryFault()
	}
	// The code cannot send signals or choose the exit code. So the cause is outside: an operator,
	// or a system without memory.
	return fmt.Errorf("the transform's process ended unexpectedly (%v)", state)
}

func (p *process) kill() {
	if !p.gone {
		_ = p.cmd.Process.Kill() // fails if it has ended
		<-p.ended
		p.gone = true
	}
}

func (p *process) close() {
	p.kill()
	p.release()
}

func (p *process) release() {
	_, _ = p.to.Close(), p.from.Close()
	if p.shared != nil {
		_ = syscall.Munmap(p.shared.all)
		p.shared = nil
	}
}
