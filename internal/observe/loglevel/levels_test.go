package loglevel

import (
	"bytes"
	"fmt"
	"log/slog"
	"runtime"
	"strings"
	"testing"
	"time"
)

// Shows that a line is written by the level of the package that it comes from, that of
// one above it, or the root's, whatever attributes and groups its logger has.
func TestLinesAreWrittenByPackage(t *testing.T) {
	var out bytes.Buffer
	l := Over(slog.NewTextHandler(&out, nil))
	for _, step := range []struct {
		changes []Change
		written string // of lines of this package: the levels, first letters
		level   string // of this package
	}{
		{nil, "IWE", "INFO"},
		{[]Change{{Name: "broker", Level: "trace"}}, "IWE", "INFO"},
		{[]Change{{Name: Root, Level: "DEBUG"}}, "DIWE", "DEBUG"},
		{[]Change{{Name: Root, Level: "ERROR"}, {Name: "broker", Unset: true}}, "E", "ERROR"},
		{[]Change{{Name: Root, Level: "FATAL"}}, "", "FATAL"},
	} {
		if err := l.Alter(step.changes, false); err != nil {
			t.Fatal(err)
		}
		got := ""
		for _, level := range []slog.Level{slog.LevelDebug, slog.LevelInfo, slog.LevelWarn, slog.LevelError} {
			out.Reset()
			if l.Logger().With("a", 1).WithGroup("g").Log(t.Context(), level, "line"); out.Len() > 0 {
				got += level.String()[:1]
			}
		}
		if got != step.written || l.Level("internal.disk") != step.level {
			t.Errorf("after %v lines of %s are written, want %s; the level is %s", step.changes, got, step.written, l.Level("internal.disk"))
		}
	}
	if l.Alter([]Change{{Name: "internal.disk", Level: "DEBUG"}}, false); l.Level("internal.disk") != "DEBUG" || l.Level("broker.kafka") != "FATAL" {
		t.Errorf("a level of its own: %s, of others: %s", l.Level("internal.disk"), l.Level("broker.kafka"))
	}
	here, _, _, _ := runtime.Caller(0)
	r := slog.NewRecord(time.Now(), slog.LevelInfo, "line", here)
	if got := packageOf(r.PC); got != "internal.observe.loglevel" {
		t.Errorf("a line of this package is taken for one of %s", got)
	}
}

// Shows that a change that cannot be is refused with what would do, and changes nothing.
func TestChangesAreRefused(t *testing.T) {
	l := Over(slog.NewTextHandler(&bytes.Buffer{}, nil))
	for want, c := range map[string]Change{
		`there is no logger "kafka"`:         {Name: "kafka", Level: "INFO"},
		"want one of TRACE, DEBUG, INFO":     {Name: "broker", Level: "loud"},
		"the logger root always has a level": {Name: Root, Unset: true},
	} {
		err := l.Alter([]Change{{Name: "broker", Level: "DEBUG"}, c}, false)
		if !strings.Contains(fmt.Sprint(err), want) || l.Level("broker") != "INFO" {
			t.Errorf("%+v: %v; broker has %s", c, err, l.Level("broker"))
		}
	}
	if err := l.Alter([]Change{{Name: "broker", Level: "DEBUG"}}, true); err != nil || l.Level("broker") != "INFO" {
		t.Errorf("a change that is only checked: %v; broker has %s", err, l.Level("broker"))
	}
}
