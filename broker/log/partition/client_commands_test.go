package partition

import (
	"context"
	"errors"
	"testing"
	"time"

	"tidewater/internal/limit/fair"
)

func TestClientsTasksAreThrottledAndEndWithTheirRequest(t *testing.T) {
	admitted, begun := 0, 0
	p := &Partition{cfg: Config{Now: time.Now, Admit: func(fair.Client) { admitted++ }}}
	begin := func(done func(error)) { begun++; done(nil) }
	ctx, cancel := context.WithCancel(fair.WithClient(t.Context(), fair.Client{User: "eve"}))
	first := p.await(ctx, begin)
	cancel()
	if late := p.await(ctx, begin); first != nil || !errors.Is(late, context.Canceled) || admitted != 1 || begun != 1 {
		t.Errorf("got %v and %v; %d tasks were admitted and %d begun, want 1", first, late, admitted, begun)
	}
}

func TestLargeAndRareBatchesTakeMoreSteps(t *testing.T) {
	now, steps := time.Unix(1e9, 0), 0
	p := &Partition{cfg: Config{Now: func() time.Time { return now }, Admit: func(fair.Client) { steps++ }}}
	for _, c := range []struct {
		what  string
		pause time.Duration
		bytes int
		leads bool
		want  int
	}{
		{"the first batch", 0, 100, true, 8},
		{"a steady producer with Kafka's default batches", 100 * time.Millisecond, 16 << 10, true, 1},
		{"a large batch", 0, 4 << 20, true, 65},
		{"a batch that only keeps its group awake", 2900 * time.Millisecond, 100, true, 8},
		{"a batch that wakes its group", time.Hour, 100, true, 8},
		{"a batch after the clock went back", -time.Hour, 100, true, 1},
		{"a batch that a follower will refuse", time.Hour, 4 << 20, false, 1},
	} {
		now, steps, p.lead.Leading = now.Add(c.pause), 0, c.leads
		if p.takeSteps(fair.Client{User: "eve"}, c.bytes); steps != c.want {
			t.Errorf("%s takes %d steps, want %d", c.what, steps, c.want)
		}
	}
}
