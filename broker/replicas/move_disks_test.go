package replicas

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"tidewater/broker/log/journal"
	"tidewater/broker/log/multiraft"
	"tidewater/broker/log/partition"
	"tidewater/broker/log/segment"
	"tidewater/broker/replicas/datadir"
	"tidewater/broker/replicas/dirmove"
	"tidewater/internal/disk"
	"tidewater/internal/logio"
	"tidewater/internal/record"
	"tidewater/internal/testwait"
	"tidewater/internal/topicconfig"
)

// twoDisks is one replica, alone in its group, on one of two disks in memory, with
// real journals and loops.
type twoDisks struct {
	t      *testing.T
	mem    [2]*disk.Mem
	dirs   *Dirs
	h      *Replica
	budget *partition.Budget

	// cutting stops both disks while they are cloned. What follows from a write on
	// one of them is in the clone of the other only if that write is.
	cutting sync.Mutex
	cuts    []powerCut // a power cut before each change of a disk, while not nil
	acked   []record.Offset
}

// powerCut is what one leaves.
type powerCut struct {
	mem   [2]*disk.Mem
	acked int
	call  string
}

var movedID = record.PartitionID{Topic: record.TopicID{7}, Partition: 3}

const movedFolder = datadir.PartitionsDir + "/t-3"

func openDisks(t *testing.T, mem [2]*disk.Mem, slow ...func(disk.Call)) (*twoDisks, error) {
	w := &twoDisks{t: t, mem: mem, budget: partition.NewBudget(1<<30, 1<<20)}
	quiet := slog.New(slog.DiscardHandler)
	dirs, recovered := make([]*Dir, 2), make([][]journal.Group, 2)
	for i := range dirs {
		fsys := disk.NewFault(mem[i])
		fsys.Before(func(c disk.Call) {
			w.before(i, c)
			for _, wait := range slow {
				wait(c)
			}
		})
		dirs[i] = &Dir{Path: fmt.Sprint("disk ", i), ID: datadir.DiskID{byte(i + 1)}, Disk: fsys}
		j, groups, err := journal.Open(journal.Config{FS: fsys, Dir: datadir.JournalDir, FileBytes: 64 << 10, FirstBytes: 64 << 10, Log: quiet})
		if err != nil {
			return nil, err
		}
		dirs[i].journal, recovered[i] = j, groups
	}
	came, err := dirmove.Recover(movable(dirs), recovered)
	if err != nil {
		return nil, err
	}
	if w.dirs, err = newDirs(dirs, recovered); err != nil {
		return nil, err
	}
	w.dirs.interrupted = came
	for i, d := range dirs {
		if d.Host, err = multiraft.Open(multiraft.Config{Node: 1, Journal: d.journal, Recovered: recovered[i], Log: quiet}); err != nil {
			return nil, err
		}
	}
	if err := endMoves(dirs, came); err != nil {
		return nil, err
	}
	t.Cleanup(func() { _ = w.dirs.Close() })
	return w, w.start()
}

// start opens the replica where it lies.
func (w *twoDisks) start() error {
	d := w.dirs.of(movedID)
	if d == nil {
		d = w.dirs.all[0]
		w.dirs.move(movedID, d)
	}
	return w.startIn(d, movedID, movedFolder)
}

// startIn opens a replica, which becomes w.h.
func (w *twoDisks) startIn(d *Dir, id record.PartitionID, folder string) error {
	settings := topicconfig.Defaults()
	settings.SegmentBytes = 12 << 10
	cfg := partition.Config{
		ID: id, Topic: "t", Identity: segment.Identity{Partition: id}, Host: partition.OnHost(d.Host), FS: d.Disk, Dir: folder,
		Settings: settings, Budget: w.budget, Now: time.Now, Log: slog.New(slog.DiscardHandler),
	}
	if g, ok := d.Host.Recovered(id); ok {
		cfg.Mark = &g.Mark
	}
	p, err := partition.Open(cfg)
	if err != nil {
		return err
	}
	w.h = &Replica{Partition: p, Topic: "t", number: id.Partition, ReplicaID: 5, on: d, folder: folder}
	if err := d.Host.Start(multiraft.GroupConfig{ID: id, Replica: 5, StateMachine: p.StateMachine(), Sum: partition.Sum}); err != nil {
		return err
	}
	for end := time.Now().Add(testwait.Max); !p.Leadership().Ready; time.Sleep(time.Millisecond) {
		if time.Now().After(end) {
			return errors.New("the replica does not lead")
		}
	}
	return nil
}

