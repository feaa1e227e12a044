package multiraft

import (
	"maps"
	"sync/atomic"

	"tidewater/internal/record"
)

// routes says which loop of a Host runs a group. The last loop has only the groups that all users
// depend on: those of the controller, the coordinators and the registry. On another loop, each of
// their messages would wait for a pass over thousands of partitions. The controller would then lose
// its leader again and again, and coordinators would repeat their loads.
type routes struct {
	shards int // the loops for all other groups
	// shared is replaced under Host.mu, and never changed. It keeps groups that have stopped, since a
	// group's writes must not pass each other on two loops.
	shared atomic.Pointer[map[record.PartitionID]bool]
}

func (r *routes) of(id record.PartitionID) int {
	if shared := r.shared.Load(); shared != nil && (*shared)[id] {
		return r.shards
	}
	return shardOf(id, r.shards)
}

// add precedes the start of groups. It needs Host.mu.
func (r *routes) add(gcs []GroupConfig) {
	for i := range gcs {
		if gc := &gcs[i]; (gc.Essential || gc.CopiesFirst) && r.of(gc.ID) != r.shards {
			shared := map[record.PartitionID]bool{gc.ID: true}
			if old := r.shared.Load(); old != nil {
				maps.Copy(shared, *old)
			}
			r.shared.Store(&shared)
		}
	}
}
