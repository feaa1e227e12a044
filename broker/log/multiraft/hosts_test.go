package multiraft

import (
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"tidewater/broker/log/journal"
	"tidewater/internal/disk"
	"tidewater/internal/record"
)

// hosts are brokers with loops of their own. They are connected by function calls.
type hosts struct {
	mu  sync.Mutex
	all map[int32]*Host
}

func (h *hosts) get(node int32) *Host {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.all[node]
}

// Send implements Transport.
func (h *hosts) Send(messages []Message) {
	for i := range messages {
		if to := h.get(messages[i].Node); to != nil {
			to.Receive(messages[i : i+1])
		}
	}
}

// openHosts opens three brokers. Each knows that the others are up.
func openHosts(tb testing.TB, fs func(node int32) disk.FS) *hosts {
	tb.Helper()
	h := &hosts{all: map[int32]*Host{}}
	for node := int32(1); node <= 3; node++ {
		one := openHost(tb, fs(node), func(c *Config) { c.Node, c.Transport = node, h })
		h.mu.Lock()
		h.all[node] = one
		h.mu.Unlock()
	}
	for a, one := range h.all {
		for b := range h.all {
			if a != b {
				one.PeerUp(b, 1)
			}
		}
	}
	return h
}

// lose closes a broker, and reports that to the others.
func (h *hosts) lose(tb testing.TB, node int32) {
	tb.Helper()
	gone := h.get(node)
	h.mu.Lock()
	delete(h.all, node)
	h.mu.Unlock()
	if err := gone.Close(); err != nil {
		tb.Error(err)
	}
	for _, one := range h.all {
		one.PeerDown(node)
	}
}

// leads is a machine that shows whether its replica is Ready, and its last committed index.
type leads struct {
	BaseStateMachine
	node      int32
	ready     chan int32
	committed atomic.Uint64
	moved     chan struct{} // contains a token when committed has advanced
}

func (l *leads) Append(Entry) error    { return nil }
func (l *leads) Truncate(record.Index) {}
func (l *leads) Stopped(error)         {}
func (l *leads) Lead(s Leadership) {
	if s.Ready {
		l.ready <- l.node
	}
}

func (l *leads) Commit(last record.Index) {
	l.committed.Store(uint64(last))
	select {
	case l.moved <- struct{}{}:
	default:
	}
}

// CommittedByOthers implements StateMachine.
func (l *leads) CommittedByOthers(last record.Index) { l.Commit(last) }

// wait returns when index is committed.
func (l *leads) wait(index record.Index) {
	for l.committed.Load() < uint64(index) {
		<-l.moved
	}
}

// startThree founds groups on three brokers. It returns their machines by group and broker.
func startThree(tb testing.TB, h *hosts, groups int) [][4]*leads {
	tb.Helper()
	machines := make([][4]*leads, groups)
	for i := range machines {
		ready := make(chan int32, 64)
		for node := int32(1); node <= 3; node++ {
			machines[i][node] = &leads{node: node, ready: ready, moved: make(chan struct{}, 1)}
		}
	}
	for node, one := range h.all {
		var gcs []GroupConfig
		for i := range groups {
			gcs = append(gcs, GroupConfig{ID: groupID(i), Replica: uint64(node), Voters: []uint64{1, 2, 3}, StateMachine: machines[i][node],
				NodeOf: func(r uint64) (int32, bool) { return int32(r), true }})
		}
		for _, err := range one.StartAll(gcs) {
			if err != nil {
				tb.Fatal(err)
			}
		}
	}
	return machines
}

// A broker closes. Each group that it led soon has another leader, with the loops and clocks of a
// real broker.
func TestHostsFollowALostBroker(t *testing.T) {
	const groups = 30
	h := openHosts(t, func(int32) disk.FS { return disk.NewMem(0) })
	machines := startThree(t, h, groups)
	led := make([]int32, groups)
	var leads [4]int
	for i := range led {
		led[i] = <-machines[i][1].ready
		leads[led[i]]++
	}
	lost := int32(1)
	for node := range leads {
		if leads[node] > leads[lost] {
			lost = int32(node) // one that leads something, whoever was first
		}
	}
	began := time.Now()
	h.lose(t, lost)
	for i := range led {
		for led[i] == lost {
			led[i] = <-machines[i][1].ready
		}
	}
	t.Logf("%d groups of broker %d are led again after %s", leads[lost], lost, time.Since(began))
}

// Question: how many entries of 16 KiB per second are committed on three replicas? Each has a
// journal of its own in the test's directory on one disk, with one entry in flight per group. Run:
// go test -run - -bench Three ./broker/log/multiraft
func BenchmarkThree(b *testing.B) {
	for _, groups := range []int{1, 100, 1000} {
		b.Run(fmt.Sprint(groups, "-groups"), func(b *testing.B) { benchThree(b, groups) })
	}
}

func benchThree(b *testing.B, groups int) {
	dir := b.TempDir()
	h := openHosts(b, func(node int32) disk.FS {
		fs, err := disk.NewOS(fmt.Sprint(dir, "/", node), nil)
		if err != nil {
			b.Fatal(err)
		}
		return fs
	})
	machines := startThree(b, h, groups)
	leader := make([]int32, groups)
	for i := range leader {
		leader[i] = <-machines[i][1].ready
	}
	data := make([]byte, 16<<10)
	b.SetBytes(int64(len(data)))
	b.ReportAllocs()
	b.ResetTimer()
	start := time.Now()
	var left atomic.Int64
	left.Store(int64(b.N))
	var moves atomic.Int64
	var wg sync.WaitGroup
	for i := range leader {
		wg.Go(func() { produceThree(h, machines[i], leader[i], groupID(i), data, &left, &moves) })
	}
	wg.Wait()
	b.StopTimer()
	b.ReportMetric(float64(b.N)/time.Since(start).Seconds(), "commits/s")
	b.ReportMetric(float64(moves.Load()), "leaders-lost")
}

// produceThree proposes one entry after another to the present leader, and waits until each is
// committed. After every eighth, all replicas release their entries.
func produceThree(h *hosts, of [4]*leads, at int32, id record.PartitionID, data []byte, left, moves *atomic.Int64) {
	proposed := make(chan record.Index, 1)
	for n := 0; left.Add(-1) >= 0; n++ {
		for node := int32(1); node <= 3 && n%8 == 7; node++ {
			_ = h.get(node).Do(id, func(g *Group) {
				at := g.Committed()
				term, _ := g.log.Term(uint64(at))
				g.Release(journal.CheckpointMark{Index: at, Term: term})
			})
		}
		for index := record.Index(0); index == 0; {
			err := h.get(at).Do(id, func(g *Group) {
				index, _ := g.Propose(data)
				proposed <- index
			})
			if err != nil {
				panic(err)
			}
			if index = <-proposed; index == 0 {
				at = at%3 + 1
				moves.Add(1)
				continue
			}
			of[at].wait(index)
		}
	}
}

// openStandingHosts opens three hosts. The disk of the host in still does not answer until moves is
// closed.
func openStandingHosts(t *testing.T) (h *hosts, still *atomic.Int32, moves chan struct{}) {
	still, moves = new(atomic.Int32), make(chan struct{})
	return openHosts(t, func(node int32) disk.FS {
		f := disk.NewFault(disk.NewMem(0))
		f.Before(func(c disk.Call) {
			if c.Op == disk.OpSync && still.Load() == node {
				<-moves
			}
		})
		return f
	}), still, moves
}
