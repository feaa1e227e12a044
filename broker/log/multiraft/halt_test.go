package multiraft

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"
	"testing/cryptotest"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"tidewater/broker/log/journal"
	"tidewater/internal/disk"
	"tidewater/internal/testwait"
)

// moves is a member's second node, which has its own disk, and the place of each group. The power
// fails on both disks at once.
type moves struct {
	disk *disk.Mem
	node *Node
	// lies is where each group runs, or ran last: 0 is the member's node, 1 this one.
	lies []int
	// decided says where a group that is in both journals continues. It survives power cuts, like a
	// small file.
	decided map[int]int
	// arriving is set while a group may be in a second journal without a decision. It survives power
	// cuts, too.
	arriving map[int]bool
	later    []func() // to be done between steps
	made     int
}

// at returns the node on which a group runs.
func (m *clusterMember) at(g int) *Node {
	if m.moves != nil && m.moves.lies[g] == 1 {
		return m.moves.node
	}
	return m.node
}

// all calls fn for each node of a member.
func (m *clusterMember) all(fn func(*Node)) {
	fn(m.node)
	if m.moves != nil {
		fn(m.moves.node)
	}
}

// step steps all nodes of a member, and then does what waited for that.
func (m *clusterMember) step() (busy bool) {
	if m.moves != nil {
		later := m.moves.later
		m.moves.later = nil
		for _, fn := range later {
			fn()
			busy = true
		}
	}
	m.all(func(n *Node) { busy = n.Step() || busy })
	return busy || m.moves != nil && len(m.moves.later) > 0
}

// recover opens the second node and finds each group in one of the two journals.
func (m *clusterMember) recover() {
	v := m.moves
	if v == nil {
		return
	}
	v.later = nil
	faulty := disk.NewFault(v.disk)
	faulty.Before(m.burn)
	v.node = newNode(m.c.tb, faulty, func(cfg *Config) { cfg.Node, cfg.Transport, cfg.Fault = int32(m.id), m, m.c.fault })
	for g := range m.c.groups {
		_, first := m.node.Recovered(groupID(g))
		_, second := v.node.Recovered(groupID(g))
		to, known := v.decided[g]
		switch {
		case first && second && known:
			v.lies[g] = to
		case first && second && !v.arriving[g]:
			m.c.fail("group %d is in both journals of node %d, and nobody was moving it", g, m.id)
		case first && second: // it stays where it was
		case second:
			v.lies[g] = 1
		default:
			v.lies[g] = 0
		}
		if first && second {
			m.forget(g, 1-v.lies[g])
		}
	}
}

func (m *clusterMember) forget(g, from int) {
	v := m.moves
	nodes := [2]*Node{m.node, v.node}
	nodes[from].Forget(groupID(g), func(err error) {
		if err == nil {
			delete(v.decided, g)
			delete(v.arriving, g)
		}
	})
}

// move moves a group to the other disk, or gives up on the way.
func (m *clusterMember) move(g int) {
	v := m.moves
	if v.arriving[g] {
		return
	}
	from := v.lies[g]
	nodes := [2]*Node{m.node, v.node}
	v.arriving[g] = true
	nodes[from].Halt(groupID(g), func(h *HaltedReplica, err error) {
		switch {
		case errors.Is(err, ErrTransfer) || errors.Is(err, ErrBusy) || errors.Is(err, ErrStopped):
			delete(v.arriving, g)
			return
		case err != nil:
			m.c.fail("halt group %d on node %d: %v", g, m.id, err)
			return
		}
		v.later = append(v.later, func() {
			nodes[1-from].Adopt(h, func(err error) {
				if err != nil {
					m.c.fail("adopt group %d on node %d: %v", g, m.id, err)
					return
				}
				if m.c.rng.IntN(4) > 0 {
					v.decided[g], v.lies[g] = 1-from, 1-from
					v.made++
				}
				v.later = append(v.later, func() {
					m.launch(g)
					m.forget(g, 1-v.lies[g])
				})
			})
		})
	})
}

