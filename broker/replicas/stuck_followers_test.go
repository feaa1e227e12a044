package replicas

import (
	"testing"
	"time"

	"tidewater/broker/log/multiraft"
	"tidewater/internal/record"
)

// Shows when a replica counts as stuck: it lacks committed entries and gets none, although
// its broker answers. One that advances, however slowly, is not.
func TestStuckReplicas(t *testing.T) {
	id, now := record.PartitionID{Partition: 1}, time.Unix(1000, 0)
	f := followers{behind: map[follower]followerProgress{}}
	for minute := range 3 {
		committed := record.Index(100 + 10*minute)
		f.look(id, []multiraft.Member{
			{Replica: 1, Match: committed, Active: true},
			{Replica: 2, Match: 50, Active: true},
			{Replica: 3, Match: record.Index(50 + minute), Active: true},
			{Replica: 4, Match: 50},
			{Replica: 5, Match: 0, Active: true, Copying: true},
		}, committed, now.Add(time.Duration(minute)*time.Minute))
	}
	if got := f.stuck(now.Add(2*time.Minute + time.Second)); len(got) != 1 || got[follower{id, 2}].since != now {
		t.Errorf("stuck are %+v", got)
	}
	if got := f.stuck(now.Add(copyingAfter)); len(got) != 3 { // nobody has looked again
		t.Errorf("after an hour stuck are %+v", got)
	}
	f.keep(nil)
	if got := f.stuck(now.Add(copyingAfter)); len(got) != 0 {
		t.Errorf("of partitions that others lead %+v are called stuck", got)
	}
}
