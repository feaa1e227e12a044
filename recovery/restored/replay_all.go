package restored

import (
	"context"

	"tidewater/broker/log/partition"
	"tidewater/tiering/restore"
)

// replayAll finds the producer state of each partition for which it is not known yet.
func (r *restorer) replayAll(ctx context.Context, plan *restore.Plan) error {
	var unknown []*restore.Partition
	for i := range plan.Partitions {
		if p := &plan.Partitions[i]; r.replayed[p.Dir.ID] == nil {
			unknown = append(unknown, p)
		}
	}
	found := make([]*partition.ReplayResult, len(unknown))
	count := r.Restore.Counter("reading the state of producers", len(unknown))
	err := r.Restore.EachLog(ctx, len(found), func(i int) string { return unknown[i].Dir.Topic }, func(ctx context.Context, i int) (err error) {
		found[i], err = r.replay(ctx, unknown[i])
		count()
		return err
	})
	if err != nil {
		return err
	}
	for i := range found {
		r.replayed[unknown[i].Dir.ID] = found[i]
	}
	return nil
}
