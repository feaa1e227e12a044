package restore

import (
	"context"
	"errors"
	"fmt"

	"tidewater/internal/objstore"
	"tidewater/tiering/manifest"
)

// Two restores that name the same incarnation.
//
// A restore cannot tell whether an unfinished one is dead or slow. Its root fences the other one,
// which may have succeeded by then. So both first race to create one key, the losses of the
// unfinished incarnation:
//
//	its own restore wins, with the losses   it may complete; the later restore fails, without a root
//	the later one wins, with no bytes       it is cancelled: its restore fails when it gets there
//
// A cancelled incarnation never becomes complete, so nobody reads its losses.

// Standing returns the newest incarnation whose restore has succeeded or is in its last step, and
// can no longer be cancelled. source is the newest complete incarnation, and the usual result.
func Standing(ctx context.Context, store objstore.Store, source manifest.Layout) (manifest.Layout, error) {
	newest, err := manifest.NewestIncarnation(ctx, store, source)
	if err != nil {
		return source, err
	}
	for n := newest; n > source.Incarnation; n-- {
		losses, err := store.Head(ctx, source.At(n).Losses())
		if err != nil && !errors.Is(err, objstore.ErrNotFound) {
			return source, fmt.Errorf("look how far the restore of incarnation %d is: %w", n, err)
		}
		if err == nil && losses.Size > 0 {
			return source.At(n), nil
		}
	}
	return source, nil
}

// take takes the next incarnation. With Config.Replaces, it first cancels those above that one.
func (cfg *Config) take(ctx context.Context, source manifest.Layout, parent uint32) (manifest.Layout, error) {
	if cfg.Replaces == 0 {
		return manifest.TakeIncarnation(ctx, cfg.Store, source, parent, cfg.Reason, cfg.Writer)
	}
	now, err := cfg.Store.Now(ctx)
	if err != nil {
		return source, fmt.Errorf("take incarnation: %w", err)
	}
	newest, err := manifest.NewestIncarnation(ctx, cfg.Store, source)
	if err != nil {
		return source, err
	}
	for n := cfg.Replaces + 1; n <= newest; n++ {
		if found, err := manifest.Create(ctx, cfg.Store, source.At(n).Losses(), nil); err != nil {
			return source, fmt.Errorf("cancel the unfinished incarnation %d: %w", n, err)
		} else if found {
			return source, fmt.Errorf("%w: it has made incarnation %d", ErrOtherSource, n)
		}
	}
	// Only this number will do. A higher one would fence an incarnation that is not cancelled.
	l := source.At(newest + 1)
	root := manifest.Root{Header: l.Header(), Parent: parent, Reason: cfg.Reason, Writer: cfg.Writer, Created: now.UnixMilli()}
	if found, err := manifest.Create(ctx, cfg.Store, l.Root(l.Incarnation), root.AppendTo(nil)); err != nil {
		return l, fmt.Errorf("take incarnation %d: %w", l.Incarnation, err)
	} else if found {
		return l, fmt.Errorf("%w: it has taken incarnation %d", ErrOtherSource, l.Incarnation)
	}
	return l, nil
}