// Replicas move between two journals of their nodes again and again, over a bad network, with power
// cuts at any write of either journal. They lose nothing, and vote once per term.
func TestReplicasMoveBetweenJournals(t *testing.T) {
	made := 0
	for seed := range uint64(12) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			cryptotest.SetGlobalRandom(t, seed)
			c := newCluster(t, seed, 3, Fault{}, func(m *clusterMember) {
				m.moves = &moves{disk: disk.NewMem(0), lies: make([]int, 3), decided: map[int]int{}, arriving: map[int]bool{}}
			})
			c.run(10000)
			for _, f := range c.faults {
				t.Error(f)
			}
			for g := range c.groups {
				if c.end(g) < 10 {
					t.Errorf("group %d committed %d entries: the test tests nothing", g, c.end(g))
				}
			}
			for _, m := range c.members {
				made += m.moves.made
			}
		})
	}
	if made < 100 {
		t.Errorf("%d moves: the test tests nothing", made)
	}
}

// A halted replica has written everything to its journal: Halt returns what a start would find
// there. The replica continues with another journal, with its mark and its uncommitted entries.
// Then the first journal deletes it.
func TestHaltedReplicaIsWhatItsJournalHolds(t *testing.T) {
	t.Parallel()
	here, there := disk.NewMem(0), disk.NewMem(0)
	from, to := openHost(t, here, nil), openHost(t, there, nil)
	m := newSafeTape()
	id := groupID(1)
	if err := from.Start(GroupConfig{ID: id, Replica: 7, StateMachine: m}); err != nil {
		t.Fatal(err)
	}
	<-m.ready
	for i := range 20 {
		err := from.Do(id, func(g *Group) {
			if _, err := g.Propose(fmt.Append(nil, i)); err != nil {
				t.Error(err)
			}
			if i == 10 && g.Committed() > 0 {
				at := g.Committed()
				term, _ := g.log.Term(uint64(at))
				g.Release(journal.CheckpointMark{Index: at, Term: term, Data: []byte("mark")})
			}
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	h, err := from.Halt(id)
	if err != nil {
		t.Fatal(err)
	}
	<-m.stop
	if m.lead.Leading {
		t.Error("the machine was not told that it does not lead")
	}
	_, groups, err := journal.Open(journal.Config{FS: here.CrashClone(rand.New(rand.NewPCG(1, 1))), Dir: "journal"})
	if err != nil || len(groups) != 1 || fmt.Sprint(groups[0]) != fmt.Sprint(h.Group) {
		t.Fatalf("the journal holds\n%v\nhalted was\n%v\n%v", groups, h.Group, err)
	}
	if last := int(h.Mark.Index) + len(h.Entries); last != 21 || string(h.Mark.Data) != "mark" {
		t.Errorf("it ends at %d, mark %+v", last, h.Mark)
	}
	if err := errors.Join(to.Adopt(h), from.Forget(id)); err != nil {
		t.Fatal(err)
	}
	if _, known := from.Recovered(id); known {
		t.Error("the host that it left still knows it")
	}
	again := newSafeTape()
	again.base, again.committed = h.Mark.Index, h.Mark.Index
	if err := to.Start(GroupConfig{ID: id, Replica: 7, StateMachine: again, Origin: Resuming}); err != nil {
		t.Fatal(err)
	}
	<-again.ready
	for at := range again.commits {
		if at >= 22 { // and the empty entry of its new term
			break
		}
	}
	again.check(t)
	_, groups, err = journal.Open(journal.Config{FS: here.CrashClone(rand.New(rand.NewPCG(1, 1))), Dir: "journal"})
	if err != nil || len(groups) != 0 {
		t.Errorf("the journal that it left holds %v, %v", groups, err)
	}
}

// The other journal turns out to have no space for a halted replica. Then the replica continues
// where it was, instead of waiting in neither place. It can move when there is space.
func TestAdoptionGivesUpWithoutRoom(t *testing.T) {
	t.Parallel()
	here, there := disk.NewMem(0), disk.NewMem(0)
	from := openHost(t, here, nil)
	j, _, err := journal.Open(journal.Config{FS: there, Dir: "journal", FileBytes: 64 << 10, FirstBytes: 64 << 10})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = j.Close() }) // runs after the host's own cleanup, which still writes to the journal
	to := openHost(t, disk.NewMem(0), func(cfg *Config) { cfg.Journal = j })
	m := newSafeTape()
	id := groupID(1)
	if err := from.Start(GroupConfig{ID: id, Replica: 7, StateMachine: m}); err != nil {
		t.Fatal(err)
	}
	<-m.ready
	for range 40 {
		if err := from.Do(id, func(g *Group) {
			if _, err := g.Propose(make([]byte, 8<<10)); err != nil {
				t.Error(err)
			}
		}); err != nil {
			t.Fatal(err)
		}
	}
	h, err := from.Halt(id)
	if err != nil {
		t.Fatal(err)
	}
	there.SetCapacity(1)
	tried := make(chan error, 1)
	go func() { tried <- to.Adopt(h) }()
	select {
	case err := <-tried:
		if !errors.Is(err, ErrFull) {
			t.Fatalf("without room: %v", err)
		}
	case <-time.After(testwait.Max):
		there.SetCapacity(0)
		t.Fatal("it waits for room, and the replica is nowhere")
	}
	if _, known := to.Recovered(id); known {
		t.Error("the host that gave up knows it")
	}
	there.SetCapacity(1 << 30)
	for {
		err := to.Adopt(h)
		if err == nil {
			break
		}
		if !errors.Is(err, ErrFull) || t.Context().Err() != nil {
			t.Fatal(err)
		}
		time.Sleep(10 * time.Millisecond)
	}
	_, groups, err := journal.Open(journal.Config{FS: there.CrashClone(rand.New(rand.NewPCG(1, 1))), Dir: "journal", FileBytes: 64 << 10, FirstBytes: 64 << 10})
	if err != nil || len(groups) != 1 || len(groups[0].Entries) != len(h.Entries) {
		t.Errorf("the journal holds %d groups, %v", len(groups), err)
	}
}

// While a journal is full, it names the groups that fill it again and again, although nothing else
// is written. The first time, their entries may not have become segments.
func TestFullJournalNamesWhoKeepsIt(t *testing.T) {
	t.Parallel()
	j, _, err := journal.Open(journal.Config{FS: disk.NewMem(0), Dir: "journal", FileBytes: 64 << 10, FirstBytes: 64 << 10, LiveBytesMax: 256 << 10})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = j.Close() }) // runs after the host's own cleanup, which still writes to the journal
	h := openHost(t, disk.NewMem(0), func(cfg *Config) { cfg.Journal = j })
	m := newSafeTape()
	id := groupID(1)
	if err := h.Start(GroupConfig{ID: id, Replica: 7, StateMachine: m}); err != nil {
		t.Fatal(err)
	}
	<-m.ready
	for full := false; !full; {
		done := make(chan error)
		if err := h.Do(id, func(g *Group) {
			_, err := g.Propose(make([]byte, 8<<10))
			done <- err
		}); err != nil {
			t.Fatal(err)
		}
		full = errors.Is(<-done, ErrFull)
	}
	for range 3 {
		for end := time.Now().Add(testwait.Max); len(h.Pinning()) == 0; time.Sleep(time.Millisecond) {
			if time.Now().After(end) {
				t.Fatal("nobody is named")
			}
		}
	}
}

