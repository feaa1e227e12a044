package multiraft

import (
	"fmt"
	"math/rand/v2"
	"runtime"
	"strings"
	"testing"
	"weak"

	"go.etcd.io/raft/v3/raftpb"

	"tidewater/broker/log/journal"
	"tidewater/internal/disk"
	"tidewater/internal/record"
)

// pinnedNode returns a node with a journal of eight small files.
func pinnedNode(t *testing.T, fs disk.FS) (*Node, *journal.Journal) {
	t.Helper()
	j, groups, err := journal.Open(journal.Config{FS: fs, Dir: "journal", FileBytes: 256 << 10, FirstBytes: 64 << 10, LiveBytesMax: 2 << 20})
	if err != nil {
		t.Fatal(err)
	}
	n, err := NewNode(Config{Node: 1, Shards: 2, Journal: j, Recovered: groups, PinnedBytesMax: 512 << 10})
	if err != nil {
		t.Fatal(err)
	}
	return n, j
}

// stuck starts a replica of a group of three that hears its leader only once. The entries are
// written and never committed.
func stuck(t *testing.T, n *Node, group int, entries ...string) *tape {
	t.Helper()
	m := &tape{}
	err := n.Start(GroupConfig{ID: groupID(group), Replica: 1, Voters: []uint64{1, 2, 3}, StateMachine: m,
		NodeOf: func(replica uint64) (int32, bool) { return int32(replica), true }})
	if err != nil {
		t.Fatal(err)
	}
	app := raftpb.Message{Type: raftpb.MsgApp, From: 2, To: 1, Term: 1, Entries: []raftpb.Entry{{Term: 1, Index: 1}}, Commit: 1}
	for i, data := range entries {
		app.Entries = append(app.Entries, raftpb.Entry{Term: 1, Index: uint64(i + 2), Data: []byte(data)})
	}
	n.Receive([]Message{{Group: groupID(group), Node: 2, Message: app}})
	rest(n)
	_ = n.Do(groupID(group), func(g *Group) { g.Release(journal.CheckpointMark{Index: 1, Term: 1}) })
	rest(n)
	if m.committed != 1 || int(m.last()) != len(entries)+1 {
		t.Fatalf("group %d: committed %d of %d", group, m.committed, m.last())
	}
	return m
}

// Some groups have entries that are never committed, another one is busy. The journal must not grow
// with what the busy one writes. After a power cut at any time, every entry is still there.
func TestUndecidedEntriesDoNotFillTheJournal(t *testing.T) {
	fs := disk.NewMem(0)
	n, j := pinnedNode(t, fs)
	for g := range 3 {
		stuck(t, n, 2+g, "one", strings.Repeat("z", 20<<10), "three")
	}
	m := startOne(t, n, 1)
	rest(n)
	liveMax, rng := int64(0), rand.New(rand.NewPCG(1, 9))
	for i := range 400 {
		writeAndRelease(t, n, m)
		liveMax = max(liveMax, j.LiveBytes())
		if i%50 == 49 {
			keepsUndecided(t, fs.CrashClone(rng))
		}
	}
	if relocated := n.Stats().Relocated; liveMax > 3<<19 || relocated < 3 {
		t.Errorf("%d live bytes at the most, relocated %d times", liveMax, relocated)
	}
	n.Close()
	keepsUndecided(t, fs)
}

func keepsUndecided(t *testing.T, fs disk.FS) {
	t.Helper()
	_, j := pinnedNode(t, fs)
	if err := j.Close(); err != nil {
		t.Fatal(err)
	}
	_, groups, err := journal.Open(journal.Config{FS: fs, Dir: "journal", FileBytes: 256 << 10, FirstBytes: 64 << 10, LiveBytesMax: 2 << 20})
	if err != nil {
		t.Fatal(err)
	}
	kept := map[record.PartitionID]string{}
	for _, g := range groups {
		for _, e := range g.Entries {
			kept[g.ID] += fmt.Sprint(e.Index, ":", e.Term, ":", len(e.Data), " ")
		}
	}
	for g := range 3 {
		if got := kept[groupID(2+g)]; got != "2:1:3 3:1:20480 4:1:5 " {
			t.Fatalf("group %d has %q after a power cut", 2+g, got)
		}
	}
}

// In the end a leader commits the entries that were written again, or another one replaces them.
// Both find the log unchanged.
func TestCarriedEntriesAreDecided(t *testing.T) {
	for _, term := range []uint64{1, 2} {
		fs := disk.NewMem(0)
		n, _ := pinnedNode(t, fs)
		waiting := stuck(t, n, 2, "one", "two", "three")
		m := startOne(t, n, 1)
		rest(n)
		for range 60 {
			if _, err := propose(t, n, 1, strings.Repeat("x", 32<<10)); err != nil {
				t.Fatal(err)
			}
			rest(n)
			_ = n.Pinning()
			_ = n.Do(groupID(1), func(g *Group) {
				g.Release(journal.CheckpointMark{Index: g.Committed(), Term: m.at(g.Committed()).Term})
			})
			rest(n)
		}
		if n.Stats().Relocated == 0 {
			t.Fatal("nothing was relocated")
		}
		n.Receive([]Message{{Group: groupID(2), Node: 2, Message: raftpb.Message{Type: raftpb.MsgApp, From: 2, To: 1, Term: term,
			Index: 2, LogTerm: 1, Entries: []raftpb.Entry{{Term: term, Index: 3, Data: []byte("new")}}, Commit: 3}}})
		rest(n)
		want := "two"
		if term == 2 {
			want = "new"
		}
		if got := string(waiting.at(3).Data); got != want || waiting.committed != 3 {
			t.Errorf("term %d: entry 3 is %q, committed %d", term, got, waiting.committed)
		}
		waiting.check(t)
		_, groups := openJournal(t, fs.CrashClone(rand.New(rand.NewPCG(term, 3))))
		entries := groups[1].Entries
		if term == 2 && len(entries) != 2 || term == 1 && len(entries) != 3 || string(entries[1].Data) != want {
			t.Errorf("term %d: the journal has %d entries, %q", term, len(entries), entries[1].Data)
		}
	}
}

