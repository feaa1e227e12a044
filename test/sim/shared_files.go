package sim

import (
	"context"
	"errors"
	"io/fs"

	"tidewater/broker/log/segment"
	sharedfiles "tidewater/broker/log/shared"
	"tidewater/internal/record"
)

// sharedSuffix ends the name of a shared file that the journal has released.
const sharedSuffix = ".shared"

// sweepSpeed is how much faster the sweeper's clock runs. Its pauses are as long as a history.
const sweepSpeed = 20

// sweep frees space in the shared files of all directories. It trusts the folders alone, and so
// frees earlier than a broker, which also waits for replicas that are not open.
func (ds *dirs) sweep(ctx context.Context) error {
	proc := ds.process
	w := proc.w
	var errs []error
	for _, d := range ds.all {
		now := w.start.Add(sweepSpeed * w.now.Sub(w.start))
		errs = append(errs, d.sweeper.Sweep(ctx, now, func(id record.PartitionID) (sharedfiles.ReferencedRanges, error) {
			needed, err := segment.Referable(d.disk, proc.folder(id))
			if errors.Is(err, fs.ErrNotExist) {
				return nil, nil
			}
			return needed, err
		}, sharedfiles.Urgency(max(w.rng.IntN(8)-5, 0))))
	}
	return errors.Join(errs...)
}
