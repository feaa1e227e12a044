package worker

import (
	"context"
	"net"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"tidewater/internal/loop"
)

// The broker abandons a task by closing its socket, for example when the topic is deleted. Its
// scheduler then starts the next task at once, but the worker still has to finish a record. A user
// who deletes topics in a loop could so pile up tasks, and leave others no processor time. So a
// user's new tasks wait while too many of its abandoned ones still run.
const (
	abandonedMax = 4
	// hangUpEvery is how often a task checks its socket, or the abandoned tasks for which it waits.
	hangUpEvery = 100 * time.Millisecond
)

// abandonedTasks counts the abandoned tasks of each user. It is safe for concurrent use.
type abandonedTasks struct {
	mu     sync.Mutex
	byUser map[string]int // has no zeros
}

// begin waits until a user's task may run. The context ends when the broker abandons the task,
// which may be before begin returns. The caller calls end after the task.
func (a *abandonedTasks) begin(user string, socket *net.UnixConn) (_ context.Context, end func()) {
	ctx, abandon := context.WithCancel(context.Background())
	running, stop := context.WithCancel(context.Background())
	var watcher sync.WaitGroup
	for a.count(user, 0) >= abandonedMax {
		if time.Sleep(hangUpEvery); hungUp(socket) {
			abandon()
			break
		}
	}
	watcher.Go(func() {
		defer abandon()
		for loop.Sleep(running, hangUpEvery) == nil {
			if hungUp(socket) {
				a.count(user, 1)
				abandon()
				<-running.Done()
				a.count(user, -1)
			}
		}
	})
	return ctx, func() { stop(); watcher.Wait() }
}

// count changes the number of a user's abandoned tasks, and returns it.
func (a *abandonedTasks) count(user string, by int) int {
	a.mu.Lock()
	defer a.mu.Unlock()
	n := a.byUser[user] + by
	if a.byUser[user] = n; n == 0 {
		delete(a.byUser, user)
	}
	return n
}

// hungUp reports whether the other end has closed a socket. It reads nothing, and does not wait.
func hungUp(socket *net.UnixConn) (closed bool) {
	raw, err := socket.SyscallConn()
	if err != nil {
		return true
	}
	err = raw.Control(func(fd uintptr) {
		state := []unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}
		_, _ = unix.Poll(state, 0) // after an error, the next call checks again
		closed = state[0].Revents&unix.POLLHUP != 0
	})
	return closed || err != nil
}
