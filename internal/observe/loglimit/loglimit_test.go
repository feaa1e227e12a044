package loglimit

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"strings"
	"testing"
	"time"

	"tidewater/internal/observe/loglevel"
)

// open returns limits, what they wrote, and a function that moves their clock.
func open() (*Lines, *bytes.Buffer, func(time.Duration)) {
	var out bytes.Buffer
	now := time.Unix(1, 0)
	l := New(slog.New(slog.NewTextHandler(&out, nil)), func() time.Time { return now })
	return l, &out, func(d time.Duration) { now = now.Add(d) }
}

func client(n int) netip.Addr { return netip.AddrFrom4([4]byte{10, 0, byte(n >> 8), byte(n)}) }

// One client writes a few lines a minute, does not silence others or other messages, and is logged
// again later.
func TestLinesOfOneClientAreLimited(t *testing.T) {
	l, out, pass := open()
	for range 1000 {
		l.Warn(client(1), "login failed")
	}
	l.Warn(client(2), "login failed")
	for range 3 {
		l.WarnOnce(client(1), "closed connection")
	}
	if n := strings.Count(out.String(), "\n"); n != perClientMax+2 {
		t.Fatalf("%d lines, want %d:\n%s", n, perClientMax+2, out)
	}
	out.Reset()
	pass(window)
	l.Report()
	if !strings.Contains(out.String(), `message="login failed" lines=990`) || strings.Count(out.String(), "\n") != 2 {
		t.Errorf("the log does not say how many lines were suppressed:\n%s", out)
	}
	out.Reset()
	l.Warn(client(1), "login failed")
	if !strings.Contains(out.String(), "client=10.0.0.1") {
		t.Errorf("nothing is logged in the next minute:\n%s", out)
	}
}

// Many clients write a limited number of lines in each minute, for as long as the process runs.
func TestLinesOfAllClientsAreLimited(t *testing.T) {
	l, out, pass := open()
	for range 3 {
		out.Reset()
		for n := range 10_000 {
			l.Warn(client(n), "login failed")
		}
		if n := strings.Count(out.String(), `msg="login failed"`); n != perMessageMax {
			t.Fatalf("%d lines, want %d", n, perMessageMax)
		}
		if n := len(l.counts.messages["login failed"].clients); n > perMessageMax {
			t.Errorf("%d clients are kept in memory", n)
		}
		pass(window)
	}
}

// Values whose length a client decides are cut, whatever their type.
func TestLongValuesAreCut(t *testing.T) {
	l, out, _ := open()
	long := strings.Repeat("é", 30_000)
	l.Warn(client(1), "admin request rejected", "path", long, "error", fmt.Errorf("parse: %w", errors.New(long)), "names", []string{long}, "bytes", 7)
	if out.Len() > 2000 || strings.Contains(out.String(), "\uFFFD") {
		t.Errorf("the line has %d bytes:\n%.3000s", out.Len(), out)
	}
	if !strings.Contains(out.String(), "bytes=7") || !strings.Contains(out.String(), "(60000 bytes)") {
		t.Errorf("something is missing:\n%s", out)
	}
}

// The level of a line is that of the package that wrote it, which operators can change while the
// broker runs.
func TestLinesHaveTheLevelOfTheirPackage(t *testing.T) {
	var out bytes.Buffer
	levels := loglevel.Over(slog.NewTextHandler(&out, &slog.HandlerOptions{AddSource: true}))
	l := New(levels.Logger(), time.Now)
	l.Warn(client(1), "login failed")
	if !strings.Contains(out.String(), "loglimit_test.go") {
		t.Errorf("the line does not come from its caller:\n%s", &out)
	}
}

// All other lines of a process have limits too, for each message, whatever loggers write them.
// Debug lines are only cut.
func TestAllLinesAreLimited(t *testing.T) {
	var out bytes.Buffer
	now := time.Unix(1, 0)
	log := slog.New(NewHandler(slog.NewTextHandler(&out, &slog.HandlerOptions{Level: slog.LevelDebug}), func() time.Time { return now }))
	for range 10_000 {
		log.Warn("catalog request failed", "path", strings.Repeat("x", 60_000))
		log.With("server", "admin").Warn("catalog request failed")
	}
	log.Info("another event")
	if n := strings.Count(out.String(), "\n"); n != lineMax+1 || out.Len() > lineMax*(attrBytesMax+200) {
		t.Errorf("%d lines with %d bytes, want %d lines", n, out.Len(), lineMax+1)
	}
	out.Reset()
	now = now.Add(window)
	log.Warn("another event")
	if !strings.Contains(out.String(), `msg="suppressed log lines" message="catalog request failed" lines=19900`) ||
		!strings.Contains(out.String(), "another event") {
		t.Errorf("the log does not say how many lines were suppressed:\n%s", &out)
	}
	out.Reset()
	for range 2 * lineMax {
		log.Debug("read from client")
	}
	if n := strings.Count(out.String(), "\n"); n != 2*lineMax {
		t.Errorf("%d debug lines, want %d", n, 2*lineMax)
	}
}
