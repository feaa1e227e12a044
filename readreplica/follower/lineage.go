package follower

import (
	"context"
	"fmt"

	"tidewater/broker/coordinator/group"
	"tidewater/internal/record"
	"tidewater/tiering/manifest"
	"tidewater/tiering/restore"
)

// A restore gives the source new logs, which have other records than the old ones from some offset
// on. After an undone restore that offset is lower than where the last restore ended:
//
//	incarnation 1   ├── a ──┼── b ──┤
//	            2   ├── a ──┼─ c ─┤            restored to the end of a
//	            3   ├── a ──┼── b ──┼─ d ─▶    restored to the end of b
//	                        ▲ a consumer that has read c continues here

// lineageMax is how many older incarnations a replica compares with the newest. For offsets from
// before those, only leader epochs show what was lost.
const lineageMax = 16

// lineage says what the followed incarnation has in common with older ones. It does not change.
type lineage struct {
	incarnation uint32
	// shared lacks the incarnations that are incomplete, or whose forks are not in the bucket.
	shared map[uint32]map[record.PartitionID]restore.CommonPrefix
	// previous is the newest incarnation in shared, 0 if there is none.
	previous uint32
}

// readLineage is readreplica.Config.Switching. So the lineage is known before a client sees a new
// log.
func (f *Follower) readLineage(ctx context.Context, l manifest.Layout) error {
	next := &lineage{incarnation: l.Incarnation, shared: map[uint32]map[record.PartitionID]restore.CommonPrefix{}}
	for older := max(l.Incarnation, lineageMax+1) - lineageMax; older < l.Incarnation; older++ {
		shared, err := restore.SharedLogs(ctx, f.cfg.Source.Store, l, older)
		if err != nil {
			return fmt.Errorf("read where incarnation %d of the source leaves incarnation %d: %w", l.Incarnation, older, err)
		}
		if shared != nil {
			next.shared[older], next.previous = shared, older
		}
	}
	f.Leaders.epochs.lineage.Store(next)
	return nil
}

// sharedEnd returns the first offset at which an older incarnation may have other records.
func (l *lineage) sharedEnd(id record.PartitionID, older uint32) (end record.Offset, known bool) {
	shared, known := l.shared[older]
	return shared[id].End, known // a log that is not listed has nothing in common
}

// FollowedLog implements group.Config.Followed.
func (f *Follower) FollowedLog(topic string, partition int32) (group.FollowedLog, bool) {
	t := f.cfg.Controller.View().TopicByName(topic)
	if t == nil || !t.Followed() {
		return group.FollowedLog{}, false
	}
	id, l := record.PartitionID{Topic: t.ID, Partition: partition}, f.Leaders.epochs.lineage.Load()
	return group.FollowedLog{
		Origin:    group.Origin{Topic: t.ID, Incarnation: l.incarnation},
		Epoch:     f.Leaders.epochs.of(id, f.source.Partition(id)).shown,
		SharedEnd: func(older uint32) (record.Offset, bool) { return l.sharedEnd(id, older) },
	}, true
}

// LostFrom implements group.Config.LostFrom for the commits on the replica.
func (f *Follower) LostFrom(topic string, partition int32, epoch record.LeaderEpoch) (record.Offset, bool) {
	end, lost := f.groups.lostFrom(topic, partition, epoch)
	t := f.cfg.Controller.View().TopicByName(topic)
	if t == nil || epoch <= 0 {
		return end, lost
	}
	id := record.PartitionID{Topic: t.ID, Partition: partition}
	p := f.source.Partition(id)
	if p == nil {
		return end, lost
	}
	// The source's own record of its losses knows nothing of a restore that was undone. An old epoch
	// that has no records in this log may be one of that restore.
	e, l := f.Leaders.epochs.of(id, p), f.Leaders.epochs.lineage.Load()
	shared, known := l.sharedEnd(id, l.previous)
	if old := lost || e.source < epoch && epoch < e.shown; !old || !known || p.Wrote(epoch) {
		return end, lost
	}
	if lost {
		return min(end, shared), true
	}
	return shared, true
}
