package coordinatorhost

import (
	"fmt"
	"testing"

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
