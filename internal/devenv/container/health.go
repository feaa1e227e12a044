package container

import (
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"sync"
	"time"
)

const (
	// HealthSocket connects the health check with the server. The check knows neither the server's
	// flags nor its certificates, so it cannot use the admin address. The folder is writable even in
	// a read-only container.
	HealthSocket = "/dev/shm/tidewater-health"

	healthy       = "ready"
	healthTimeout = 5 * time.Second
	// acceptPause follows a failed accept, such as one without a free file descriptor.
	acceptPause = 100 * time.Millisecond
)

// ServeHealth answers CheckHealth with the result of ready, in one goroutine. stop waits for that
// goroutine, and may be called again, or after an error.
func ServeHealth(socket string, ready func() error) (stop func(), _ error) {
	if !Inside() {
		return func() {}, nil
	}
	// A killed process leaves its socket. A live one keeps it, such as the broker next to a command.
	if conn, err := net.Dial("unix", socket); err == nil {
		conn.Close()
		return func() {}, nil
	}
	_ = os.Remove(socket)
	l, err := net.Listen("unix", socket)
	if err != nil {
		return func() {}, err
	}
	var running sync.WaitGroup
	running.Go(func() {
		for {
			conn, err := l.Accept()
			if errors.Is(err, net.ErrClosed) {
				return
			} else if err != nil {
				time.Sleep(acceptPause)
				continue
			}
			answer := healthy
			if err := ready(); err != nil {
				answer = err.Error()
			}
			_ = conn.SetDeadline(time.Now().Add(healthTimeout))
			_, _ = io.WriteString(conn, answer) // a check without an answer fails
			conn.Close()
		}
	})
	return func() { l.Close(); running.Wait() }, nil
}

// CheckHealth returns why the server in this container is not ready, or nil.
func CheckHealth(socket string) error {
	conn, err := net.Dial("unix", socket)
	if err != nil {
		return fmt.Errorf("no server has started in this container; see its log: %w", err)
	}
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(healthTimeout))
	answer, err := io.ReadAll(conn)
	if err == nil && string(answer) != healthy {
		err = fmt.Errorf("not ready: %s", answer)
	}
	return err
}
