package multiraft

import (
	"fmt"
	"hash/fnv"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/cryptotest"
	"time"

	"tidewater/broker/log/journal"
	"tidewater/internal/disk"
	"tidewater/internal/record"
)

// cluster is three nodes, their disks, and a network that drops, duplicates and reorders messages
// and disconnects a node for a while. One random source controls all of it. cluster records what
// was ever committed, and checks that all nodes agree.
type cluster struct {
	tb      testing.TB
	rng     *rand.Rand
	members []*clusterMember
	net     []Message
	calm    bool // the network loses nothing
	dark    int  // the node that is disconnected, 0 for none
	groups  int
	fault   Fault
	// committed is what any replica ever reported as committed, by group and index.
	committed map[int]map[record.Index]Entry
	leaders   map[string]int   // group and term: node
	held      map[string]Entry // group and index: the newest entry that was reported as in the memory of a majority
	powered   bool             // no power cuts
	proposed  int
	sent      int // messages
	restored  int // snapshots that became a replica's state
	confirmed int // leaders that ReadIndex confirmed
	trace     []string
	faults    []string
	onSend    func(m *clusterMember, messages []Message) // may be nil
	order     func(group int) []uint64                   // the preferred order of leaders; nil for any
	severed   func(from, to int32) bool                  // links that lose everything, for beat; nil for none
}

type clusterMember struct {
	c    *cluster
	id   int
	disk *disk.Mem
	node *Node
	// fuse is the number of changes of the disk until the power fails. Below 0 it does not fail.
	fuse int
	tape map[int]*clusterTape
	// told is the highest index that this node reported as committed, over all its restarts.
	told map[int]record.Index
	mark map[int]record.Index
	// installs are the snapshots that machines are installing.
	installs []func(error)
	slow     bool // beat ends none of them
	boots    uint64
	off      bool // gets no ticks and no messages
	answers  func(node int32, within time.Duration) bool
	// roundTrip is Config.RoundTrip
	roundTrip func(node int32) time.Duration
	moves     *moves // nil: its replicas stay where they are
}

// clusterTape is a tape whose calls are checked against the cluster.
type clusterTape struct {
	tape
	m     *clusterMember
	group int

	prepared  *Snapshot // installed, not yet used
	unsettled int       // restored, not yet durable
	asked     int       // calls of Snapshot
}

func (t *clusterTape) Commit(last record.Index) {
	from := t.committed + 1
	t.tape.Commit(last)
	t.agreed(from, last)
	t.m.told[t.group] = max(t.m.told[t.group], last)
}

// agreed checks that no two replicas commit different entries at the same index.
func (t *clusterTape) agreed(from, last record.Index) {
	c := t.m.c
	for i := from; i <= last && i <= t.last(); i++ {
		e := t.at(i)
		was, ok := c.committed[t.group][i]
		if ok && (was.Term != e.Term || string(was.Data) != string(e.Data)) {
			c.fail("group %d entry %d: node %d commits (%d, %q), (%d, %q) was committed", t.group, i, t.m.id, e.Term, e.Data, was.Term, was.Data)
		}
		c.committed[t.group][i] = e
	}
}

// Snapshot returns a snapshot at any committed entry that is allowed.
func (t *clusterTape) Snapshot(least record.Index) (Snapshot, error) {
	t.asked++
	if least > t.committed || t.m.c.rng.IntN(8) == 0 {
		return Snapshot{}, ErrNotYet
	}
	at := least + record.Index(t.m.c.rng.IntN(int(t.committed-least)+1))
	// Like the controller's store after a restart, it may know of a commit before Raft does.
	if _, ahead := t.m.c.committed[t.group][at+1]; ahead && at == t.committed {
		at++
	}
	return Snapshot{Index: at, Term: t.m.c.committed[t.group][at].Term, Data: fmt.Appendf(nil, "state at %d", at)}, nil
}

// Install ends some steps later, and sometimes fails.
func (t *clusterTape) Install(s Snapshot, done func(error)) {
	if string(s.Data) != fmt.Sprintf("state at %d", s.Index) || t.prepared != nil {
		t.fault("install of %+v while %+v is", s, t.prepared)
	}
	t.m.installs = append(t.m.installs, func(err error) {
		if t.stopped == nil && err == nil {
			t.prepared = &s
		}
		done(err)
	})
}

