package replicas

import (
	"fmt"
	"log/slog"
	"net/netip"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"tidewater/broker/log/multiraft"
	"tidewater/broker/log/partition"
	"tidewater/broker/log/segment"
	"tidewater/internal/disk"
	"tidewater/internal/limit/fair"
	"tidewater/internal/limit/memory"
	"tidewater/internal/logio"
	"tidewater/internal/record"
	"tidewater/internal/testwait"
	"tidewater/internal/topicconfig"
)

// slowNetwork connects brokers 1 to 3. It loses the records of partitions below slow, but not the
// heartbeats of their leaders, as if the disks of their followers did not answer.
type slowNetwork struct {
	slow  int32
	mu    sync.Mutex
	hosts map[int32]*multiraft.Host
}

func (n *slowNetwork) Send(messages []multiraft.Message) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, m := range messages {
		lost := false
		for _, e := range m.Entries {
			lost = lost || m.Type == raftpb.MsgApp && len(e.Data) > 0 && m.Group.Partition < n.slow
		}
		if h := n.hosts[m.Node]; h != nil && !lost {
			h.Receive([]multiraft.Message{m})
		}
	}
}

// logOnly is a replica that only keeps its Raft log.
type logOnly struct{ multiraft.StateMachine }

func (logOnly) Append(multiraft.Entry) error   { return nil }
func (logOnly) Truncate(record.Index)          {}
func (logOnly) Replicated(record.Index)        {}
func (logOnly) CommittedByOthers(record.Index) {}
func (logOnly) Commit(record.Index)            {}
func (logOnly) Lead(multiraft.Leadership)      {}
func (logOnly) Stopped(error)                  {}

// A client writes to hundreds of partitions whose followers do not answer, until it gets no more
// room. Another client's records, in partitions whose followers answer, are committed without a
// wait. So are those of the broker itself.
func TestGreedyClientLeavesRoomForUncommittedRecords(t *testing.T) {
	// With a real clock, a pause of the machine makes leaders refuse appends, or elects other ones.
	synctest.Test(t, greedyClientLeavesRoom)
}

func greedyClientLeavesRoom(t *testing.T) {
	const slow, healthy, size = 300, 8, 128 << 10
	network := &slowNetwork{slow: slow, hosts: map[int32]*multiraft.Host{}}
	quiet := slog.New(slog.DiscardHandler)
	pools := memory.New(memory.TotalMin, nil)
	budget := newBudget(pools)
	var parts []*partition.Partition
	var dirs *Dirs // of the first broker
	for node := int32(1); node <= 3; node++ {
		d := &Dir{Path: t.TempDir(), Disk: disk.NewMem(0)}
		ds, err := OpenDirs(DirsConfig{Node: node, Memory: pools, Transport: network, Flushed: func(string, time.Duration) {}, Log: quiet}, []*Dir{d})
		if err != nil {
			t.Fatal(err)
		}
		if err := ds.Start(); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = d.Host.Close(); _ = ds.CloseJournals() })
		if node == 1 {
			dirs = ds
		}
		network.mu.Lock()
		network.hosts[node] = d.Host
		network.mu.Unlock()
		groups := make([]multiraft.GroupConfig, slow+healthy)
		for i := range groups {
			g := &groups[i]
			*g = multiraft.GroupConfig{
				ID: record.PartitionID{Topic: record.TopicID{1}, Partition: int32(i)}, Replica: uint64(node),
				Voters: []uint64{1, 2, 3}, StateMachine: logOnly{},
				NodeOf: func(r uint64) (int32, bool) { return int32(r), true }, Order: func() []uint64 { return []uint64{1, 2, 3} },
			}
			if node > 1 {
				continue
			}
			p, err := partition.Open(partition.Config{
				ID: g.ID, Topic: "t", Identity: segment.Identity{Partition: g.ID}, Host: partition.OnHost(d.Host), FS: d.Disk, Dir: g.ID.String(),
				Settings: topicconfig.Defaults(), Budget: budget, Now: time.Now, Log: quiet,
			})
			if err != nil {
				t.Fatal(err)
			}
			parts, g.StateMachine, g.Sum = append(parts, p), p.StateMachine(), partition.Sum
		}
		for _, err := range d.Host.StartAll(groups) {
			if err != nil {
				t.Fatal(err)
			}
		}
	}
	for _, p := range parts {
		for end := time.Now().Add(testwait.Max); !p.Leadership().Ready; time.Sleep(time.Millisecond) {
			if time.Now().After(end) {
				t.Fatal("the first broker does not lead")
			}
		}
	}

	batch := func(size int) record.Batch {
		b := record.Builder{}
		b.Add(time.Now().UnixMilli(), nil, make([]byte, size))
		built, err := b.Build(0)
		if err != nil {
			t.Fatal(err)
		}
		return built
	}
	// fill appends to all slow partitions as this client, and returns how many had room.
	fill := func(c fair.Client) int {
		var taken atomic.Int32
		for _, p := range parts[:slow] {
			p.Append(logio.AppendRequest{Batch: batch(size), Acks: logio.AcksLeader, Client: c, Done: func(r logio.AppendResult) {
				if r.Err == nil {
					taken.Add(1)
				}
			}})
		}
		// The shards have run the appends when they have run a later task.
		for _, p := range parts[:slow] {
			ran := make(chan struct{})
			if err := dirs.all[0].Host.Do(p.ID(), func(*multiraft.Group) { close(ran) }); err != nil {
				t.Fatal(err)
			}
			<-ran
		}
		return int(taken.Load())
	}
	served := func(who string, r logio.AppendRequest) {
		t.Helper()
		for _, p := range parts[slow:] {
			done := make(chan error, 1)
			r.Batch, r.Acks, r.Done = batch(size), logio.AcksAll, func(r logio.AppendResult) { done <- r.Err }
			p.Append(r)
			if err := <-done; err != nil {
				t.Fatalf("%s: %v", who, err)
			}
		}
	}
	client := func(n int) fair.Client {
		return fair.Client{Address: netip.AddrFrom4([4]byte{10, 0, 0, byte(n)}), User: fmt.Sprint("user ", n)}
	}
	if n := fill(client(1)); n < 100 || n == slow {
		t.Errorf("a client alone has room in %d partitions", n)
	}
	served("another client", logio.AppendRequest{Client: client(2)})
	for n := 3; fill(client(n)) > 0; n++ {
	}
	admin := client(0)
	admin.Admin = true
	served("an administrator", logio.AppendRequest{Client: admin})
	served("a coordinator", logio.AppendRequest{Internal: true})
}