// A replica can leave a journal that another group has filled.
func TestFullJournalIsLeft(t *testing.T) {
	t.Parallel()
	here := disk.NewMem(0)
	from, to := openHost(t, here, func(c *Config) { c.Shards = 1 }), openHost(t, disk.NewMem(0), nil)
	for g := range 2 {
		m := newSafeTape()
		if err := from.Start(GroupConfig{ID: groupID(g), Replica: 7, StateMachine: m}); err != nil {
			t.Fatal(err)
		}
		<-m.ready
	}
	here.SetCapacity(1)
	for full := false; !full; {
		done := make(chan error)
		if err := from.Do(groupID(1), func(g *Group) {
			_, err := g.Propose(make([]byte, 1<<20))
			done <- err
		}); err != nil {
			t.Fatal(err)
		}
		full = errors.Is(<-done, ErrFull)
	}
	if _, err := from.Halt(groupID(1)); !errors.Is(err, ErrFull) {
		t.Errorf("one whose entries wait was halted: %v", err)
	}
	h, err := from.Halt(groupID(0))
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(to.Adopt(h), from.Forget(groupID(0))); err != nil {
		t.Fatal(err)
	}
}

// Halt refuses the leader of other replicas and a group that is not there. Both errors come at
// once. A caller that waits gets an error when the host closes.
func TestHaltIsRefused(t *testing.T) {
	t.Parallel()
	var h *hosts
	var leader int32
	id := groupID(1)
	// On a busy machine the leader may step down first, and may then be halted. So there are three
	// tries.
	for try := 1; ; try++ {
		h = openHosts(t, func(int32) disk.FS { return disk.NewMem(0) })
		ready := make(chan int32, 3)
		for node, one := range h.all {
			gc := GroupConfig{ID: id, Replica: uint64(node), Voters: []uint64{1, 2, 3},
				StateMachine: &leads{node: node, ready: ready, moved: make(chan struct{}, 1)},
				NodeOf:       func(r uint64) (int32, bool) { return int32(r), true }}
			if err := one.Start(gc); err != nil {
				t.Fatal(err)
			}
		}
		leader = <-ready
		_, err := h.get(leader).Halt(id)
		if errors.Is(err, ErrTransfer) {
			break
		}
		if err != nil || try == 3 {
			t.Fatalf("a leader was halted: %v", err)
		}
	}
	if _, err := h.get(leader).Halt(groupID(2)); !errors.Is(err, ErrStopped) {
		t.Errorf("a group that is not there: %v", err)
	}
	if err := h.get(leader).Forget(id); err == nil {
		t.Error("a group that runs was forgotten")
	}
}

