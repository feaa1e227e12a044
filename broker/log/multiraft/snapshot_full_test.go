package multiraft

import (
	"strings"
	"testing"

	"go.etcd.io/raft/v3/raftpb"

	"tidewater/broker/log/journal"
	"tidewater/internal/disk"
	"tidewater/internal/record"
)

// A replica gets entries from a new leader in the same step in which it installs a snapshot, and
// exactly this batch finds the disk full. The snapshot replaces the entries, so they must not
// follow its mark. The journal would refuse them, and everything else with them.
func TestSnapshotReplacesEntriesThatFindNoRoom(t *testing.T) {
	fs := disk.NewMem(0)
	j, _ := openJournal(t, fs)
	c := journalWriter{cfg: &Config{Journal: j}, state: &journalState{now: func() int64 { return 0 }}, stats: &counters{}}
	entries := func(from, to uint64, size int) []raftpb.Entry {
		var out []raftpb.Entry
		for i := from; i <= to; i++ {
			out = append(out, raftpb.Entry{Index: i, Term: 1, Data: []byte(strings.Repeat("x", size))})
		}
		return out
	}
	commit := func(b *shardWrites) {
		t.Helper()
		if b != nil {
			c.add(b)
		}
		if _, err := c.write(); err != nil {
			t.Fatal(err)
		}
	}
	state := func(commit uint64) (*raftpb.HardState, *raftpb.ConfState) {
		return &raftpb.HardState{Term: 1, Commit: commit}, &raftpb.ConfState{Voters: []uint64{1, 2, 3}}
	}
	hard, conf := state(0)
	commit(&shardWrites{Writes: []journal.Write{{Group: groupID(0), HardState: hard, ConfState: conf, Entries: entries(1, 9, 10)}}})
	fs.SetCapacity(1)
	last := uint64(9)
	for !c.stalled() { // each batch may be the one that finds the disk full
		hard, conf := state(last + 100)
		commit(&shardWrites{Writes: []journal.Write{
			{Group: groupID(0), Entries: entries(last+1, last+3, 100<<10)},
			{Group: groupID(0), HardState: hard, ConfState: conf, Mark: &journal.CheckpointMark{Index: record.Index(last + 100), Term: 1}},
		}, resets: []int{1}})
		last += 100
	}
	fs.SetCapacity(1 << 30)
	commit(nil)
	if c.stalled() {
		t.Error("batches wait although there is room")
	}
}
