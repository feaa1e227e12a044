// Package loglimit writes the log lines that clients can cause.
//
// Whoever reaches a port decides how often such a line is written, and often what is in it. Lines
// limits both: each message is written at most perClientMax times a minute for one client and
// perMessageMax times for all, and long values are cut. Suppressed lines are counted, and the count
// is logged when the minute is over. No line stops for ever, and what one client causes does not
// hide what another does. Handler has limits for all other lines. Repeated decides which results of
// a step that is retried for ever are worth a line.
//
// It is a leaf. Its methods are safe for concurrent use, those of RepeatFilter excepted, and start
// nothing. Nothing survives the process.
package loglimit

import (
	"context"
	"fmt"
	"log/slog"
	"net/netip"
	"runtime"
	"time"
	"unicode/utf8"
)

const (
	// perClientMax and perMessageMax are how many lines with one message a window has, for one
	// client and for all.
	perClientMax  = 10
	perMessageMax = 60
	// valueBytesMax is how much of a value is written.
	valueBytesMax = 200
)

// Lines limits the lines that are written to one logger.
type Lines struct {
	log    *slog.Logger
	counts *counts
}

// New returns limits for the lines that are written to log. now is the clock.
func New(log *slog.Logger, now func() time.Time) *Lines {
	return &Lines{log: log, counts: newCounts(now)}
}

// Warn logs a warning about a client. The message must be a constant, since each has limits of its
// own. The client may be unknown. Attributes are those of slog.Logger.Warn.
func (l *Lines) Warn(client netip.Addr, message string, attrs ...any) {
	l.write(slog.LevelWarn, perClientMax, client, message, attrs)
}

// WarnOnce is Warn with at most one line a minute for each client. It is for clients that are
// configured wrongly, or probes, which cause the same line again and again.
func (l *Lines) WarnOnce(client netip.Addr, message string, attrs ...any) {
	l.write(slog.LevelWarn, 1, client, message, attrs)
}

// Info is Warn for what is no fault.
func (l *Lines) Info(client netip.Addr, message string, attrs ...any) {
	l.write(slog.LevelInfo, perClientMax, client, message, attrs)
}

// Error is Warn for a fault of this side that a client meets.
func (l *Lines) Error(client netip.Addr, message string, attrs ...any) {
	l.write(slog.LevelError, perClientMax, client, message, attrs)
}

func (l *Lines) write(level slog.Level, most int, client netip.Addr, message string, attrs []any) {
	if !l.log.Enabled(context.Background(), level) {
		return
	}
	l.Report()
	if !l.counts.admit(message, client, most, perMessageMax) {
		return
	}
	// The record names the caller's caller, whose package decides the level (loglevel).
	var pc [1]uintptr
	runtime.Callers(3, pc[:])
	r := slog.NewRecord(time.Now(), level, message, pc[0])
	if client.IsValid() {
		r.AddAttrs(slog.String("client", client.String()))
	}
	r.Add(attrs...)
	l.handle(cutValues(r, valueBytesMax))
}

// handle writes a record, and ignores errors as slog.Logger does.
func (l *Lines) handle(r slog.Record) { _ = l.log.Handler().Handle(context.Background(), r) }

// Report logs how many lines were suppressed in the last minute, once it is over. Every further
// line does this too. Call Report from time to time, so that the log has the count of an attack
// that has ended.
func (l *Lines) Report() {
	for _, suppressed := range l.counts.ended() {
		l.handle(suppressed)
	}
}

// cutValues returns a record with values of at most so many bytes, whatever their types.
func cutValues(r slog.Record, bytesMax int) slog.Record {
	short := slog.NewRecord(r.Time, r.Level, r.Message, r.PC)
	r.Attrs(func(a slog.Attr) bool {
		a.Value = a.Value.Resolve()
		if a.Value.Kind() == slog.KindString || a.Value.Kind() == slog.KindAny { // others are numbers and times
			if text := fmt.Sprint(a.Value.Any()); len(text) > bytesMax {
				a.Value = slog.StringValue(cut(text, bytesMax))
			}
		}
		short.AddAttrs(a)
		return true
	})
	return short
}

// Cut shortens a text that a client sent, for a log line or an error.
func Cut(text string) string { return cut(text, valueBytesMax) }

func cut(text string, bytesMax int) string {
	if len(text) <= bytesMax {
		return text
	}
	end := bytesMax
	for end > 0 && !utf8.RuneStart(text[end]) {
		end--
	}
	return fmt.Sprintf("%s… (%d bytes)", text[:end], len(text))
}