// A replica that was halted and continues does not help another one to become leader while it
// follows a leader, active or quiesced: readers depend on that leader. A replica that forgot its
// leader would help.
func TestMovedReplicaProtectsItsLeader(t *testing.T) {
	for _, rests := range []bool{false, true} {
		for _, forgets := range []bool{false, true} {
			cryptotest.SetGlobalRandom(t, 1)
			c := newCluster(t, 1, 1, Fault{})
			c.lastedSince(t, 40)
			if rests {
				c.beats(quiesceTicks + 2*quiesceRetryTicks)
			}
			leader, id := c.leaderOf(0), groupID(0)
			f, other := c.members[leader.id%3], c.members[(leader.id+1)%3]
			f.node.Halt(id, func(_ *HaltedReplica, err error) {
				if err != nil {
					t.Error(err)
				}
			})
			rest(f.node)
			if forgets {
				delete(f.node.halted, id)
			}
			f.launch(0)
			rest(f.node)
			if resting := f.node.Stats().Quiesced == 1; resting != (rests && !forgets) {
				t.Errorf("at rest %v, forgets %v: it goes on at rest: %v", rests, forgets, resting)
			}
			granted := false
			c.onSend = func(m *clusterMember, messages []Message) {
				for _, msg := range messages {
					granted = granted || m == f && msg.Type == raftpb.MsgPreVoteResp && !msg.Reject
				}
			}
			last := f.tape[0].at(f.tape[0].last())
			f.node.Receive([]Message{{Group: id, Node: int32(f.id), Message: raftpb.Message{Type: raftpb.MsgPreVote, From: uint64(other.id), To: uint64(f.id),
				Term: leader.tape[0].lead.Term + 1, Index: uint64(last.Index), LogTerm: last.Term}}})
			rest(f.node)
			if granted != forgets {
				t.Errorf("at rest %v, forgets %v: it helps another to lead: %v", rests, forgets, granted)
			}
		}
	}
}