// before notes what a power cut would leave now.
func (w *twoDisks) before(i int, c disk.Call) {
	if !c.Changes() {
		return
	}
	w.cutting.Lock()
	defer w.cutting.Unlock()
	if w.cuts == nil {
		return
	}
	rng := rand.New(rand.NewPCG(uint64(len(w.cuts)), 3))
	w.cuts = append(w.cuts, powerCut{mem: [2]*disk.Mem{w.mem[0].CrashClone(rng), w.mem[1].CrashClone(rng)},
		acked: len(w.acked), call: fmt.Sprintf("disk %d, %s of %s", i, c.Op, c.Name)})
}

// send appends the record number n of an idempotent producer and returns its offset.
func (w *twoDisks) send(n int) (record.Offset, error) {
	done := make(chan logio.AppendResult, 1)
	batch := record.Builder{Producer: &record.Producer{ID: 9, Sequence: int32(n)}}
	batch.Add(time.Now().UnixMilli(), nil, fmt.Appendf(nil, "record %d %s", n, strings.Repeat("x", 900)))
	b, err := batch.Build(0)
	if err != nil {
		return 0, err
	}
	w.h.Append(logio.AppendRequest{Batch: b, Acks: logio.AcksAll, Done: func(r logio.AppendResult) { done <- r }})
	r := <-done
	return r.BaseOffset, r.Err
}

func (w *twoDisks) more(n int) {
	w.t.Helper()
	for range n {
		at, err := w.send(len(w.acked))
		if err != nil {
			w.t.Fatal(err)
		}
		w.cutting.Lock()
		w.acked = append(w.acked, at)
		w.cutting.Unlock()
	}
}

// begin begins a move to the other disk.
func (w *twoDisks) begin() *dirmove.Move {
	to := w.dirs.all[0]
	if w.h.on == to {
		to = w.dirs.all[1]
	}
	return dirmove.New(dirmove.Config{Partition: w.h.Partition, Folder: movedFolder, From: w.h.on.movable(), To: to.movable(),
		Broker: &movingOnDisks{w, to}, Stopping: func() bool { return false }})
}

// movingOnDisks implements dirmove.Broker.
type movingOnDisks struct {
	w  *twoDisks
	to *Dir
}

func (*movingOnDisks) Runs() bool          { return true }
func (*movingOnDisks) TransferLeadership() {}
func (*movingOnDisks) Unregister() bool    { return true }
func (*movingOnDisks) Register()           {}
func (*movingOnDisks) Halted()             {}
func (m *movingOnDisks) Reopen(moved bool) {
	if moved {
		m.w.dirs.move(movedID, m.to)
	}
	if err := m.w.start(); err != nil {
		m.w.t.Fatal(err)
	}
}

// step makes the next step of a move, after the pause that it asks for.
func step(ctx context.Context, m *dirmove.Move) (done bool, err error) {
	again, done, err := m.Step(ctx)
	time.Sleep(again)
	return done, err
}

// move brings the replica to the other disk, appending while it is copied.
func (w *twoDisks) move() {
	w.t.Helper()
	if err := w.moveWith(5); err != nil {
		w.t.Fatal(err)
	}
}

// moveWith appends n records between the steps of a move.
func (w *twoDisks) moveWith(n int) error {
	m := w.begin()
	for {
		done, err := step(w.t.Context(), m)
		if done {
			return err
		}
		w.more(n)
	}
}

