package console

import (
	"context"

	"tidewater/internal/limit/memory"
	"tidewater/internal/limit/turns"
)

// newTableMemory returns the pool for the files that pages read from tables. Reads beyond it run
// one at a time, and fail unless the process has free memory for them.
func newTableMemory(b *memory.Budget) *turns.Pool {
	p := turns.NewPool(b.Size(memory.Console))
	p.Overloaded, p.HasRoom = b.Overloaded, b.HasRoom
	return p
}

// withTableMemory returns a context in which reads of a table's files reserve memory, until end is
// called. A user who may write to the table chooses the sizes of these files.
func (v *pageRequest) withTableMemory(ctx context.Context) (_ context.Context, end func()) {
	ctx = v.console.tableMemory.WithJob(ctx, func() string { return string(v.who.Principal) })
	return ctx, turns.JobOf(ctx).Step()
}

// readTable runs work that reads the files of a table. The error is that of work, or
// memory.ErrExhausted.
func (v *pageRequest) readTable(ctx context.Context, work func(context.Context) error) error {
	ctx, end := v.withTableMemory(ctx)
	defer end()
	return v.console.cfg.Memory.Optional(ctx, work)
}
