package httpserver

import (
	"log/slog"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"tidewater/internal/limit/connlimit"
)

// A consumer of the proxy can lose the records of a closed poll, and its polls are always slow.
func TestLastResortKeepsSlowRequestsOnlyIfConfigured(t *testing.T) {
	for keeps, want := range map[bool]int{true: 0, false: 8} {
		synctest.Test(t, func(t *testing.T) {
			s := &Server{cfg: Config{Log: slog.New(slog.DiscardHandler), KeepsSlowRequests: keeps}, limit: connlimit.New(connlimit.Config{Max: 100})}
			closed := 0
			for range 10 {
				nc, _ := net.Pipe()
				s.limit.Enter(endingConn{nc, func() { closed++ }}, connlimit.User).SetBusy(true)
			}
			time.Sleep(time.Minute)
			if s.shed(); closed != want {
				t.Errorf("with KeepsSlowRequests %t, %d connections were closed, want %d", keeps, closed, want)
			}
		})
	}
}
