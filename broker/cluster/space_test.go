package cluster

import (
	"bytes"
	"context"
	"encoding/hex"
	"errors"
	"testing"
	"time"

	"tidewater/internal/record"
	"tidewater/internal/testalloc"
)

func (n *node) diskSpace() DiskSpace {
	n.w.mu.Lock()
	defer n.w.mu.Unlock()
	return n.space
}

// spaceIs sets the disk space of a broker.
func (n *node) spaceIs(s DiskSpace) {
	n.w.mu.Lock()
	defer n.w.mu.Unlock()
	n.space = s
}

// ledBy counts the partitions of a topic by leader.
func (w *world) ledBy(id record.TopicID) map[int32]int {
	led := map[int32]int{}
	for _, p := range w.leader().c.View().Topic(id).Partitions {
		led[p.Leader]++
	}
	return led
}

// becomes waits at most limit until ok.
func (w *world) becomes(limit time.Duration, what string, ok func() bool) {
	w.t.Helper()
	for end := time.Now().Add(limit); !ok(); time.Sleep(100 * time.Millisecond) {
		if time.Now().After(end) {
			w.t.Fatalf("not within %s: %s:%s", limit, what, w.state())
		}
	}
}

// What a broker with a full disk leads gets other leaders within seconds, the controller
// included, and comes back only when the broker says that it has had space for long enough.
func TestLeadershipLeavesFullDisk(t *testing.T) {
	inCluster(t, 3, func(w *world) {
		id := w.create(w.leader(), "t", 9, 3).ID
		w.until("the preferred ones lead", func() bool { return w.preferredLeads(id) == 9 })
		full := w.leader() // of the controller
		full.spaceIs(DiskSpace{Most: SpaceFull})
		w.becomes(10*time.Second, "others lead everything", func() bool {
			led := w.ledBy(id)
			return w.leader() != full && led[full.id] == 0 && led[NoLeader] == 0
		})
		// An election that a user wants does not bring it back either.
		var preferred record.PartitionID
		for i, p := range w.leader().c.View().Topic(id).Partitions {
			if p.Replicas[0].Node == full.id {
				preferred = record.PartitionID{Topic: id, Partition: int32(i)}
			}
		}
		if _, errs := full.c.ElectLeaders(context.Background(), []record.PartitionID{preferred}); !errors.Is(errs[0], ErrPreferredNotAvailable) {
			t.Errorf("elect a leader on a full disk: %v", errs)
		}
		full.spaceIs(DiskSpace{Most: SpaceRegained})
		time.Sleep(2 * time.Minute)
		if n := w.ledBy(id)[full.id]; n != 0 {
			t.Errorf("%d partitions went back to a disk that has not had space for long", n)
		}
		full.spaceIs(DiskSpace{})
		w.until("the preferred ones lead again", func() bool { return w.preferredLeads(id) == 9 })
	})
}

func (n *node) readiness() error {
	n.w.mu.Lock()
	defer n.w.mu.Unlock()
	return n.unready
}

// A broker answers the other brokers long before it serves clients. If it led partitions by then,
// their producers would wait for the rest of its start.
func TestLeadershipReturnsOnlyToAReadyBroker(t *testing.T) {
	inCluster(t, 3, func(w *world) {
		id := w.create(w.leader(), "t", 9, 3).ID
		w.until("the preferred ones lead", func() bool { return w.preferredLeads(id) == 9 })
		n := w.node(2)
		setReadiness := func(err error) {
			w.mu.Lock()
			defer w.mu.Unlock()
			n.unready = err
		}
		n.crash()
		w.until("others lead", func() bool { return w.ledBy(id)[2] == 0 })
		setReadiness(errors.New("starting"))
		n.start()
		time.Sleep(30 * time.Second)
		if led := w.ledBy(id)[2]; led != 0 {
			t.Errorf("the broker leads %d partitions while it starts", led)
		}
		setReadiness(nil)
		w.becomes(5*time.Second, "the preferred ones lead again", func() bool { return w.preferredLeads(id) == 9 })
	})
}

// Of several data directories only those that are full lose their leaders.
func TestOnlyPartitionsOnFullDiskMove(t *testing.T) {
	inCluster(t, 3, func(w *world) {
		id := w.create(w.leader(), "t", 9, 3).ID
		w.until("the preferred ones lead", func() bool { return w.preferredLeads(id) == 9 })
		var first record.PartitionID
		for i, p := range w.leader().c.View().Topic(id).Partitions {
			if p.Leader == 2 {
				first = record.PartitionID{Topic: id, Partition: int32(i)}
			}
		}
		w.node(2).spaceIs(DiskSpace{Others: map[record.PartitionID]Space{first: SpaceFull}})
		w.becomes(10*time.Second, "another leads the one partition", func() bool { return w.ledBy(id)[2] == 2 })
		time.Sleep(time.Minute)
		if n := w.ledBy(id)[2]; n != 2 || w.leader().c.View().PartitionOf(first).Leader == 2 {
			t.Errorf("broker 2 leads %d partitions", n)
		}
	})
}

// Where no replica has disk space leadership does not move back and forth, and the first
// disk that regains space takes over at once: nobody can write elsewhere.
func TestAllDisksFull(t *testing.T) {
	inCluster(t, 3, func(w *world) {
		id := w.create(w.leader(), "t", 9, 3).ID
		w.until("the preferred ones lead", func() bool { return w.preferredLeads(id) == 9 })
		epochs := func() (sum record.LeaderEpoch) {
			for _, p := range w.leader().c.View().Topic(id).Partitions {
				sum += p.LeaderEpoch
			}
			return sum
		}
		for _, n := range w.all() {
			n.spaceIs(DiskSpace{Most: SpaceFull})
		}
		before := epochs()
		time.Sleep(2 * time.Minute)
		// The brokers are not asked at the same instant, so some may move once.
		if moved := epochs() - before; moved > 18 || w.preferredLeads(id) != 9 {
			t.Errorf("%d changes of leaders, %d preferred ones lead", moved, w.preferredLeads(id))
		}
		w.node(3).spaceIs(DiskSpace{Most: SpaceRegained})
		w.becomes(10*time.Second, "the broker with space leads everything", func() bool { return w.ledBy(id)[3] == 9 })
	})
}

// The bytes of a call that brokers of different builds make to each other.
func TestDiskSpaceBytes(t *testing.T) {
	s := DiskSpace{Most: SpaceRegained, Others: map[record.PartitionID]Space{{Topic: record.TopicID{1, 2}, Partition: 3}: SpaceFull}}
	const want = "01" + "a2" + "0101" + "02a1" + "a2" + "015001020000000000000000000000000000" + "0203" + "02"
	if got := hex.EncodeToString(encode(s)); got != want {
		t.Errorf("got %s", got)
	}
}

func FuzzDecodeDiskSpace(f *testing.F) {
	f.Add(encode(DiskSpace{Most: SpaceFull, Others: map[record.PartitionID]Space{{Partition: 1}: SpaceEnough}}))
	f.Fuzz(testalloc.Bounded(func(t *testing.T, b []byte) {
		s, err := decode[DiskSpace](b)
		if err != nil {
			return
		}
		again, err := decode[DiskSpace](encode(s))
		if err != nil || !bytes.Equal(encode(again), encode(s)) {
			t.Errorf("%+v, then %+v, %v", s, again, err)
		}
	}))
}