func (t *clusterTape) Restore(s Snapshot) []byte {
	if t.prepared == nil || t.prepared.Index != s.Index || s.Index <= t.committed {
		t.fault("restore of %+v at %d, prepared %+v", s, t.committed, t.prepared)
	}
	if was := t.m.c.committed[t.group][s.Index]; was.Term != s.Term {
		t.fault("restore of entry %d of term %d, which was %+v", s.Index, s.Term, was)
	}
	t.prepared = nil
	t.base, t.committed, t.log = s.Index, s.Index, nil
	t.m.mark[t.group] = s.Index
	t.unsettled++
	return []byte{byte(s.Index)}
}

func (t *clusterTape) Restored() {
	t.unsettled--
	t.m.c.restored++
	t.m.told[t.group] = max(t.m.told[t.group], t.base)
}

func (t *clusterTape) Abandon() {
	if t.prepared == nil {
		t.fault("nothing to abandon")
	}
	t.prepared = nil
}

func (t *clusterTape) Lead(l Leadership) {
	t.tape.Lead(l)
	if !l.Leading {
		return
	}
	key := fmt.Sprint(t.group, "/", l.Term)
	c := t.m.c
	if was, ok := c.leaders[key]; ok && was != t.m.id {
		c.fail("group and term %s has leaders %d and %d", key, was, t.m.id)
	}
	c.leaders[key] = t.m.id
}

func (c *cluster) fail(format string, args ...any) {
	c.faults = append(c.faults, fmt.Sprintf(format, args...))
}

// Send implements Transport. The network keeps copies.
func (m *clusterMember) Send(messages []Message) {
	m.c.sent += len(messages)
	if m.c.onSend != nil {
		m.c.onSend(m, messages)
	}
	for _, msg := range messages {
		if m.c.calm || m.c.rng.IntN(12) > 0 {
			m.c.net = append(m.c.net, msg)
		}
	}
}

func newCluster(tb testing.TB, seed uint64, groups int, fault Fault, with ...func(*clusterMember)) *cluster {
	c := &cluster{tb: tb, rng: rand.New(rand.NewPCG(seed, 9)), groups: groups, fault: fault,
		committed: map[int]map[record.Index]Entry{}, leaders: map[string]int{}, held: map[string]Entry{}}
	for g := range groups {
		c.committed[g] = map[record.Index]Entry{}
	}
	for id := 1; id <= 3; id++ {
		m := &clusterMember{c: c, id: id, fuse: -1, disk: disk.NewMem(0), told: map[int]record.Index{}, mark: map[int]record.Index{}}
		for _, fn := range with {
			fn(m)
		}
		c.members = append(c.members, m)
		m.boot()
	}
	return c
}

// boot opens the node on its disk, and checks that the disk has everything that the node ever
// reported as committed.
func (m *clusterMember) boot() {
	c := m.c
	m.fuse, m.installs = -1, nil
	m.boots++
	faulty := disk.NewFault(m.disk)
	faulty.Before(m.burn)
	m.node = newNode(c.tb, faulty, func(cfg *Config) {
		cfg.Node, cfg.Transport, cfg.Fault, cfg.Answers = int32(m.id), m, c.fault, m.answers
		cfg.RoundTrip = m.roundTrip
	})
	m.tape = map[int]*clusterTape{}
	m.recover()
	for g := range c.groups {
		m.launch(g)
	}
	for _, o := range c.members {
		if o != m {
			o.all(func(n *Node) { n.PeerUp(int32(m.id), m.boots) })
			m.all(func(n *Node) { n.PeerUp(int32(o.id), o.boots) })
		}
	}
}

