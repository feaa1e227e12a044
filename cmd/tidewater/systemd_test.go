package main

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"
)

// notifySocket stands in for systemd. next waits for a message with the text. It fails the test if
// any other message than a status comes first.
func notifySocket(t *testing.T) (path string, next func(text string)) {
	dir, err := os.MkdirTemp("", "notify") // the path of a socket must be short
	if err != nil {
		t.Fatal(err)
	}
	path = filepath.Join(dir, "socket")
	socket, err := net.ListenPacket("unixgram", path)
	t.Cleanup(func() { os.RemoveAll(dir) })
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { socket.Close() })
	return path, func(text string) {
		t.Helper()
		message := make([]byte, 1024)
		_ = socket.SetDeadline(time.Now().Add(patience))
		for got := ""; !strings.Contains(got, text); {
			n, _, err := socket.ReadFrom(message)
			if got = string(message[:max(n, 0)]); err != nil || !strings.Contains(got, text) && !strings.HasPrefix(got, "STATUS=") {
				t.Fatalf("systemd gets %q, want %q; %v", got, text, err)
			}
		}
	}
}

func TestBrokerNotifiesSystemd(t *testing.T) {
	t.Parallel()
	path, next := notifySocket(t)
	bs := newBrokers(t, 1, 1)
	c := command(context.Background(), "broker", "--config", bs.config(0), "--rpc-addr=", "--seeds=")
	c.Env = append(c.Env, "NOTIFY_SOCKET="+path)
	p := startCommand(t, bs.dir, c)
	next("STATUS=starting")
	next("READY=1")
	must(t, "", "topic", "list", bs.kafka())
	p.end(syscall.SIGTERM)
	next("STOPPING=1")
}

func TestSystemdWaitsUntilReplicasHaveCaughtUp(t *testing.T) {
	path, next := notifySocket(t)
	t.Setenv("NOTIFY_SOCKET", path)
	var ready atomic.Bool
	defer notifyWhenReady(slog.Default(), func() error {
		if ready.Load() {
			return nil
		}
		return errors.New("catching up")
	})()
	next("STATUS=catching up")
	ready.Store(true)
	next("READY=1")
}
