package loglimit

import (
	"context"
	"errors"
	"log/slog"
	"net/netip"
	"time"
)

const (
	// lineMax is how many lines with one message a window has, whatever causes them.
	lineMax = 100
	// attrBytesMax is how much of any value is written. A stack trace fits.
	attrBytesMax = 4 << 10
)

// Handler limits everything that a process logs: each message is written at most lineMax times a
// minute, and long values are cut. Lines of the level Debug, which operators turn on for a while,
// are only cut.
//
// Lines has the lower limits, for what clients cause directly. Handler holds for all lines, since
// clients also cause some in unforeseen ways.
type Handler struct {
	slog.Handler
	counts *counts // shared with the handlers that WithAttrs and WithGroup make
}

// NewHandler returns limits for what next writes. now is the clock.
func NewHandler(next slog.Handler, now func() time.Time) *Handler {
	return &Handler{next, newCounts(now)}
}

// Handle implements slog.Handler.
func (h *Handler) Handle(ctx context.Context, r slog.Record) error {
	var errs []error
	if r.Level > slog.LevelDebug {
		for _, suppressed := range h.counts.ended() {
			errs = append(errs, h.Handler.Handle(ctx, suppressed))
		}
		if !h.counts.admit(r.Message, netip.Addr{}, lineMax, lineMax) {
			return errors.Join(errs...)
		}
	}
	return errors.Join(append(errs, h.Handler.Handle(ctx, cutValues(r, attrBytesMax)))...)
}

// WithAttrs implements slog.Handler.
func (h *Handler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return &Handler{h.Handler.WithAttrs(attrs), h.counts}
}

// WithGroup implements slog.Handler.
func (h *Handler) WithGroup(name string) slog.Handler {
	return &Handler{h.Handler.WithGroup(name), h.counts}
}