// launch starts a group on the node where it is.
func (m *clusterMember) launch(g int) {
	if old := m.tape[g]; old != nil { // the group moved
		for _, f := range old.faults {
			m.c.fail("node %d group %d: %s", m.id, g, f)
		}
	}
	t := &clusterTape{m: m, group: g}
	known, _ := m.at(g).Recovered(groupID(g))
	t.base, t.committed = known.Mark.Index, known.Mark.Index
	m.checkKept(g, known)
	m.tape[g] = t
	gc := GroupConfig{ID: groupID(g), Replica: uint64(m.id), Voters: []uint64{1, 2, 3}, StateMachine: t,
		NodeOf: func(r uint64) (int32, bool) { return int32(r), true }}
	if m.c.order != nil {
		gc.Order = func() []uint64 { return m.c.order(g) }
	}
	if err := m.at(g).Start(gc); err != nil {
		m.c.fail("node %d: %v", m.id, err)
	}
}

// powerCut is the value with which a call of the disk panics when the power fails.
type powerCut struct{}

func (m *clusterMember) burn(call disk.Call) {
	if !call.Changes() || m.fuse < 0 {
		return
	}
	if m.fuse--; m.fuse < 0 {
		panic(powerCut{})
	}
}

// cut makes the power fail during the node's next step, or after it.
func (m *clusterMember) cut() {
	m.fuse = m.c.rng.IntN(4)
	func() {
		defer func() {
			if r := recover(); r != nil && r != any(powerCut{}) {
				panic(r)
			}
		}()
		m.step()
	}()
	m.disk.Crash(m.c.rng)
	if m.moves != nil {
		m.moves.disk.Crash(m.c.rng)
	}
	m.boot()
}

func (m *clusterMember) checkKept(g int, known journal.Group) {
	last := known.Mark.Index + record.Index(len(known.Entries))
	if last < m.told[g] {
		m.c.fail("group %d: node %d called %d committed, its journal ends at %d", g, m.id, m.told[g], last)
	}
	for i := range known.Entries {
		e := view(&known.Entries[i])
		if was, ok := m.c.committed[g][e.Index]; ok && e.Index <= m.told[g] && was.Term != e.Term {
			m.c.fail("group %d entry %d: node %d lost term %d, has %d", g, e.Index, m.id, was.Term, e.Term)
		}
	}
}

// step does one random thing.
func (c *cluster) step() {
	m := c.members[c.rng.IntN(len(c.members))]
	if m.moves != nil && c.rng.IntN(100) == 0 {
		m.move(c.rng.IntN(c.groups))
	}
	switch n := c.rng.IntN(1000); {
	case n < 400:
		m.step()
	case n < 750:
		c.deliver(c.rng.IntN(max(len(c.net), 1)))
	case n < 850:
		m.all((*Node).Tick)
	case n < 940:
		c.propose(m)
	case n < 980:
		c.release(m)
	case n < 984:
		c.install(m, nil)
	case n < 986:
		c.install(m, errRefused)
	case n < 992:
		c.read(m)
	case n < 994:
		c.blink(m)
	case n < 995:
		c.dark = c.rng.IntN(4)
	case !c.powered:
		m.cut()
	}
}

func (c *cluster) deliver(i int) {
	if i >= len(c.net) {
		return
	}
	msg := c.net[i]
	if c.rng.IntN(20) > 0 || c.calm { // otherwise the message is delivered once more
		c.net = slices.Delete(c.net, i, i+1)
	}
	if c.dark != 0 && (msg.Node == int32(c.dark) || msg.From == uint64(c.dark)) {
		return
	}
	c.members[msg.Node-1].all(func(n *Node) { n.Receive([]Message{msg}) })
}

func (c *cluster) propose(m *clusterMember) {
	g := c.rng.IntN(c.groups)
	c.proposed++
	data := fmt.Appendf(nil, "%d by %d", c.proposed, m.id)
	_ = m.at(g).Do(groupID(g), func(g *Group) {
		if index, err := g.Propose(data); err == nil && c.powered {
			g.AskReplicated(index)
		}
	})
}

// release advances the mark to any committed entry, also if some replica lacks it.
func (c *cluster) release(m *clusterMember) {
	g := c.rng.IntN(c.groups)
	_ = m.at(g).Do(groupID(g), func(group *Group) {
		at := group.Committed()
		if i := at - record.Index(c.rng.IntN(3)); i <= at && i > m.tape[g].base && i > m.mark[g] {
			m.mark[g] = i
			group.Release(journal.CheckpointMark{Index: i, Term: m.tape[g].at(i).Term, Data: []byte{byte(i)}})
			if c.rng.IntN(2) == 0 {
				group.drop(true) // as if memory were short
			}
		}
	})
}