// check fails unless every acked record is there once, in order, and a producer who
// sends the last one again is answered with its offset.
func (w *twoDisks) check(acked []record.Offset) error {
	var values []string
	for at := record.Offset(0); ; {
		res, err := w.h.Read(w.t.Context(), logio.ReadRequest{Offset: at, BytesMax: 1 << 20, MinOne: true, CurrentEpoch: -1})
		if err != nil {
			return err
		}
		if len(res.Batches) == 0 {
			break
		}
		for _, b := range res.Batches {
			if err := record.Batch(b).Check(); err != nil {
				return err
			}
			values = append(values, fmt.Sprint(record.Batch(b).BaseSequence()))
			at = record.Batch(b).NextOffset()
		}
	}
	for i := range values {
		if values[i] != fmt.Sprint(i) {
			return fmt.Errorf("record %d holds number %s", i, values[i])
		}
	}
	if len(values) < len(acked) || len(values) > len(acked)+1 {
		return fmt.Errorf("%d records are there, %d were acked", len(values), len(acked))
	}
	if n := len(acked) - 1; n >= 0 {
		if at, err := w.send(n); err != nil || at != acked[n] {
			return fmt.Errorf("record %d again is at %d, %v; it was at %d", n, at, err, acked[n])
		}
	}
	return nil
}

// Shows that a replica which moves between two disks, and back, is in one place
// after a power cut before any write, sync or rename of either: with all that was
// acked, once, and fit to move again.
func TestMovingReplicaSurvivesPowerCutAnywhere(t *testing.T) {
	t.Parallel()
	w, err := openDisks(t, [2]*disk.Mem{disk.NewMem(0), disk.NewMem(0)})
	if err != nil {
		t.Fatal(err)
	}
	w.more(30)
	if err := w.h.WriteSegments(t.Context(), false); err != nil {
		t.Fatal(err)
	}
	w.cutting.Lock()
	w.cuts = []powerCut{}
	w.cutting.Unlock()
	w.move()
	w.move()
	w.cutting.Lock()
	cuts := w.cuts
	w.cuts = nil
	w.cutting.Unlock()
	if err := w.check(w.acked); err != nil {
		t.Fatal(err)
	}
	if len(cuts) < 100 {
		t.Errorf("%d cuts: the test tests nothing", len(cuts))
	}
	at := map[string]int{}
	for i, c := range cuts {
		after, err := openDisks(t, c.mem)
		if err == nil {
			at[after.h.on.Path]++
			err = after.check(w.acked[:c.acked])
		}
		if err == nil && i%4 == 0 {
			after.acked = slices.Clone(w.acked[:c.acked])
			values, _ := after.h.Marks()
			for len(after.acked) < int(values.HighWatermark) { // on disk without its answer
				after.acked = append(after.acked, record.Offset(len(after.acked)))
			}
			after.move()
			err = after.check(after.acked)
		}
		if err != nil {
			t.Errorf("power cut %d, before %s: %v", i, c.call, err)
		}
		if after != nil {
			_ = after.dirs.Close()
		}
	}
	if len(at) != 2 {
		t.Errorf("after power cuts the replica was %v", at)
	}
}

// Shows that an older copy of a disk is not taken for the replica that left it.
func TestOlderCopyOfWhatMovedIsRefused(t *testing.T) {
	t.Parallel()
	w, err := openDisks(t, [2]*disk.Mem{disk.NewMem(0), disk.NewMem(0)})
	if err != nil {
		t.Fatal(err)
	}
	w.more(3)
	rng := rand.New(rand.NewPCG(1, 1))
	older := w.mem[0].CrashClone(rng)
	w.more(3)
	for m := w.begin(); w.h.on == w.dirs.all[0]; {
		if done, err := step(t.Context(), m); done {
			t.Fatalf("the move has ended: %v", err)
		}
	}
	_, err = openDisks(t, [2]*disk.Mem{older, w.mem[1].CrashClone(rng)})
	if err == nil || !strings.Contains(err.Error(), "older copy") {
		t.Errorf("with an older copy: %v", err)
	}
	again, err := openDisks(t, [2]*disk.Mem{w.mem[0].CrashClone(rng), w.mem[1].CrashClone(rng)})
	if err != nil {
		t.Fatal(err)
	}
	if err := again.check([]record.Offset{0, 1, 2, 3, 4, 5}); err != nil || again.h.on.Path != "disk 1" {
		t.Errorf("on %s: %v", again.h.on.Path, err)
	}
}

