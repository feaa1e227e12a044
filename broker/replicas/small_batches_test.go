package replicas

import (
	"testing"
	"time"

	"tidewater/internal/record"
)

func TestRefusedUserSendsSmallBatchesWhileSpaceIsFree(t *testing.T) {
	for _, c := range []struct {
		freeMiB            int64
		bytes              int
		internal, accepted bool
	}{
		{350, 100, false, true}, {55, 100, false, true}, {45, 100, false, false}, {10, 100, false, false},
		{350, smallBatchBytesMax + 1, false, false}, {350, 100, true, false},
	} {
		var s diskSpace
		s.look(time.Now(), c.freeMiB<<20, 1<<30, false)
		s.owe(300 << 20)
		ds := followedBy(s.limitUsers(time.Now(), func() map[string]int64 { return map[string]int64{"bob": 181 << 20, "eve": 175 << 20} }))
		if err := ds.checkUser("bob", record.PartitionID{}, c.bytes, c.internal); (err == nil) != c.accepted {
			t.Errorf("%+v: got %v", c, err)
		}
	}
}

func TestSmallBatchesOfAnHourTakeLittleSpace(t *testing.T) {
	var s smallBatches
	now, sum := time.Now(), 0
	for range 3600 {
		now = now.Add(time.Second)
		if s.admit(now, "eve", smallBatchBytesMax) {
			sum += smallBatchBytesMax
		}
		if !s.admit(now, "bob", 1000) {
			t.Fatal("a slow user is refused")
		}
	}
	if sum < 6<<20 || sum > 8<<20 {
		t.Errorf("got %d bytes", sum)
	}
}
