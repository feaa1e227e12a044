package server

import (
	"errors"
	"log/slog"
	"testing"

	"tidewater/catalog"
	"tidewater/internal/limit/fair"
)

func TestLoadedMetadataAreRefusedInAFullPool(t *testing.T) {
	m := newMemoryBudget(nil, slog.Default())
	p := &reservation{memoryBudget: m}
	m.steps.Join(&p.steps, fair.Client{})
	if first, second := p.tryReserve(m.steps.Max()), p.tryReserve(1<<20); first != nil || !errors.Is(second, catalog.ErrUnavailable) {
		t.Errorf("got %v and %v", first, second)
	}
}
