package loglevel

import (
	"context"
	"errors"
	"io"
	"log/slog"
)

// Output returns a handler that writes each line to out, as JSON or as text. bundle always gets
// text, because debug bundles recognize secrets in that form.
func Output(out io.Writer, asJSON bool, bundle io.Writer) slog.Handler {
	if !asJSON {
		return slog.NewTextHandler(io.MultiWriter(bundle, out), nil)
	}
	return tee{slog.NewJSONHandler(out, &slog.HandlerOptions{ReplaceAttr: readable}), slog.NewTextHandler(bundle, nil)}
}

// readable keeps IDs and durations in their text form. It also renames an attribute that would hide
// the line's own level.
func readable(_ []string, a slog.Attr) slog.Attr {
	if _, own := a.Value.Any().(slog.Level); a.Key == slog.LevelKey && !own {
		a.Key = "level_value"
	}
	if kind := a.Value.Kind(); kind == slog.KindAny || kind == slog.KindDuration {
		return slog.String(a.Key, a.Value.String())
	}
	return a
}

// tee writes to two handlers. Unlike slog.MultiHandler, it leaves the choice of lines to Levels.
type tee struct {
	slog.Handler
	second slog.Handler
}

func (t tee) Handle(ctx context.Context, r slog.Record) error {
	return errors.Join(t.second.Handle(ctx, r), t.Handler.Handle(ctx, r))
}

func (t tee) WithAttrs(attrs []slog.Attr) slog.Handler {
	return tee{t.Handler.WithAttrs(attrs), t.second.WithAttrs(attrs)}
}

func (t tee) WithGroup(name string) slog.Handler {
	return tee{t.Handler.WithGroup(name), t.second.WithGroup(name)}
}
