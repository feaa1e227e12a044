package commit

import (
	"fmt"

	"tidewater/iceberg/translate"
	"tidewater/internal/record"
)

// checkLost refuses a round that passes deleted records while the bucket does not have the new log
// start.
//
// Records may be deleted before the table has them. If the cluster were restored in the next
// moment, the old log start would bring them back, and the table would lack them. The next tail
// object has the new log start, so a later round succeeds.
func checkLost(cfg *Config, done []translate.RangeResult) error {
	for _, d := range done {
		if d.Lost == 0 || cfg.BucketStart == nil {
			continue
		}
		start := d.From + record.Offset(d.Lost)
		if known := cfg.BucketStart(d.Partition); known < start {
			return fmt.Errorf("translate partition %s: records before offset %d were deleted, the bucket knows of those before %d so far",
				d.Partition, start, known)
		}
	}
	return nil
}
