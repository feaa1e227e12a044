package journal

import (
	"math/rand/v2"
	"strings"
	"testing"

	"go.etcd.io/raft/v3/raftpb"

	"tidewater/internal/disk"
	"tidewater/internal/record"
)

// idleGroups writes a vote, a ConfState and a mark for n groups. Then it writes only to one busy
// group, until the journal has reused all its files the given number of times, and cuts the power.
func idleGroups(t *testing.T, n, rounds int, fault Fault) (truth model, cfg Config) {
	mem := disk.NewMem(0)
	cfg = small(mem)
	cfg.FileBytes, cfg.FirstBytes, cfg.LiveBytesMax = 256<<10, 256<<10, 4<<20
	cfg.Fault = fault
	j, _ := mustOpen(t, cfg)
	truth = model{}
	put := func(w Write) {
		t.Helper()
		must(t, j.Append(w))
		truth.apply(w)
	}
	for i := range n {
		put(Write{Group: testID(i),
			HardState: &raftpb.HardState{Term: 7, Vote: uint64(i%3 + 1), Commit: uint64(i)},
			ConfState: &raftpb.ConfState{Voters: []uint64{1, 2, uint64(i + 3)}},
			Mark:      &CheckpointMark{Index: record.Index(i), Term: 6, Data: []byte{byte(i)}}})
	}
	must(t, j.Flush())
	busy := testID(n)
	files := uint64(0)
	for i := uint64(1); j.recycled < uint64(rounds)*files || files == 0; i++ {
		put(Write{Group: busy, HardState: &raftpb.HardState{Term: 1, Vote: 1, Commit: i},
			Entries: []raftpb.Entry{{Index: i, Term: 1, Data: make([]byte, 8000)}}})
		must(t, j.Flush())
		if i%20 == 0 {
			put(Write{Group: busy, Mark: &CheckpointMark{Index: record.Index(i), Term: 1}})
		}
		_, err := j.Prepare()
		must(t, err)
		files = uint64(len(j.live) + len(j.free))
	}
	must(t, j.Flush())
	mem.Crash(rand.New(rand.NewPCG(1, 1)))
	return truth, cfg
}

// A thousand groups are idle while the journal reuses all its files three times. After a power cut
// no vote, ConfState or mark is lost, although none of the files exists any more to which they were
// written first.
func TestIdleGroupsKeepTheirVotes(t *testing.T) {
	truth, cfg := idleGroups(t, 1000, 3, Fault{})
	j, groups := mustOpen(t, cfg)
	if diff := truth.equal(groups); diff != "" {
		t.Fatal(diff)
	}
	if j.live[0].use < 4 {
		t.Fatalf("the oldest use is %d: the journal did not wrap", j.live[0].use)
	}
	must(t, j.Close())
}

// With the planted fault votes are lost, and the comparison detects it.
func TestKeptHardStatesAreCaught(t *testing.T) {
	truth, cfg := idleGroups(t, 1000, 3, Fault{KeepHardStates: true})
	_, groups := mustOpen(t, cfg)
	if diff := truth.equal(groups); !strings.Contains(diff, "hard state {0 0") && !strings.Contains(diff, "hard state {Term:0") {
		t.Fatalf("a lost vote was not seen: %q", diff)
	}
}

// With the planted fault Flush returns before the data is synced, and the power cut tests detect
// it.
func TestAckBeforeFlushIsCaught(t *testing.T) {
	for seed := range uint64(50) {
		h := newHistory(t, seed)
		h.cfg.Fault.AckBeforeFlush = true
		for range 4 {
			if err := h.cut(100, 5, 60); err != nil {
				return
			}
		}
	}
	t.Fatal("50 seeds saw nothing")
}

// After a clean stop the next start reads only the newest file. Close has written again what only
// older files had.
func TestCloseLeavesLittleToReplay(t *testing.T) {
	mem := disk.NewMem(0)
	cfg := small(mem)
	j, _ := mustOpen(t, cfg)
	truth := model{}
	for i := uint64(0); len(j.live) < 6; i++ {
		w := Write{Group: testID(int(i % 20)), HardState: &raftpb.HardState{Term: 1, Vote: 1, Commit: i / 20},
			Entries: []raftpb.Entry{{Index: i/20 + 1, Term: 1, Data: make([]byte, 2000)}}}
		must(t, j.Append(w))
		truth.apply(w)
	}
	for id, g := range truth {
		w := Write{Group: id, Mark: &CheckpointMark{Index: record.Index(len(g.Entries)), Term: 1, Data: []byte("all")}}
		must(t, j.Append(w))
		truth.apply(w)
	}
	must(t, j.Close())
	read := int64(0)
	fault := disk.NewFault(mem)
	fault.Before(func(c disk.Call) {
		if c.Op == disk.OpRead {
			read += int64(c.Bytes)
		}
	})
	cfg.FS = fault
	j, groups := mustOpen(t, cfg)
	if diff := truth.equal(groups); diff != "" {
		t.Fatal(diff)
	}
	headers := int64(len(j.live)+len(j.free)) * disk.BlockBytes
	again := int64(3 * disk.BlockBytes) // the header, and the last note twice
	if len(j.live) != 1 || read > j.active().size+headers+again {
		t.Fatalf("%d files are live, the start read %d bytes of a file of %d", len(j.live), read, j.active().size)
	}
}
