package worker

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"runtime"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"tidewater/internal/confine"
)

const (
	// niceness gives a worker a quarter of a core that one of the broker's threads also wants. The
	// background worker lowers its priority further.
	niceness = 5
	// coresMax is as many tasks of busy tables as a broker runs at a time.
	coresMax = 8
	// controlFD is the worker's socket on which it gets the sockets of its tasks.
	controlFD = 3
	// connectTimeout ends a worker that has left hundreds of tasks unread.
	connectTimeout = 10 * time.Second
	// exitWait bounds the wait for the exit status of a worker whose sockets have closed.
	exitWait = 5 * time.Second
	// outputBytesMax bounds what is kept of a worker's standard error.
	outputBytesMax = 300
)

// lane has one worker at a time.
type lane struct {
	name string
	cfg  Config

	// mu is held while a process starts, because all who wait need that process.
	mu      sync.Mutex
	current *process
	closed  bool
}

// process is the broker's end of a worker.
type process struct {
	cmd     *exec.Cmd
	control *net.UnixConn
	ended   <-chan struct{}
	output  firstBytes // may be read after ended
	meter   cpuMeter
	// roomBytes is the memory that the other workers leave. evicted is set if the broker kills this
	// one to free memory.
	roomBytes atomic.Int64
	evicted   atomic.Bool
	// displaced is set if the broker kills the worker because it needs the memory itself.
	displaced atomic.Bool
	// The lane's lock guards these.
	tasks   int
	idle    *time.Timer
	retired bool
}

// acquire returns the lane's worker, which it starts if necessary. The caller calls release.
func (l *lane) acquire() (*process, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed {
		return nil, errClosed
	}
	if l.current != nil && l.current.hasEnded() {
		l.kill(l.current)
	}
	if l.current == nil {
		w, err := l.start()
		if err != nil {
			return nil, fmt.Errorf("start a table worker: %w; check the broker's limits on processes, open files and memory", err)
		}
		l.current, w.idle = w, time.AfterFunc(l.cfg.IdleFor, func() {
			l.mu.Lock()
			defer l.mu.Unlock()
			if w.tasks == 0 {
				l.kill(w)
			}
		})
	}
	l.current.tasks++
	return l.current, nil
}

func (l *lane) release(w *process) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if w.tasks--; w == l.current {
		w.idle.Reset(l.cfg.IdleFor)
	}
}

// running returns the lane's worker, or nil.
func (l *lane) running() *process {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.current
}

func (l *lane) isIdle(w *process) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return w.tasks == 0
}

// end kills a worker, unless it has been replaced.
func (l *lane) end(w *process) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.kill(w)
}

// retire ends a worker that has failed a task. It returns true once for each unexpected death.
func (l *lane) retire(w *process) (first bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.kill(w)
	first, w.retired = !w.retired && !l.closed, true
	return first
}

func (l *lane) close() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed = true; l.current != nil {
		l.kill(l.current)
	}
}

// kill needs mu. It does not change the status of a process that is exiting.
func (l *lane) kill(w *process) {
	if w == l.current {
		l.current = nil
		w.idle.Stop()
		confine.Kill(w.cmd.Process)
		_ = w.control.Close()
	}
}

func (l *lane) start() (*process, error) {
	cmd, err := confine.Command(context.Background(), Flag)
	if err != nil {
		return nil, err
	}
	control, theirs, err := socketPair()
	if err != nil {
		return nil, err
	}
	defer theirs.Close()
	w := &process{cmd: cmd, control: control}
	w.roomBytes.Store(l.cfg.MemoryBytes / 2) // until it is measured
	cmd.Env = append(cmd.Env, fmt.Sprint("GOMAXPROCS=", min(runtime.GOMAXPROCS(0), coresMax)),
		laneEnv+"="+l.name, fmt.Sprint(memoryEnv, "=", l.cfg.MemoryBytes))
	cmd.ExtraFiles, cmd.Stderr = []*os.File{theirs}, &w.output
	// A reader may wait for the start of the prompt worker, so that one lowers its own priority later.
	startNiceness := niceness
	if l.name == promptName {
		startNiceness = 0
	}
	if w.ended, err = confine.StartTiedAt(cmd, startNiceness); err != nil {
		return nil, errors.Join(err, control.Close())
	}
	confine.Protect(cmd.Process, &w.displaced) // the broker keeps room for workers, and memoryWatch limits them
	return w, nil
}

