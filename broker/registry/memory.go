package registry

import (
	"context"
	"fmt"

	"tidewater/internal/limit/fair"
	"tidewater/internal/limit/memory"
	"tidewater/internal/logio"
	"tidewater/schema"
)

// requestMemory is shared among users, so that one who sends or reads slowly, or asks for much
// work, leaves memory for others. Without a login, an address counts as a user.
type requestMemory struct {
	all   *fair.Limit
	users *fair.Capped // a user who holds half of all waits here
}

func newMemory(pools *memory.Budget) *requestMemory {
	const unlimited = 1 << 40 // the pool limits the sum
	all := pools.Limit(memory.Registry, fair.Config{Overdraft: true})
	return &requestMemory{all, fair.NewTurns(unlimited, all.Max()/2)}
}

var errBusy = fmt.Errorf("%w: other requests take all memory of the registry", logio.ErrBusy)

// reservation is the memory of one request.
type reservation struct {
	of     *requestMemory
	client fair.Client
	user   *fair.Reservation
	share  *fair.Share
}

// reserveFor waits for memory of a client that has logged in. The caller calls release.
func (m *requestMemory) reserveFor(ctx context.Context, client fair.Client, bytes int64) (*reservation, error) {
	user := m.users.Reserve(ctx, client, bytes)
	if user == nil {
		return nil, errBusy
	}
	share, err := m.reserve(ctx, client, bytes)
	if err != nil {
		user.Release()
		return nil, err
	}
	return &reservation{m, client, user, share}, nil
}

// growTo makes room for an answer without waiting, and reports whether it fits. A user can exceed
// its half by one answer.
func (r *reservation) growTo(bytes int) bool {
	more := int64(bytes) - r.share.Used()
	if more <= 0 {
		return true
	}
	r.user.Resize(bytes)
	return r.of.users.UsedBy(r.client) <= r.of.all.Max()/2+schema.AnswerBytesMax && r.share.TryTake(more)
}

func (r *reservation) release() {
	r.share.Leave()
	r.user.Release()
}

// reserve waits for memory of the pool, which the caller releases with Leave.
func (m *requestMemory) reserve(ctx context.Context, client fair.Client, bytes int64) (*fair.Share, error) {
	var own fair.Share
	m.all.Join(&own, client)
	if n, _ := own.Take(ctx, bytes, bytes); n == 0 {
		own.Leave()
		return nil, errBusy
	}
	return &own, nil
}