// install ends the oldest installation on a node.
func (c *cluster) install(m *clusterMember, err error) {
	if len(m.installs) > 0 {
		done := m.installs[0]
		m.installs = m.installs[1:]
		done(err)
	}
}

// read asks a leader for its confirmation. The leader must know everything that was reported as
// committed before.
func (c *cluster) read(m *clusterMember) {
	g := c.rng.IntN(c.groups)
	_ = m.at(g).Do(groupID(g), func(group *Group) {
		floor := c.end(g)
		group.ReadIndex(func(at record.Index, err error) {
			if err == nil && at < floor {
				c.fail("group %d: node %d leads and knows of %d, %d was committed", g, m.id, at, floor)
			}
			if err == nil {
				c.confirmed++
			}
		})
	})
}

// end returns the last entry that any replica reported as committed.
func (c *cluster) end(g int) record.Index {
	end := record.Index(0)
	for _, m := range c.members {
		end = max(end, m.told[g])
	}
	return end
}

// blink makes a node consider another one as down for a moment.
func (c *cluster) blink(m *clusterMember) {
	o := c.members[c.rng.IntN(len(c.members))]
	if o == m {
		return
	}
	m.all(func(n *Node) { n.PeerDown(int32(o.id)) })
	if c.rng.IntN(2) == 0 {
		m.step()
		c.deliver(c.rng.IntN(max(len(c.net), 1)))
	}
	m.all(func(n *Node) { n.PeerUp(int32(o.id), o.boots) })
}

// settle makes network and machines reliable until all logs agree.
func (c *cluster) settle() {
	c.net, c.calm, c.dark = nil, true, 0
	defer func() { c.calm = false }()
	for range 400 {
		for _, m := range c.members {
			m.all((*Node).Tick)
			m.rest()
			for len(m.installs) > 0 {
				c.install(m, nil)
				m.rest()
			}
		}
		for len(c.net) > 0 {
			c.deliver(0)
		}
		for _, m := range c.members {
			m.rest()
		}
	}
}

func (m *clusterMember) rest() {
	for m.step() {
	}
}

// agree checks that all logs are completely equal.
func (c *cluster) agree() {
	for g := range c.groups {
		a := c.members[0].tape[g]
		for _, m := range c.members {
			t := m.tape[g]
			if t.unsettled != 0 {
				c.fail("group %d: node %d was not told that its snapshot is durable", g, m.id)
			}
			if t.committed != a.committed || t.last() != t.committed {
				c.fail("group %d: node %d ends at %d, committed %d; node 1 committed %d", g, m.id, t.last(), t.committed, a.committed)
			}
		}
	}
}

func (c *cluster) run(steps int) {
	for range steps {
		c.step()
	}
	c.settle()
	c.agree()
	h := fnv.New64a()
	for g := range c.groups {
		for i := record.Index(1); i <= record.Index(len(c.committed[g])); i++ {
			e := c.committed[g][i]
			fmt.Fprintln(h, g, i, e.Term, string(e.Data))
		}
		c.trace = append(c.trace, fmt.Sprintf("group %d: %d entries, %x", g, len(c.committed[g]), h.Sum64()))
	}
	for _, m := range c.members {
		for g := range c.groups {
			for _, f := range m.tape[g].faults {
				c.fail("node %d group %d: %s", m.id, g, f)
			}
		}
		m.all(func(n *Node) { c.checkMemory(n) })
	}
}

// checkMemory checks that the counted bytes are those of the entries that the groups have.
func (c *cluster) checkMemory(n *Node) {
	var all memoryUse
	for _, s := range n.shards {
		var want memoryUse
		for _, g := range s.groups {
			for i := range g.log.entries {
				e, size := &g.log.entries[i], int64(len(g.log.entries[i].Data))
				want.held += size
				if e.Index > uint64(g.mark) {
					want.unreleased += size
				}
				if e.Index > g.applied {
					want.uncommitted += size
				}
			}
		}
		if s.memory != want {
			c.fail("a shard counts %+v, its groups have %+v", s.memory, want)
		}
		all.add(want)
	}
	if s := n.shards[0]; s.unreleasedByAll() != all.unreleased || s.keptByAll() != all.kept() {
		c.fail("the node counts %d and %d bytes, its groups have %+v", s.unreleasedByAll(), s.keptByAll(), all)
	}
}

