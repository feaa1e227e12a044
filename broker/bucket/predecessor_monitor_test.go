package bucket

import (
	"testing"
	"time"

	"tidewater/tiering/archive/archivetest"
	"tidewater/tiering/manifest"
)

func TestLostClusterIsReportedForADay(t *testing.T) {
	old := archivetest.NewCluster(t, 1)
	old.Fill(0, 1)
	old.Step()
	founded := old.Clock.Add(time.Hour)
	e := newPredecessorMonitor(&Config{Store: old.Mem, Now: old.Now, Layout: manifest.Layout{ClusterID: [16]byte{9}, Incarnation: 1}})
	e.began.Store(&founded)
	for _, age := range []time.Duration{0, lostFor, lostFor + time.Second} {
		old.Clock = founded.Add(age)
		if err := e.findLost(t.Context()); err != nil || (e.lost.Load() != nil) != (age <= lostFor) {
			t.Errorf("after %v the problem is %v: %v", age, e.lost.Load(), err)
		}
	}
}
