package multiraft

import (
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"tidewater/broker/log/journal"
	"tidewater/internal/disk"
	"tidewater/internal/testwait"
)

// A replica is being halted while its entries are on their way to the journal, and the disk turns
// out to be full. The replica must continue where it is. If it waited in a stopped state, nothing
// could free the space for which it waits.
func TestHaltGivesUpWithoutRoom(t *testing.T) {
	t.Parallel()
	mem := disk.NewMem(0)
	slow := disk.NewFault(mem)
	var stands atomic.Bool
	reached, pass := make(chan struct{}), make(chan struct{})
	slow.Before(func(c disk.Call) {
		if c.Op == disk.OpWrite && stands.CompareAndSwap(true, false) {
			close(reached)
			<-pass
		}
	})
	j, _, err := journal.Open(journal.Config{FS: slow, Dir: "journal", FileBytes: 64 << 10, FirstBytes: 64 << 10})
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
	propose := func(n int) {
		t.Helper()
		if err := h.Do(id, func(g *Group) {
			for range n {
				if _, err := g.Propose(make([]byte, 8<<10)); err != nil {
					t.Error(err)
				}
			}
		}); err != nil {
			t.Fatal(err)
		}
	}
	stands.Store(true)
	propose(1)
	<-reached
	propose(40)
	halted := make(chan error, 1)
	go func() {
		_, err := h.Halt(id)
		halted <- err
	}()
	time.Sleep(50 * time.Millisecond)
	mem.SetCapacity(1)
	close(pass)
	select {
	case err := <-halted:
		if !errors.Is(err, ErrFull) {
			t.Fatalf("without room: %v", err)
		}
	case <-time.After(testwait.Max):
		mem.SetCapacity(1 << 30)
		t.Fatal("it waits for room, and the replica is nowhere")
	}
	mem.SetCapacity(1 << 30)
	for at := range m.commits {
		if at >= 42 {
			break
		}
	}
	halt, err := h.Halt(id)
	if err != nil {
		t.Fatal(err)
	}
	if last := int(halt.Mark.Index) + len(halt.Entries); last != 42 {
		t.Errorf("it ends at %d", last)
	}
}
