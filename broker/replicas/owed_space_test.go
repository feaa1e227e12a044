package replicas

import (
	"errors"
	"testing"
	"time"

	"tidewater/broker/cluster"
	"tidewater/broker/log/partition"
	"tidewater/internal/disk"
	"tidewater/internal/logio"
)

func TestOwedSpaceStopsOnlyLargeUsers(t *testing.T) {
	const total = 1 << 30
	for _, c := range []struct {
		name           string
		logins         bool
		replicas       int
		freeMiB, limit int64
	}{
		{"no logins", false, 3900, 200, 0},
		{"few partitions", true, 10, 200, 0},
		{"many partitions, much space", true, 3900, 300, 0},
		{"many partitions", true, 3900, 200, total / 16},
		{"little is really free", true, 3900, 22, userLimit(22<<20, total)},
	} {
		d := &Dir{}
		ps := &Set{dirs: &Dirs{all: []*Dir{d}, held: map[*Dir]int{d: c.replicas}}}
		d.budget.logins.Store(c.logins)
		d.space.look(time.Now(), c.freeMiB<<20, total, false)
		d.space.owe(ps.owedIn(d, 0, 1))
		if got := d.space.userLimit(); got != c.limit || d.Full() {
			t.Errorf("%s: the limit is %d, want %d; full: %v", c.name, got, c.limit, d.Full())
		}
		last := c.limit > 0
		if ps.dirs.NearlyFull(0) != last || !ps.dirs.NearlyFull(5000) {
			t.Errorf("%s: wrong room for new partitions", c.name)
		}
		if last && d.space.lacks() == 0 {
			t.Errorf("%s: users are refused before space is freed", c.name)
		}
		if (d.space.chunkAgeFor(100) > chunkAge) != last || d.space.chunkAgeFor(smallChunkBytes) != chunkAge {
			t.Errorf("%s: wrong wait for a chunk", c.name)
		}
	}
}

func TestBurstLeavesTheOwedSpace(t *testing.T) {
	var b spaceBudget
	b.update(500, 1000)
	b.limitBurst(100)
	for i, want := range []error{nil, nil, logio.ErrBusy} {
		if err := b.reserve("", 40); !errors.Is(err, want) {
			t.Errorf("batch %d: got %v, want %v", i, err, want)
		}
	}
	if err := b.reserve("", 101); !errors.Is(err, logio.ErrStorage) {
		t.Errorf("a batch that cannot fit: %v", err)
	}
}

func TestTrimsInTheLastSpaceNeedNewRecords(t *testing.T) {
	h := &Replica{on: &Dir{}, Partition: &partition.Partition{}}
	h.on.space.last.Store(true)
	for range 2 {
		for i := range trimsMax + 1 {
			if err := h.checkTrim(); (err == nil) != (i < trimsMax) {
				t.Fatalf("trim %d: %v", i, err)
			}
		}
		if err := (&Set{dirs: &Dirs{}}).checkSpace(h, "user", 1, false); err != nil {
			t.Fatal(err)
		}
	}
}

func TestDiskOwesSpaceForEachBroker(t *testing.T) {
	d := &Dir{}
	ps := &Set{dirs: &Dirs{all: []*Dir{d}}}
	d.budget.logins.Store(true)
	d.space.look(time.Now(), 1<<30, 1<<30, false)
	for brokers, want := range map[int]int64{1: 64 << 20, 3: 192 << 20, 20: 256 << 20} {
		if got := ps.owedIn(d, 0, brokers); got != want {
			t.Errorf("%d brokers: got %d, want %d", brokers, got, want)
		}
	}
}

// Broker 2 is just above its last space. Broker 3 is full, so the others go on without it.
func TestCoordinatorsWriteAtTheRateOfAFollowersDisk(t *testing.T) {
	ds := &Dirs{all: []*Dir{{}}}
	ds.all[0].space.look(time.Now(), 1<<30, 1<<30, false)
	limits := map[int32][]cluster.UserLimit{2: {{BurstBytes: burstBytes(70<<20, 1<<30)}}, 3: {{}}}
	ds.largeUsers.Store(&largeUsers{disks: otherDisks(limits, 1)})
	if got := ds.LeastFree(); got < 20<<20 || got > 70<<20 {
		t.Errorf("got %d bytes", got)
	}
}

func TestOnlyASmallJournalIsOwedSpace(t *testing.T) {
	for _, c := range []struct{ total, capacity, want int64 }{{1024, 20, 172}, {1024, 320, 0}, {128, 20, 12}} { // MiB
		if got := (&diskSpace{total: c.total << 20}).journalGrowth(c.capacity << 20); got != c.want<<20 {
			t.Errorf("%+v: got %d bytes", c, got)
		}
	}
}

func TestKeyIndexesLeaveTheOwedSpace(t *testing.T) {
	d := &Dir{Disk: disk.NewMem(1000)}
	d.space.owe(800)
	if !d.HasRoom(70) || d.HasRoom(90) {
		t.Error("want room for 80 bytes")
	}
}
