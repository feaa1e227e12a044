package journal

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"

	"tidewater/internal/disk"
	"tidewater/internal/record"
)

// errPowerCut is the value with which the fault disk panics.
var errPowerCut = errors.New("power cut")

// history writes random data to a journal and cuts the power at a random write or sync. After each
// cut, replay must return a state between the last flushed and the last appended write.
type history struct {
	t     testing.TB
	cfg   Config
	mem   *disk.Mem
	fault *disk.Fault
	rng   *rand.Rand
	d     driver

	j      *Journal
	states []model // states[0] is flushed; each later state has one more write
	fulls  int     // how often the disk was full
	// relocated counts how often a group's entries were written again.
	relocated  int
	largeBytes int64 // Config.LargeBytes; 0 for no shared files
}

// beside is Config.Beside as a broker sets it.
func beside(fn func()) (wait func()) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		fn()
	}()
	return func() { <-done }
}

func newHistory(t testing.TB, seed uint64) *history {
	rng := rand.New(rand.NewPCG(seed, 1))
	mem := disk.NewMem(0)
	h := &history{t: t, mem: mem, fault: disk.NewFault(mem), rng: rng,
		d: driver{rng: rng, truth: model{}, bytesMax: 3000}, states: []model{{}}}
	h.cfg = small(h.fault)
	// Half of the histories run without a salt: only attacks require it.
	if h.cfg.Salt = nil; seed%2 == 0 {
		h.cfg.Salt = rng.Uint64
	}
	if seed%3 == 0 {
		h.cfg.Beside = beside
	}
	return h
}

// cutAfter allows n more changes of the disk and cuts the power at the next one.
func (h *history) cutAfter(n int) {
	h.fault.Before(func(c disk.Call) {
		if !c.Changes() {
			return
		}
		if n--; n < 0 {
			panic(errPowerCut)
		}
	})
}

// alive runs do until it ends or the power is cut.
func (h *history) alive(do func()) (whole bool) {
	defer func() {
		if p := recover(); p != nil {
			if p != any(errPowerCut) {
				panic(p)
			}
		}
	}()
	do()
	return true
}

// open replays the journal and checks the result. The power can be cut here, too.
func (h *history) open() error {
	cfg := h.cfg
	if h.largeBytes > 0 {
		cfg = withSharing(cfg, h.largeBytes)
	}
	j, groups, err := Open(cfg)
	if err != nil {
		return err
	}
	h.j = j
	diff := ""
	for i := len(h.states) - 1; i >= 0; i-- {
		if diff = h.states[i].equal(groups); diff == "" {
			h.d.truth, h.states = h.states[i].clone(), []model{h.states[i]}
			return nil
		}
	}
	return fmt.Errorf("replay gave none of %d states it could give; against the flushed one: %s", len(h.states), diff)
}

// run writes until the power is cut, at most the given number of writes.
func (h *history) run(writes, groups int) error {
	for range writes {
		w := h.d.write(groups)
		err := h.append(w)
		if errors.Is(err, ErrFull) {
			h.fulls++
			err = h.relieve(groups)
		}
		if err != nil {
			return err
		}
		if h.rng.IntN(5) == 0 {
			if err := h.j.Flush(); err != nil {
				return err
			}
			h.states = h.states[len(h.states)-1:]
		}
		if h.rng.IntN(5) == 0 {
			if err := h.relocate(groups); err != nil {
				return err
			}
		}
		if h.rng.IntN(5) == 0 {
			if _, err := h.j.Prepare(); err != nil && !errors.Is(err, ErrFull) {
				return err
			}
		}
	}
	return nil
}

// carry writes the entries of a group again that keeps the oldest file in use. This does not change
// the state.
func (h *history) relocate(groups int) error {
	ids := append(h.j.Pinning(1), testID(h.rng.IntN(groups)))
	relocated, err := h.j.Relocate(ids[0], h.d.truth[ids[0]].Entries)
	if relocated {
		h.relocated++
	}
	return err
}

