package replicas

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"tidewater/broker/cluster"
	"tidewater/internal/record"
)

func TestUserLimitFallsWithTheLastSpace(t *testing.T) {
	const total = 1024 << 30
	for free, want := range map[int64]int64{total: 0, 16 << 30: 0, 9 << 30: total / 16, 2 << 30: 1, 0: 1} {
		if got := userLimit(free, total); got != want {
			t.Errorf("with %d free bytes the limit is %d, want %d", free, got, want)
		}
	}
	if userLimit(0, 0) != 0 || userLimit(math.MaxInt64, math.MaxInt64) != 0 {
		t.Error("a disk of unknown size has a limit")
	}
}

// Neither many small users nor clients without a login change what a large user has.
func TestPartitionCountsForItsWritersByShare(t *testing.T) {
	id, deleted := record.PartitionID{Topic: record.TopicID{1}}, record.PartitionID{Topic: record.TopicID{2}}
	ds := &Dirs{all: []*Dir{{Path: t.TempDir()}}}
	ds.writers.add(cluster.Writer{Partition: deleted, User: "User:large", Bytes: 1})
	for i := range 100 {
		for user, bytes := range map[string]int64{"User:large": 60, "": 30, fmt.Sprint("Link:", i): 10} {
			ds.writers.add(cluster.Writer{Partition: id, User: user, Bytes: bytes})
		}
	}
	if err := ds.saveWriters(func(p record.PartitionID) bool { return p == id }); err != nil {
		t.Fatal(err)
	}
	ds = &Dirs{all: ds.all} // a restart
	if err := ds.loadWriters(); err != nil {
		t.Fatal(err)
	}
	nextLeader := cluster.Writer{Partition: id, User: "User:late", Bytes: 10000}
	got := bytesByUser(map[record.PartitionID]int64{id: 2000, deleted: 5}, append(ds.Writers(), nextLeader))
	if len(got) != writersMax+2 || got[""] != 398 || got["User:large"] != 600 || got["User:late"] != 1000 {
		t.Errorf("got %v", got)
	}
	if ds.writers.several.Load() {
		t.Error("one login counts as several")
	}
}

func TestOnlyFreeSpaceStopsMoreThanTheLargestUser(t *testing.T) {
	for _, c := range []struct {
		free, owed, eve, bob int64 // the last space is from 60 to 20
		refused              string
	}{
		{120, 0, 500, 200, "[]"}, {120, 900, 500, 200, "[eve]"}, {120, 900, 0, 200, "[]"}, {600, 600, 190, 200, "[]"},
		{40, 0, 500, 200, "[bob eve]"}, {40, 900, 500, 50, "[eve]"}, {10, 0, 500, 200, "[eve]"}, {10, 0, 50, 20, "[]"},
	} {
		var s diskSpace
		now := time.Now()
		s.look(now, c.free, 1000, false)
		s.owe(c.owed)
		limit := s.limitUsers(now, func() map[string]int64 { return map[string]int64{"eve": c.eve, "bob": c.bob, "": 500 - c.eve} })
		if got := fmt.Sprint(slices.Sorted(maps.Keys(limit.Refused))); got != c.refused {
			t.Errorf("%+v: got %s", c, got)
		}
	}
}

// The status of a cluster has the problems of all its brokers.
func TestOnlyTheBrokerOfADiskReportsItsRefusedUser(t *testing.T) {
	limit := cluster.UserLimit{Refused: map[string]int64{"eve": 1 << 30}}
	l := &largeUsers{self: 2, disks: []limitedDisk{{UserLimit: limit, node: 1}, {UserLimit: limit, node: 2}}}
	if got := l.problems(); len(got) != 1 || got[0].Cause != l.disks[1].describe("eve") {
		t.Errorf("got %v", got)
	}
	l.disks[1].owedBytes = 300 << 20
	if got := l.problems(); !strings.Contains(got[0].Cause, "300 MiB of its free space are owed") {
		t.Errorf("got %v", got)
	}
}

func TestFollowerLimitsTheBurstOfEachUser(t *testing.T) {
	l := &largeUsers{
		nodes: func(id record.PartitionID) []int32 { return []int32{1, 2, 3}[:id.Partition] },
		disks: otherDisks(map[int32][]cluster.UserLimit{1: nil, 2: {{BurstBytes: 16 << 20}}, 3: {{BurstBytes: 8 << 20}}}, 1),
	}
	for i, c := range []struct {
		user     string
		replicas int32
		fits     bool
	}{{"eve", 3, true}, {"eve", 3, false}, {"bob", 3, true}, {"eve", 2, true}, {"eve", 2, false}, {"eve", 1, true}} {
		if err := l.spend(c.user, record.PartitionID{Partition: c.replicas}, 3<<20); (err == nil) != c.fits {
			t.Errorf("batch %d: got %v", i, err)
		}
	}
}

func TestCompactionLeavesTheLastSpace(t *testing.T) {
	for _, c := range []struct {
		free, original, copied int64 // the last space is from 60 to 20
		refused                bool
	}{{70, 100, 500, false}, {50, 100, 30, false}, {50, 100, 31, true}, {50, 5, 6, true}, {10, 100, 5, false}, {10, 4, 5, true}} {
		var s diskSpace
		s.look(time.Now(), c.free, 1000, false)
		if err := s.checkRewrite(c.original, c.copied); (err != nil) != c.refused {
			t.Errorf("%+v: got %v", c, err)
		}
	}
}

func TestOffsetsDoNotHideTheLargestUser(t *testing.T) {
	var s diskSpace
	s.look(time.Now(), 120, 1000, false)
	s.owe(100)
	limit := s.limitUsers(time.Now(), func() map[string]int64 { return map[string]int64{internalUser: 330, "eve": 250, "bob": 200} })
	if !maps.Equal(limit.Refused, map[string]int64{internalUser: 330, "eve": 250}) {
		t.Errorf("got %v", limit.Refused)
	}
}

func TestSmallerUserCannotUseUpTheOwedSpace(t *testing.T) {
	for _, larger := range []string{"carol", "", internalUser} {
		var s diskSpace
		for _, c := range []struct {
			name      string
			free, eve int64 // the owed space begins at 220
			refused   bool
		}{
			{"the last space", 250, 70, false}, {"the owed space begins", 210, 110, false}, {"only counts arrive", 210, 170, false},
			{"a little of it", 190, 130, false}, {"too much of it", 180, 140, true},
			{"space was freed", 500, 140, false}, {"others have taken it", 180, 140, false},
		} {
			s.look(time.Now(), c.free, 1000, false)
			s.owe(200)
			limit := s.limitUsers(time.Now(), func() map[string]int64 { return map[string]int64{larger: 500, "eve": c.eve, "bob": 65} })
			if (limit.Refused["eve"] > 0) != c.refused || limit.Refused["bob"] > 0 {
				t.Errorf("next to %q, %s: got %v", larger, c.name, limit.Refused)
			}
		}
	}
}

func TestCodeOfUnknownWritersCountsForNobody(t *testing.T) {
	id := record.PartitionID{}
	for sent, want := range map[int64]int64{1: 2, 900: 1000} {
		writers := withUnknownWriter([]cluster.Writer{{User: "bob", Bytes: sent}}, id, 1000)
		if got := bytesByUser(map[record.PartitionID]int64{id: 1000}, writers); got["bob"] != want {
			t.Errorf("after %d bytes from bob: %v", sent, got)
		}
	}
}
