package run

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"strings"
	"time"

	"tidewater/internal/loop"
)

const (
	pollInterval = 20 * time.Millisecond
	// healthTimeout limits one health request. A request whose packets are lost is sent again.
	healthTimeout = time.Second
)

var healthClient = http.Client{Timeout: healthTimeout}

// Wait repeats a check until it succeeds or returns an error, the limit is over, or ctx ends.
func Wait(ctx context.Context, limit time.Duration, what string, ok func() (bool, error)) error {
	for deadline := time.Now().Add(limit); ; {
		done, err := ok()
		if done || err != nil {
			return err
		}
		if time.Now().After(deadline) {
			return fmt.Errorf("waited %s for %s", limit, what)
		}
		if err := loop.Sleep(ctx, pollInterval); err != nil {
			return err
		}
	}
}

// Ready waits until a broker with this admin address reports that it is ready for clients.
func (p *Process) Ready(ctx context.Context, admin string, limit time.Duration) error {
	return p.Wait(ctx, limit, "to be ready", func() bool { return IsReady(ctx, admin) })
}

// URL returns an address with "http://" before it, unless it has a scheme.
func URL(addr string) string {
	if strings.Contains(addr, "://") {
		return addr
	}
	return "http://" + addr
}

// IsReady asks a broker once whether it is ready for clients.
func IsReady(ctx context.Context, admin string) bool {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, URL(admin)+"/health/ready", nil)
	if err != nil {
		return false
	}
	resp, err := healthClient.Do(req)
	if err != nil {
		return false
	}
	resp.Body.Close()
	return resp.StatusCode == http.StatusOK
}

// Listening waits until the program accepts connections on an address.
func (p *Process) Listening(ctx context.Context, addr string, limit time.Duration) error {
	return p.Wait(ctx, limit, "to listen on "+addr, func() bool { return Listens(addr) })
}

// Listens reports whether something accepts connections on an address.
func Listens(addr string) bool {
	c, err := net.Dial("tcp", addr)
	if err != nil {
		return false
	}
	c.Close()
	return true
}
