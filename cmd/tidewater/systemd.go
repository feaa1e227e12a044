package main

import (
	"context"
	"log/slog"
	"os"
	"time"

	"github.com/coreos/go-systemd/v22/daemon"

	"tidewater/internal/loop"
)

// readinessEvery is how often a broker that has started checks whether it is ready.
const readinessEvery = 200 * time.Millisecond

// notify sends a state to systemd (sd_notify). It does nothing unless a unit with Type=notify has
// started the process.
func notify(log *slog.Logger, state string) {
	if _, err := daemon.SdNotify(false, state); err != nil {
		log.Warn("failed to notify systemd", "state", state, "error", err)
	}
}

// notifyWhenReady reports to systemd why the broker is not ready, and then that it is. So
// 'systemctl restart' returns only when the next broker may stop. stop ends the reports and waits.
func notifyWhenReady(log *slog.Logger, readiness func() error) (stop func()) {
	if os.Getenv("NOTIFY_SOCKET") == "" {
		return func() {}
	}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() {
		defer close(done)
		last := ""
		for err := readiness(); err != nil; err = readiness() {
			if err.Error() != last {
				last = err.Error()
				notify(log, "STATUS="+last)
			}
			if loop.Sleep(ctx, readinessEvery) != nil {
				return
			}
		}
		notify(log, daemon.SdNotifyReady+"\nSTATUS=ready")
	}()
	return func() { cancel(); <-done }
}
