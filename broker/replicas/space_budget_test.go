package replicas

import (
	"errors"
	"testing"
	"time"

	"tidewater/broker/cluster"
	"tidewater/internal/logio"
	"tidewater/internal/record"
)

func TestBurstStaysWithinTheFreeSpace(t *testing.T) {
	const total, large = 2 << 30, 30 << 20
	var b spaceBudget
	expect := func(what string, bytes int64, want error) {
		t.Helper()
		if err := b.reserve("", bytes); !errors.Is(err, want) {
			t.Fatalf("%s: got %v, want %v", what, err, want)
		}
	}
	fitting := batchBytesFitting(129<<20, total)
	b.update(0, fitting)
	expect("a batch that Raft drops", large, nil)
	expect("its release", -large, nil)
	expect("the first batch", large, nil)
	expect("the second batch", large, logio.ErrBusy)
	expect("a small batch", 100, nil)
	b.update(0, fitting)
	expect("after an update that missed the first", large, logio.ErrBusy)
	b.update(large, fitting)
	expect("while the first is in no segment", large, logio.ErrBusy)
	if b.excess() == 0 {
		t.Error("no segment is written early")
	}
	b.update(0, batchBytesFitting(99<<20, total))
	expect("after the first is written", large, logio.ErrStorage)
	b.update(0, batchBytesFitting(total/50, total))
	expect("the batch that makes the disk count as full", 1<<20, nil)
}

func TestBurstOfALoginLeavesHalfOfTheLastSpace(t *testing.T) {
	for _, total := range []int64{1 << 30, 2 << 30, 20 << 30} {
		var b spaceBudget
		free, full := total*63/1000, total/50
		if got := b.fitting(free, total); free-spacePerByte*got >= full {
			t.Errorf("without logins, %d bytes cannot fill a disk of %d", got, total)
		}
		b.logins.Store(true)
		if got := b.fitting(free, total); free-spacePerByte*got < total*39/1000 {
			t.Errorf("a burst of %d bytes crosses the middle on a disk of %d", got, total)
		}
		if got := b.fitting(full, total); got < 2<<20 {
			t.Errorf("small users get only %d bytes on a disk of %d", got, total)
		}
	}
}

func TestUserCannotTakeTheWholeSpaceBudget(t *testing.T) {
	var b spaceBudget
	b.update(0, 8<<20)
	for i, c := range []struct {
		user string
		mib  int64
		want error
	}{{"eve", 8, nil}, {"eve", 1, logio.ErrBusy}, {"bob", 1, nil}, {"ann", 1, nil}, {"joe", 1, logio.ErrBusy}} {
		if err := b.reserve(c.user, c.mib<<20); !errors.Is(err, c.want) {
			t.Errorf("batch %d: got %v, want %v", i, err, c.want)
		}
	}
}

// followedBy returns a leader's directories. Broker 2 follows all partitions, and reports limit.
func followedBy(limit cluster.UserLimit) *Dirs {
	ds := &Dirs{}
	ds.largeUsers.Store(&largeUsers{
		nodes: func(record.PartitionID) []int32 { return []int32{1, 2} },
		disks: otherDisks(map[int32][]cluster.UserLimit{2: {limit}, 3: nil}, 1),
	})
	return ds
}

func TestOwedSpaceRefusesNoBatchOfASmallerUser(t *testing.T) {
	for _, availableMiB := range []int64{0, 65} { // the last space begins at 61
		var s diskSpace
		s.look(time.Now(), 250<<20, 1<<30, false)
		s.owe((250 - availableMiB) << 20)
		limit := s.limitUsers(time.Now(), func() map[string]int64 { return map[string]int64{"eve": 2, "bob": 1, internalUser: 3} })
		var own spaceBudget
		own.update(0, burstBytes(s.read()))
		own.limitBurst(limit.BurstBytes)
		own.setLargest(limit.Largest)
		follower := followedBy(limit).largeUsers.Load()
		for i, user := range []string{"eve", "bob", "bob"} {
			for _, err := range []error{own.reserve(user, 16<<20), follower.spend(user, record.PartitionID{}, 16<<20)} {
				if (err == nil) != (i == 1) {
					t.Errorf("%d MiB available, batch %d: got %v", availableMiB, i, err)
				}
			}
		}
	}
}

func TestOnlyAppendedBatchesCountForAFollower(t *testing.T) {
	ds, d := followedBy(cluster.UserLimit{BurstBytes: 8 << 20}), &Dir{}
	expect := func(what string, mib int64, want error) {
		t.Helper()
		if err := ds.reserveSpace(d, record.PartitionID{}, "bob", mib<<20); !errors.Is(err, want) {
			t.Fatalf("%s: got %v, want %v", what, err, want)
		}
	}
	d.budget.update(6<<20, 6<<20)
	expect("a batch that waits", 3, logio.ErrBusy)
	d.budget.update(0, 6<<20)
	expect("a try that Raft drops", 3, nil)
	expect("its release", -3, nil)
	expect("the last try", 3, nil)
	expect("too much for the follower", 3, logio.ErrStorage)
	expect("the rest of its burst", 1, nil)
}

func TestStuckBatchesLeaveRoomForSmallerUsers(t *testing.T) {
	var b spaceBudget
	b.update(64<<20+1000, 50<<20)
	b.setUncommitted(64 << 20)
	b.setLargest("eve")
	if eve, bob := b.reserve("eve", 100), b.reserve("bob", 100); eve == nil || bob != nil || b.excess() != 0 {
		t.Errorf("the largest user gets %v, and the other %v; %d bytes are to be written early", eve, bob, b.excess())
	}
}
