package coordinatorhost

import (
	"fmt"
	"testing"
	"time"

	"tidewater/internal/record"
)

// Shows that there are no more time series than a scraper can take, and that those are
// left that an alert is about.
func TestGroupLagsAreBounded(t *testing.T) {
	var l lags
	found := map[groupTopic]groupLag{}
	for i := range lagsMax + 5 {
		at := groupTopic{fmt.Sprint(i), "t"}
		found[at] = groupLag{at, record.Offset(i), 0}
	}
	l.show(found, 0)
	if n := len(l.shown); n != lagsMax || l.shown[n-1].sum != 5 || l.leftOut != 5 {
		t.Fatalf("%d are shown, the last is %+v; %d are left out", n, l.shown[n-1], l.leftOut)
	}
}

// A lag includes the partitions without a commit, and leaves out deleted records.
func TestLagCountsWhatIsLeftToRead(t *testing.T) {
	id := func(n int32) record.PartitionID { return record.PartitionID{Partition: n} }
	// The start of partition 3 is unknown, so its end says nothing about its size.
	s := newLagSums(map[record.PartitionID]record.Offset{id(0): 50, id(1): 10, id(2): 0},
		map[record.PartitionID]record.Offset{id(0): 100, id(1): 40, id(2): 7, id(3): 1e9}, time.Unix(1e9, 0))
	s.add(groupTopic{"partial", "t"}, id(0), 99, true)
	s.add(groupTopic{"trimmed", "t"}, id(0), 5, true)
	s.add(groupTopic{"share", "t"}, id(0), 99, false)
	s.addUncommitted()
	for group, want := range map[string][2]record.Offset{"partial": {1 + 30 + 7, 30}, "trimmed": {50 + 30 + 7, 50}, "share": {1, 1}} {
		if got := s.found[groupTopic{group, "t"}]; got.sum != want[0] || got.most != want[1] {
			t.Errorf("%s has the lag %+v, want %v", group, got, want)
		}
	}
}
