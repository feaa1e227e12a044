package offline

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"tidewater/broker/cluster"
	"tidewater/internal/objstore"
	"tidewater/tiering/manifest"
	"tidewater/tiering/restore"
)

// floors sets the counters of a plan above those of all earlier incarnations. After a restore to a
// past time, the snapshot alone would give out the epochs and ids of the abandoned incarnations
// again. Clients and read replicas ignore a leader whose epoch is lower than one that they have
// seen.
func floors(ctx context.Context, store objstore.Store, own manifest.Layout, plan *RestorePlan) error {
	for n := uint32(1); n < own.Incarnation; n++ {
		m, err := manifest.NewestMetadata(ctx, store, own.At(n))
		var v *cluster.View
		if err == nil {
			v, err = cluster.DecodeView(m.Blob)
		}
		// An incarnation without metadata never ran. A damaged one must not block the restore: its
		// successors have continued above it.
		if errors.Is(err, objstore.ErrNotFound) || errors.Is(err, manifest.ErrCorrupt) || errors.Is(err, cluster.ErrFormat) {
			continue
		}
		if err != nil {
			return fmt.Errorf("read the leader epochs of incarnation %d: %w", n, err)
		}
		plan.Floors.Raise(v, own.Incarnation-n)
	}
	return nil
}

// DamagedTopic is a topic that a restore has set aside.
type DamagedTopic struct {
	Topic string
	// Reason names the first object that is missing or damaged.
	Reason string
}

// setAsideDamaged adds the topics of a restore.DamageError to those that the restore leaves in the
// bucket. It reports whether the restore can succeed without them. The topics of groups,
// transactions and schemas are never set aside.
func (r *restorer) setAsideDamaged(err error) bool {
	var damage *restore.DamageError
	if !errors.As(err, &damage) || slices.ContainsFunc(damage.Topics, func(d restore.Damage) bool { return systemTopic(d.Topic) }) {
		return false
	}
	for _, d := range damage.Topics {
		r.damaged = append(r.damaged, DamagedTopic{Topic: d.Topic, Reason: d.Err.Error()})
	}
	return true
}

// withoutDamaged makes a restore leave out the topics that earlier attempts have found damaged.
func (r *restorer) withoutDamaged(c restore.Config) restore.Config {
	if len(r.damaged) == 0 {
		return c
	}
	scope := c.Edit
	c.Edit = func(blob []byte) (_ []byte, err error) {
		if scope != nil {
			if blob, err = scope(blob); err != nil {
				return nil, err
			}
		}
		v, err := cluster.DecodeView(blob)
		if err != nil {
			return nil, fmt.Errorf("read cluster metadata: %w", err)
		}
		return v.WithSetAside(damagedNames(r.damaged)).EncodeWithSecrets(), nil
	}
	return c
}

func damagedNames(topics []DamagedTopic) (names []string) {
	for _, d := range topics {
		names = append(names, d.Topic)
	}
	return names
}