// A group that is in the journal and does not start, because its files cannot be opened, keeps its
// committed entries and leaves the journal to the others.
func TestUnstartedGroupDoesNotFillTheJournal(t *testing.T) {
	fs := disk.NewMem(0)
	n, j := pinnedNode(t, fs)
	startOne(t, n, 2)
	rest(n)
	if _, err := propose(t, n, 2, "kept"); err != nil {
		t.Fatal(err)
	}
	rest(n)
	n.Close()
	if err := j.Close(); err != nil {
		t.Fatal(err)
	}

	n, _ = pinnedNode(t, fs)
	m := startOne(t, n, 1)
	rest(n)
	for range 200 {
		writeAndRelease(t, n, m)
	}
	n, _ = pinnedNode(t, fs.CrashClone(rand.New(rand.NewPCG(1, 2))))
	kept := startOne(t, n, 2)
	rest(n)
	if got := string(kept.at(2).Data); got != "kept" {
		t.Errorf("the entry is %q", got)
	}
}

// Each of these groups would keep the oldest file in use for as long as its condition lasts.
func TestPinningGroupsAreRelocated(t *testing.T) {
	receive := func(n *Node, m raftpb.Message) {
		m.From, m.To, m.Term = 2, 1, 1
		n.Receive([]Message{{Group: groupID(2), Node: 2, Message: m}})
	}
	for name, pin := range map[string]func(n *Node, round uint64){
		"a copy keeps committed entries out of the segments": func(n *Node, _ uint64) {
			receive(n, raftpb.Message{Type: raftpb.MsgHeartbeat, Commit: 2})
			_ = n.Do(groupID(2), func(g *Group) { g.install = &install{running: true} })
		},
		"segments have failed for long": func(n *Node, _ uint64) {
			receive(n, raftpb.Message{Type: raftpb.MsgHeartbeat, Commit: 2})
			_ = n.Do(groupID(2), func(g *Group) { g.stuck.times *= 2 })
		},
		"other groups have much in flight": func(n *Node, round uint64) {
			if round == 0 {
				n.stats.uncommitted.Add(1 << 20)
			}
		},
		"new entries trickle in": func(n *Node, round uint64) {
			receive(n, raftpb.Message{Type: raftpb.MsgApp, Index: 2 + round, LogTerm: 1, Entries: []raftpb.Entry{{Term: 1, Index: 3 + round}}})
		},
	} {
		t.Run(name, func(t *testing.T) {
			fs := disk.NewMem(0)
			n, _ := pinnedNode(t, fs)
			stuck(t, n, 2, "kept")
			m := startOne(t, n, 1)
			for round := range uint64(200) {
				pin(n, round)
				rest(n)
				writeAndRelease(t, n, m)
			}
			_, groups := openJournal(t, fs.CrashClone(rand.New(rand.NewPCG(1, 2))))
			if entries := groups[1].Entries; len(entries) == 0 || string(entries[0].Data) != "kept" {
				t.Errorf("after a power cut, the journal has %v", entries)
			}
		})
	}
}

// writeAndRelease passes 32 KiB of group 1 through the journal.
func writeAndRelease(t *testing.T, n *Node, m *tape) {
	t.Helper()
	if _, err := propose(t, n, 1, strings.Repeat("x", 32<<10)); err != nil {
		t.Fatalf("a proposal beside stuck groups: %v", err)
	}
	rest(n)
	_ = n.Pinning()
	_ = n.Do(groupID(1), func(g *Group) {
		g.Release(journal.CheckpointMark{Index: g.Committed(), Term: m.at(g.Committed()).Term})
	})
	rest(n)
	for n.writer.prepare() { // as a Host's loop does when nothing waits
	}
}

// What a start has replayed leaves memory with its release, even if another group never starts.
func TestReplayedEntriesLeaveMemory(t *testing.T) {
	fs := disk.NewMem(0)
	n, _ := pinnedNode(t, fs)
	stuck(t, n, 2, "never starts again")
	startOne(t, n, 1)
	rest(n)
	if _, err := propose(t, n, 1, strings.Repeat("x", 32<<10)); err != nil {
		t.Fatal(err)
	}
	rest(n)
	n, _ = pinnedNode(t, fs.CrashClone(rand.New(rand.NewPCG(1, 2))))
	replayed := weak.Make(&n.known[groupID(1)].Entries[1].Data[0])
	m := startOne(t, n, 1)
	rest(n)
	writeAndRelease(t, n, m)
	clear(m.log)
	if runtime.GC(); replayed.Value() != nil {
		t.Error("the entry is still in memory")
	}
	n.Close()
}
