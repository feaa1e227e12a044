package partition

import (
	"context"
	"errors"
	"testing"

	"tidewater/internal/limit/fair"
)

func TestClientsTasksAreThrottledAndEndWithTheirRequest(t *testing.T) {
	admitted, begun := 0, 0
	p := &Partition{cfg: Config{Admit: func(fair.Client) { admitted++ }}}
	begin := func(done func(error)) { begun++; done(nil) }
	ctx, cancel := context.WithCancel(fair.WithClient(t.Context(), fair.Client{User: "eve"}))
	first := p.await(ctx, begin)
	cancel()
	if late := p.await(ctx, begin); first != nil || !errors.Is(late, context.Canceled) || admitted != 1 || begun != 1 {
		t.Errorf("got %v and %v; %d tasks were admitted and %d begun, want 1", first, late, admitted, begun)
	}
}
