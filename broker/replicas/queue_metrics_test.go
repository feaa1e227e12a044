package replicas

import (
	"maps"
	"testing"
	"time"

	"tidewater/broker/log/multiraft"
	"tidewater/internal/record"
)

// Shows that the lag of a follower that stands still grows with the log, and ends when it catches
// up.
func TestFollowerLagFollowsTheLog(t *testing.T) {
	f := followers{behind: map[follower]followerProgress{}}
	var id record.PartitionID
	for _, step := range []struct{ match, committed record.Index }{{5, 8}, {5, 20}, {19, 21}, {21, 21}} {
		f.look(id, []multiraft.Member{{Replica: 2, Match: step.match, Active: true}}, step.committed, time.Time{})
		want := map[follower]record.Index{}
		if step.match < step.committed {
			want[follower{id, 2}] = step.committed - step.match
		}
		if got := f.lags(); !maps.Equal(got, want) {
			t.Errorf("%+v: lags %v, want %v", step, got, want)
		}
	}
}
