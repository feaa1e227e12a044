package snapshot

import (
	"context"
	"fmt"

	"tidewater/internal/limit/turns"
	"tidewater/internal/tablefile"
)

// gatheredPools limits what one commit gathers, as a multiple of the pool of its turns.Job.
const gatheredPools = 2

// ReserveGathered reserves bytes for all that a commit has gathered file by file, until the step of
// its job ends. Above the limit, the error wraps tablefile.ErrRefused, and names what.
func ReserveGathered(ctx context.Context, what string, bytes int64) error {
	return reserveGathered(ctx, what, "compact the table", bytes)
}

// reserveGathered is ReserveGathered with the remedy that its error names.
func reserveGathered(ctx context.Context, what, remedy string, bytes int64) error {
	job := turns.JobOf(ctx)
	if job == nil {
		return nil
	}
	if limit := max(gatheredPools*job.PoolBytes(), tablefile.DecodedMin); bytes > limit {
		return fmt.Errorf("%w: the %s of one commit need more than %d MiB; %s, or raise the broker's setting memory",
			tablefile.ErrRefused, what, limit>>20, remedy)
	}
	return turns.Keep(ctx, bytes)
}

// MemoryBytes estimates the memory of the positions.
func (d FileDeletes) MemoryBytes() int64 {
	return BitmapBytes(d.Positions.Cardinality(), d.Part.Count())
}

// BitmapBytes estimates the memory of so many positions in a file. A bitmap has a part for each
// 65,536 rows, with two bytes for each position or a bit for each row.
func BitmapBytes(positions, rows int64) int64 {
	const partBytes = 64
	rows = max(rows, 0)
	return min(2*positions, rows/8) + partBytes*min(positions, rows>>16)
}