// Shows that a disk which moved replicas leave, and that cannot remove their files, does
// not keep the broker from starting once they have left the other disk, too.
func TestMovedReplicaLeavesThoughItsOldFilesStay(t *testing.T) {
	t.Parallel()
	for _, back := range []bool{false, true} {
		w, err := openDisks(t, [2]*disk.Mem{disk.NewMem(0), disk.NewMem(0)})
		if err != nil {
			t.Fatal(err)
		}
		w.more(3)
		bad := w.dirs.all[0].Disk.(*disk.Fault)
		bad.Add(disk.Rule{When: func(c disk.Call) bool { return c.Op == disk.OpRemoveAll }, Err: errors.New("the disk is read only")})
		if err := w.moveWith(0); err == nil {
			t.Error("that files stay is not told")
		}
		bad.Clear()
		if back {
			w.move()
		} else if err := errors.Join(w.dirs.remove(movedID), w.h.Remove(), w.dirs.all[1].Host.Forget(movedID)); err != nil {
			t.Fatal(err)
		}
		rng := rand.New(rand.NewPCG(1, 1))
		again, err := openDisks(t, [2]*disk.Mem{w.mem[0].CrashClone(rng), w.mem[1].CrashClone(rng)})
		if err != nil {
			t.Fatalf("moved back %v: %v", back, err)
		}
		if back {
			if err := again.check(w.acked); err != nil || again.h.on.Path != "disk 0" {
				t.Errorf("on %s: %v", again.h.on.Path, err)
			}
		}
	}
}

// A start that finds very many unfinished moves must not do their syncs one after the other.
func TestStartWithManyMovesUnderWay(t *testing.T) {
	t.Parallel()
	mem := [2]*disk.Mem{disk.NewMem(0), disk.NewMem(0)}
	const moves = 500
	var syncing, most atomic.Int32
	for i := range moves {
		a := dirmove.NewIntentFile(record.PartitionID{Topic: record.TopicID{9}, Partition: int32(i)},
			fmt.Sprint(datadir.PartitionsDir, "/many-", i), datadir.DiskID{1})
		if err := a.Write(mem[1]); err != nil {
			t.Fatal(err)
		}
	}
	// A crash may also leave a file under its temporary name.
	if f, err := mem[1].Create(datadir.ArrivalsDir + "/half.json.new"); err != nil || f.Close() != nil {
		t.Fatal(err)
	}
	_, err := openDisks(t, mem, func(c disk.Call) {
		if c.Op == disk.OpSyncDir {
			for n := syncing.Add(1); ; {
				if old := most.Load(); n <= old || most.CompareAndSwap(old, n) {
					break
				}
			}
			time.Sleep(10 * time.Millisecond)
			syncing.Add(-1)
		}
	})
	if err != nil {
		t.Fatal(err)
	}
	if most.Load() < 4 {
		t.Errorf("at most %d syncs ran at the same time", most.Load())
	}
	if left, err := mem[1].List(datadir.ArrivalsDir); err != nil || len(left) > 0 {
		t.Errorf("%d arrivals are left, %v", len(left), err)
	}
}

// Shows that a replica can leave a disk that is full: that is what moves are for.
func TestReplicaLeavesAFullDisk(t *testing.T) {
	t.Parallel()
	w, err := openDisks(t, [2]*disk.Mem{disk.NewMem(0), disk.NewMem(0)})
	if err != nil {
		t.Fatal(err)
	}
	w.more(20)
	w.mem[0].SetCapacity(1)
	if err := w.moveWith(0); err != nil {
		t.Fatal(err)
	}
	w.more(5)
	if err := w.check(w.acked); err != nil {
		t.Error(err)
	}
}

