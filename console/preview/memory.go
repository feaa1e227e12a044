package preview

import (
	"context"

	"tidewater/internal/limit/memory"
	"tidewater/internal/limit/turns"
)

// Memory bounds what pages take to read the files of tables. A user who may write to a table
// chooses the sizes of these files. Large reads take turns, and fail with
// turns.ErrOverloaded unless the process has free memory for them. It is safe for concurrent use.
type Memory struct {
	budget *memory.Budget
	pool   *turns.Pool
}

// NewMemory returns a Memory whose other reads share as many bytes as the pool memory.Console has.
func NewMemory(b *memory.Budget) *Memory {
	p := turns.NewPool(b.Size(memory.Console))
	p.Overloaded, p.HasRoom = b.Overloaded, b.HasRoom
	return &Memory{budget: b, pool: p}
}

// Used returns the bytes that reads have reserved.
func (m *Memory) Used() int64 { return m.pool.Used() }

// Begin returns a context in which the reads of a user reserve memory, until end is called.
func (m *Memory) Begin(ctx context.Context, user string) (_ context.Context, end func()) {
	ctx = m.pool.WithJob(ctx, func() string { return user })
	return ctx, turns.JobOf(ctx).Step()
}

// Read runs work in a context of Begin. The error is that of work, or memory.ErrExhausted.
func (m *Memory) Read(ctx context.Context, user string, work func(context.Context) error) error {
	ctx, end := m.Begin(ctx, user)
	defer end()
	return m.budget.Optional(ctx, work)
}
