package translate

import (
	"cmp"
	"context"

	"tidewater/internal/limit/turns"
	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// ReadCommitted returns about bytesMax of the stable batches from an offset on, and at least one
// batch if there is any. That batch can be far larger. It then waits for memory, whose earlier
// reservation it replaces. The caller releases memory when it is done with the batches.
func ReadCommitted(ctx context.Context, s Source, at record.Offset, bytesMax int, memory *turns.Reservation) (logio.ReadResult, error) {
	memory.Release()
	var refused error
	got, err := s.Read(ctx, logio.ReadRequest{Offset: at, Isolation: logio.ReadCommitted, BytesMax: bytesMax, MinOne: true, CurrentEpoch: -1,
		Reserve: func(ctx context.Context, bytes int) bool {
			refused = memory.Grow(ctx, int64(bytes))
			return refused == nil
		}})
	// A refused read is empty, and must not look like the end of the log.
	return got, cmp.Or(refused, err)
}