// Shows that a broker can end while a replica is to move from a disk that stands still.
func TestBrokerEndsWhileAReplicaIsHalted(t *testing.T) {
	t.Parallel()
	w, err := openDisks(t, [2]*disk.Mem{disk.NewMem(0), disk.NewMem(0)})
	if err != nil {
		t.Fatal(err)
	}
	hold := make(chan struct{})
	defer close(hold)
	if err := w.dirs.Do(movedID, func(*multiraft.Group) { <-hold }); err != nil {
		t.Fatal(err)
	}
	broker, end := context.WithCancel(t.Context())
	halted := make(chan error, 1)
	go func() {
		_, err := haltable{w.h.on.Host, broker}.Halt(movedID)
		halted <- err
	}()
	end()
	select {
	case <-halted:
	case <-time.After(testwait.Max):
		t.Error("it waits for the disk, and the broker for it")
	}
}

// A replica that was removed from the broker while it moved is not moved again by the next start.
func TestStartDoesNotMoveARemovedReplica(t *testing.T) {
	t.Parallel()
	mem := [2]*disk.Mem{disk.NewMem(0), disk.NewMem(0)}
	a := dirmove.NewIntentFile(record.PartitionID{Topic: record.TopicID{9}}, datadir.PartitionsDir+"/removed-0", datadir.DiskID{1})
	if err := a.Write(mem[1]); err != nil {
		t.Fatal(err)
	}
	w, err := openDisks(t, mem)
	if err != nil {
		t.Fatal(err)
	}
	moves := newMoves(&Set{dirs: w.dirs})
	moves.resume()
	if n := moves.Unfinished(); n != 0 {
		t.Errorf("%d moves are queued", n)
	}
}

// A canceled move does not halt the replica once more: clients notice each halt.
func TestCanceledMoveDoesNotHaltTheReplica(t *testing.T) {
	t.Parallel()
	w, err := openDisks(t, [2]*disk.Mem{disk.NewMem(0), disk.NewMem(0)})
	if err != nil {
		t.Fatal(err)
	}
	w.more(3)
	m, running := w.begin(), w.h.Partition
	ctx, cancel := context.WithCancel(t.Context())
	for range 2 { // prepare, copy
		if done, err := step(ctx, m); done || err != nil {
			t.Fatal(done, err)
		}
	}
	cancel()
	for done := false; !done; {
		if done, err = step(ctx, m); done && !errors.Is(err, context.Canceled) {
			t.Errorf("the move ends with: %v", err)
		}
	}
	if w.h.Partition != running {
		t.Error("the replica was halted and opened again")
	}
	w.more(1)
	if left, err := w.mem[1].List(movedFolder); err == nil && len(left) > 0 {
		t.Errorf("the canceled move has left %v", left)
	}
}

// A replica that is to move, not to move, and then to move after all, still does so if the broker
// restarts before its turn.
func TestRestartKeepsAMoveThatWasCanceledOnce(t *testing.T) {
	t.Parallel()
	w, err := openDisks(t, [2]*disk.Mem{disk.NewMem(0), disk.NewMem(0)})
	if err != nil {
		t.Fatal(err)
	}
	set := &Set{dirs: w.dirs}
	set.byID.Store(movedID, w.h)
	moves := newMoves(set)
	note := func() {
		for _, mv := range moves.list() {
			moves.writeArrival(mv)
		}
	}
	for _, to := range []int{1, 0, 1} {
		moves.enqueue(movedID, w.dirs.all[to])
		note()
	}
	canceled, ctx := moves.next(t.Context())
	if err := moves.move(t.Context(), ctx, canceled); err != nil {
		t.Fatal(err)
	}
	moves.dequeue(canceled)
	note()
	if arrivals, err := w.mem[1].List(datadir.ArrivalsDir); err != nil || len(arrivals) != 1 || moves.Unfinished() != 1 {
		t.Errorf("the next start would find %v, %v; %d moves are queued", arrivals, err, moves.Unfinished())
	}
}
