package restore

import (
	"maps"
	"slices"
	"time"

	"tidewater/tiering/manifest"
)

// lateMin is how long before the newest write of all a broker must have written last to be
// reported. One that reaches the bucket writes at least every ten seconds.
const lateMin = 30 * time.Second

// late returns the brokers that had not reached the bucket for long, by node.
//
// Such a broker may have accepted records that no other trace in the bucket shows:
//
//	broker 1   ──tail objects─────────────────────────┤ lost
//	broker 2   ──tail objects──┤ Wrote   ...           ┤ lost with all records since
//
// The series of a broker that died earlier has no objects left, once segments of other brokers
// cover them.
func (t *tails) late() (list []manifest.LateBroker) {
	for _, node := range slices.Sorted(maps.Keys(t.wrote)) {
		if t.newest-t.wrote[node] >= lateMin.Milliseconds() {
			list = append(list, manifest.LateBroker{Node: node, Wrote: t.wrote[node]})
		}
	}
	return list
}

// addLate adds a partition to the late broker that led it last.
func (plan *Plan) addLate(p *Partition, trace tailTrace) {
	if !trace.found || trace.epoch+termGap < p.FloorTerm {
		return // a later leader has uploaded segments
	}
	for i := range plan.Late {
		if b := &plan.Late[i]; b.Node == trace.node {
			b.Partitions = append(b.Partitions, manifest.LatePartition{Topic: p.Dir.Topic, Partition: p.Dir.ID.Partition})
		}
	}
}

// forgetUnregistered removes late brokers that have left the cluster. Other brokers had all their
// partitions by then. One stays if the bucket shows no later leader of a partition that it led.
func (plan *Plan) forgetUnregistered(cfg Config) error {
	if cfg.Brokers == nil || len(plan.Late) == 0 {
		return nil
	}
	registered, err := cfg.Brokers(plan.Blob)
	plan.Late = slices.DeleteFunc(plan.Late, func(b manifest.LateBroker) bool {
		return len(b.Partitions) == 0 && !slices.Contains(registered, b.Node)
	})
	return err
}