func (w *process) pid() int { return w.cmd.Process.Pid }

func (w *process) hasEnded() bool {
	select {
	case <-w.ended:
		return true
	default:
		return false
	}
}

// whyEnded describes the end of a worker that was retired.
func (w *process) whyEnded(ctx context.Context) string {
	if w.evicted.Load() {
		return "the workers have reached their memory limit"
	}
	select {
	case <-w.ended:
		// Go's runtime names the cause in its first line, such as a lack of memory.
		if line, _, _ := bytes.Cut(w.output, []byte("\n")); len(line) > 0 {
			return string(line)
		}
		return w.cmd.ProcessState.String()
	case <-time.After(exitWait):
	case <-ctx.Done():
	}
	return "its exit status is not known"
}

// connect returns the socket for a new task.
func (w *process) connect() (*net.UnixConn, error) {
	ours, theirs, err := socketPair()
	if err != nil {
		return nil, err
	}
	defer theirs.Close()
	// If the worker does not get its end, that closes here. The task then finds the worker dead.
	_ = w.control.SetWriteDeadline(time.Now().Add(connectTimeout))
	_, _, _ = w.control.WriteMsgUnix([]byte{0}, syscall.UnixRights(int(theirs.Fd())), nil)
	return ours, nil
}

// receiveSocket is the worker's side of connect.
func receiveSocket(control *net.UnixConn) (*net.UnixConn, error) {
	rights := make([]byte, syscall.CmsgSpace(4))
	_, n, _, _, err := control.ReadMsgUnix(make([]byte, 1), rights)
	if err != nil {
		return nil, err
	}
	if messages, _ := syscall.ParseSocketControlMessage(rights[:n]); len(messages) == 1 {
		if fds, _ := syscall.ParseUnixRights(&messages[0]); len(fds) == 1 {
			return socketOf(os.NewFile(uintptr(fds[0]), "task"))
		}
	}
	return nil, errors.New("the message has no socket")
}

func socketPair() (ours *net.UnixConn, theirs *os.File, _ error) {
	// No other child may inherit an end, or it would stay open after a worker's death. macOS cannot
	// set the flag in the same call.
	syscall.ForkLock.RLock()
	fds, err := syscall.Socketpair(syscall.AF_UNIX, syscall.SOCK_STREAM, 0)
	if err == nil {
		syscall.CloseOnExec(fds[0])
		syscall.CloseOnExec(fds[1])
	}
	syscall.ForkLock.RUnlock()
	if err != nil {
		return nil, nil, os.NewSyscallError("socketpair", err)
	}
	theirs = os.NewFile(uintptr(fds[1]), "worker")
	if ours, err = socketOf(os.NewFile(uintptr(fds[0]), "broker")); err != nil {
		return nil, nil, errors.Join(err, theirs.Close())
	}
	return ours, theirs, nil
}

// socketOf takes over a file that is a Unix socket.
func socketOf(f *os.File) (*net.UnixConn, error) {
	defer f.Close()
	c, err := net.FileConn(f)
	if err != nil {
		return nil, err
	}
	return c.(*net.UnixConn), nil
}

// firstBytes keeps the first outputBytesMax bytes that are written to it.
type firstBytes []byte

// Write implements io.Writer.
func (b *firstBytes) Write(p []byte) (int, error) {
	*b = append(*b, p[:min(len(p), outputBytesMax-len(*b))]...)
	return len(p), nil
}