// append records the new state before the call, because the power can be cut after the write has
// reached the disk.
func (h *history) append(w Write) error {
	before := h.d.truth.clone()
	known := len(h.states)
	// Large entries divide a write into several records, of which a prefix may survive.
	for n := 1; h.largeBytes > 0 && n < len(w.Entries); n++ {
		prefix := before.clone()
		prefix.apply(Write{Group: w.Group, Mark: w.Mark, ConfState: w.ConfState, Entries: w.Entries[:n]})
		h.states = append(h.states, prefix)
	}
	h.d.truth.apply(w)
	h.states = append(h.states, h.d.truth.clone())
	err := h.j.Append(w)
	if err != nil {
		h.d.truth, h.states = before, h.states[:known]
	}
	return err
}

// relieve advances all marks, so that a full journal becomes empty.
func (h *history) relieve(groups int) error {
	for n := range groups {
		g := h.d.truth[testID(n)]
		if len(g.Entries) == 0 {
			continue
		}
		last := g.Entries[len(g.Entries)-1]
		hard := g.HardState
		hard.Commit = last.Index
		if err := h.append(Write{Group: g.ID, HardState: &hard, Mark: &CheckpointMark{Index: record.Index(last.Index), Term: last.Term}}); err != nil {
			return fmt.Errorf("a mark was refused: %w", err)
		}
	}
	return nil
}

// cut is one life of the process: open, write, lose power or be killed. After a power cut the disk
// loses unsynced data.
func (h *history) cut(writes, groups, changes int) error {
	var failed error
	h.cutAfter(changes)
	whole := h.alive(func() {
		if failed = h.open(); failed == nil {
			failed = h.run(writes, groups)
		}
	})
	h.fault.Before(nil)
	if whole && failed != nil {
		return failed
	}
	// When the process is killed, the next one can read everything that was written, synced or not. A
	// power cut after that must not remove what the next process has read.
	if h.rng.IntN(3) > 0 {
		h.mem.Crash(h.rng)
	}
	return nil
}

// The power is cut at any write or sync, and any of the unsynced sectors survive. Everything
// flushed is there, nothing else appears, and replaced entries stay replaced. Each seed covers
// several lives, so that torn tails are torn again.
func TestPowerCutAtAnyPoint(t *testing.T) {
	seeds := uint64(100)
	if testing.Short() {
		seeds = 40
	}
	relocated := 0
	for seed := range seeds {
		h := newHistory(t, seed)
		for life := range 8 {
			changes := h.rng.IntN(60)
			if h.rng.IntN(4) == 0 {
				changes = 400
			}
			if err := h.cut(400, 5, changes); err != nil {
				t.Fatalf("seed %d, life %d, cut after %d changes: %v", seed, life, changes, err)
			}
		}
		relocated += h.relocated
	}
	if relocated < 500 {
		t.Fatalf("entries were relocated only %d times", relocated)
	}
}

// The same on a disk that is often full: marks are always accepted, and nothing flushed is lost.
func TestPowerCutOnAFullDisk(t *testing.T) {
	fulls := 0
	for seed := range uint64(15) {
		h := newHistory(t, seed)
		h.mem.SetCapacity(int64(220+h.rng.IntN(200)) << 10)
		for life := range 6 {
			err := h.cut(600, 5, 50+h.rng.IntN(600))
			if free, _ := h.mem.Free(); errors.Is(err, ErrFull) && free < fileBytesMin {
				h.mem.SetCapacity(500 << 10) // no journal can start on a disk as full as this one
				err = nil
			}
			if err != nil {
				t.Fatalf("seed %d, life %d: %v", seed, life, err)
			}
		}
		fulls += h.fulls
	}
	if fulls < 25 {
		t.Fatalf("full only %d times", fulls)
	}
}

// One fixed history is cut at each of its points, one after another.
func TestPowerCutAtEveryPoint(t *testing.T) {
	step := 3
	if testing.Short() {
		step = 13
	}
	for changes := 0; changes < 400; changes += step {
		h := newHistory(t, 7)
		for range 3 {
			if err := h.cut(250, 3, changes); err != nil {
				t.Fatalf("cut after %d changes: %v", changes, err)
			}
		}
	}
}
