package limits

import (
	"context"
	"testing"

	"tidewater/internal/limit/fair"
	"tidewater/internal/limit/memory"
	"tidewater/security/auth"
)

// However a client sizes its requests, and from however many addresses, the largest request of
// another one needs no wait.
func TestOneClientLeavesMemoryForOthers(t *testing.T) {
	const total = 128 << 20
	m, other := NewMemory(memory.New(0, memory.Sizes{memory.Proxy: total})), &auth.Client{Principal: "User:alice", Host: "10.0.0.1"}
	now, stop := context.WithCancel(t.Context())
	stop()
	var held []*fair.Reservation
	greedy := &auth.Client{Principal: "User:mallory"}
	for i, bytes := range []int64{total/4 - total/64, total, total, 1 << 20} {
		greedy.Host = "10.0.0." + string(rune('1'+i))
		if r, err := m.Reserve(now, greedy, bytes); err == nil {
			held = append(held, r)
		}
	}
	if len(held) != 2 || m.Used() >= total/2 {
		t.Errorf("one client has %d reservations with %d bytes", len(held), m.Used())
	}
	r, err := m.Reserve(now, other, total)
	if err != nil {
		t.Fatal(err)
	}
	if err := m.Admit(greedy); err != nil {
		t.Error(err)
	}
	if held[0].Resize(total / 2); m.Admit(greedy) == nil || m.Admit(other) != nil {
		t.Error("only the client with the unread answer must be refused")
	}
	for _, r := range append(held, r) {
		r.Release()
	}
	if m.Used() != 0 {
		t.Errorf("%d bytes are left", m.Used())
	}
}
