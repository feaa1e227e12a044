package restored

import (
	"context"

	"tidewater/broker/log/partition"
	"tidewater/tiering/restore"
)

// replayAll finds the producer state of each partition for which it is not known yet.
func (r *restorer) replayAll(ctx context.Context, plan *restore.Plan) error {
	found := make([]*partition.ReplayResult, len(plan.Partitions))
	err := r.Restore.EachLog(ctx, len(found), func(i int) string { return plan.Partitions[i].Dir.Topic }, func(ctx context.Context, i int) (err error) {
		p := &plan.Partitions[i]
		if found[i] = r.replayed[p.Dir.ID]; found[i] == nil {
			found[i], err = r.replay(ctx, p)
		}
		return err
	})
	if err != nil {
		return err
	}
	for i := range found {
		r.replayed[plan.Partitions[i].Dir.ID] = found[i]
	}
	return nil
}