// Three nodes run over a bad network, with power cuts, releases, snapshots, brokers that wrongly
// count as down, rest and elections. What was committed stays, each term has one leader, a
// confirmed leader knows everything that was committed, and in the end all logs are equal.
func TestThreeNodesAgree(t *testing.T) {
	restored, confirmed := 0, 0
	defer func() {
		if restored < 15 || confirmed < 20 {
			t.Errorf("%d RaftSnapshots, %d confirmed leaders: the test tests nothing", restored, confirmed)
		}
	}()
	for seed := range uint64(12) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			cryptotest.SetGlobalRandom(t, seed)
			c := newCluster(t, seed, 3, Fault{})
			c.run(10000)
			for _, f := range c.faults {
				t.Error(f)
			}
			for g := range c.groups {
				if c.end(g) < 10 {
					t.Errorf("group %d committed %d entries: the test tests nothing", g, c.end(g))
				}
			}
			restored += c.restored
			confirmed += c.confirmed
		})
	}
}

// The same seed results in the same history.
func TestSeedRepeats(t *testing.T) {
	var traces []string
	for range 2 {
		t.Run("run", func(t *testing.T) {
			cryptotest.SetGlobalRandom(t, 5)
			c := newCluster(t, 5, 2, Fault{})
			c.run(2000)
			traces = append(traces, fmt.Sprint(c.trace))
		})
	}
	if traces[0] != traces[1] {
		t.Errorf("histories differ:\n%s\n%s", traces[0], traces[1])
	}
}

// The same checks detect the planted fault.
func TestAckBeforeFlushIsCaught(t *testing.T) {
	caught := 0
	for seed := range uint64(40) {
		if caught > 0 {
			break
		}
		t.Run("seed", func(t *testing.T) {
			cryptotest.SetGlobalRandom(t, seed)
			c := newCluster(t, seed, 2, Fault{AckBeforeFlush: true})
			defer func() {
				if recover() != nil {
					caught++ // Raft itself detected that its log is too short
				}
			}()
			c.run(5000)
			caught += min(len(c.faults), 1)
		})
	}
	if caught == 0 {
		t.Error("no seed caught it")
	}
}

// A follower whose machine refuses an entry stops before it acknowledges the entry. Its journal
// does not get the entry, and the other two replicas continue.
func TestFollowerRefuses(t *testing.T) {
	cryptotest.SetGlobalRandom(t, 3)
	c := newCluster(t, 3, 1, Fault{})
	c.settle()
	var odd *clusterMember
	for _, m := range c.members {
		if !m.tape[0].lead.Leading {
			odd = m
		}
	}
	odd.tape[0].refuse = func(e Entry) error {
		if string(e.Data) == "poison" {
			return errRefused
		}
		return nil
	}
	c.proposeOnLeader(func(g *Group) { _, _ = g.Propose([]byte("poison")) })
	c.settle()
	c.proposeOnLeader(func(g *Group) { _, _ = g.Propose([]byte("on")) })
	c.settle()
	for _, m := range c.members {
		tape := m.tape[0]
		if m == odd {
			if tape.stopped == nil || len(m.node.Groups()) != 0 {
				t.Errorf("node %d did not stop", m.id)
			}
			continue
		}
		if string(tape.at(tape.committed).Data) != "on" || tape.stopped != nil {
			t.Errorf("node %d committed up to %+v, stopped %v", m.id, tape.at(tape.committed), tape.stopped)
		}
	}
	_, groups := openJournal(t, odd.disk.CrashClone(c.rng))
	for _, e := range groups[0].Entries {
		if string(e.Data) == "poison" {
			t.Errorf("refused entry %d is in the journal", e.Index)
		}
	}
}

func (c *cluster) proposeOnLeader(task func(*Group)) {
	for _, m := range c.members {
		if m.tape[0].lead.Leading {
			_ = m.node.Do(groupID(0), task)
		}
	}
}
