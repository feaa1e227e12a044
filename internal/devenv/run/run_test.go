package run

import (
	"context"
	"net"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"tidewater/internal/testwait"
)

// shell starts a shell script. Its last command should be exec, so that a signal reaches it.
func shell(t *testing.T, log, script string) *Process {
	t.Helper()
	p, err := Start("script", log, exec.Command("sh", "-c", script))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(p.Kill)
	return p
}

// TestOutputIsOfOneRun shows that Output leaves out what an earlier program wrote to the same log.
func TestOutputIsOfOneRun(t *testing.T) {
	log := filepath.Join(t.TempDir(), "log")
	if err := shell(t, log, "echo ready").Err(); err != nil {
		t.Fatal(err)
	}
	p := shell(t, log, "echo one; echo two >&2; echo three; exit 3")
	if err := p.Err(); err == nil || !strings.Contains(err.Error(), "3") {
		t.Errorf("exit code 3 returns the error %v", err)
	}
	if got := p.Output(); got != "one\ntwo\nthree\n" {
		t.Errorf("output %q", got)
	}
	if got := p.Tail(2); got != "two\nthree" {
		t.Errorf("last two lines: %q", got)
	}
}

// TestStopHasLimit shows that Stop kills a program that ignores the signal, and reports it.
func TestStopHasLimit(t *testing.T) {
	log := filepath.Join(t.TempDir(), "log")
	deaf := shell(t, log, "trap '' TERM; echo set; exec sleep 600")
	if err := deaf.Wait(t.Context(), testwait.Max, "to ignore the signal", func() bool { return deaf.Output() == "set\n" }); err != nil {
		t.Fatal(err)
	}
	if err := deaf.Stop(syscall.SIGTERM, 10*time.Millisecond); err == nil || !strings.Contains(err.Error(), "was killed") {
		t.Errorf("stopping a program that ignores SIGTERM returns %v", err)
	}
	if !deaf.HasEnded() {
		t.Error("the program still runs")
	}
	if err := shell(t, log, "exec sleep 600").Stop(syscall.SIGTERM, testwait.Max); err != nil {
		t.Errorf("stopping a program that ends on SIGTERM returns %v", err)
	}
}

// TestEndedProcessIsNotReady shows that waiting fails at once when the program has ended, even if
// another program answers on its address.
func TestEndedProcessIsNotReady(t *testing.T) {
	other := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	defer other.Close()
	addr := other.Listener.Addr().String()
	log := filepath.Join(t.TempDir(), "log")
	if err := shell(t, log, "exec sleep 600").Ready(t.Context(), addr, testwait.Max); err != nil {
		t.Errorf("a running program is not ready: %v", err)
	}
	p := shell(t, log, "exit 4")
	_ = p.Err()
	for what, err := range map[string]error{
		"ready":     p.Ready(t.Context(), addr, testwait.Max),
		"listening": p.Listening(t.Context(), addr, testwait.Max),
	} {
		if err == nil || !strings.Contains(err.Error(), "script has ended: exit status 4") {
			t.Errorf("a program that has ended is %s: %v", what, err)
		}
	}
}

// TestWaitEnds shows that Wait stops at its limit and at the end of its context.
func TestWaitEnds(t *testing.T) {
	never := func() (bool, error) { return false, nil }
	if err := Wait(t.Context(), time.Millisecond, "the moon", never); err == nil || err.Error() != "waited 1ms for the moon" {
		t.Errorf("at the limit: %v", err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := Wait(ctx, testwait.Max, "the moon", never); err != context.Canceled {
		t.Errorf("at the end of the context: %v", err)
	}
}

// TestGroupStopsWhatRuns shows that a group stops and prints all programs but those that were
// stopped before.
func TestGroupStopsWhatRuns(t *testing.T) {
	g := Group{Dir: t.TempDir()}
	start := func(name, script string) *Process {
		p, err := g.Start(name, exec.Command("sh", "-c", script))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(p.Kill)
		return p
	}
	killed, failed, runs := start("killed", "exec sleep 600"), start("failed", "echo broken"), start("runs", "exec sleep 600")
	killed.Kill()
	_ = failed.Err()
	var logs strings.Builder
	g.PrintLogs(&logs, 10)
	if text := logs.String(); strings.Contains(text, "killed") || !strings.Contains(text, "of failed\nbroken\n") || !strings.Contains(text, "of runs\n") {
		t.Errorf("logs:\n%s", text)
	}
	if err := g.Stop(syscall.SIGTERM, testwait.Max); err != nil {
		t.Error(err)
	}
	if !runs.HasEnded() || len(g.Running()) > 0 {
		t.Errorf("%d programs still run", len(g.Running()))
	}
}

// TestFreePorts shows that no address is returned twice, and that a port with a listener is not
// free.
func TestFreePorts(t *testing.T) {
	var a, b string
	if err := FreeAddrs(&a, &b); err != nil {
		t.Fatal(err)
	}
	if a == b {
		t.Errorf("both addresses are %s", a)
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	if port := l.Addr().(*net.TCPAddr).Port; IsFree(port) || !Listens(Loopback(port)) {
		t.Errorf("port %d has a listener and counts as free", port)
	}
}

// Chance alone would give some of these calls the same network, or the same port.
func TestNothingIsHandedOutTwice(t *testing.T) {
	seen := map[any]bool{}
	once := func(got any, err error) {
		if err != nil || seen[got] {
			t.Fatalf("%v was handed out before, or failed: %v", got, err)
		}
		seen[got] = true
	}
	for range 300 {
		once(FreePorts(1))
	}
	for range 600 {
		once(FreeNetwork())
	}
}
