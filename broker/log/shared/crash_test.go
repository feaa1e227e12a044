package shared_test

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"tidewater/broker/log/journal"
	"tidewater/broker/log/segment"
	"tidewater/broker/log/shared"
	"tidewater/internal/disk"
)

var errPowerCut, errDisk = errors.New("power cut"), errors.New("input/output error")

// life runs one process until the power is cut after so many changes of the disk, or a sync fails.
// It describes data that was lost, or returns "".
func (w *world) life(changes int) (lost string) {
	w.disk.Before(func(c disk.Call) {
		if c.Changes() {
			if changes--; changes < 0 {
				panic(errPowerCut)
			}
		}
	})
	defer func() {
		if p := recover(); p != nil && p != any(errPowerCut) {
			panic(p)
		}
		w.disk.Before(nil)
		w.disk.Clear()
		// After a kill, the next process can read what was never synced.
		if w.rng.IntN(3) > 0 {
			w.mem.Crash(w.rng)
		}
	}()
	err := w.open()
	if err == nil {
		if lost = w.unreadable(); lost != "" {
			return lost
		}
	}
	for err == nil || errors.Is(err, disk.ErrFull) && w.logs[0] != nil && !errors.Is(err, segment.ErrDead) {
		if changes--; changes < 0 {
			return w.unreadable()
		}
		err = w.step()
	}
	if errors.Is(err, errDisk) || errors.Is(err, journal.ErrDead) || errors.Is(err, disk.ErrFull) {
		return ""
	}
	return err.Error()
}

// lives runs several processes on one disk, and calls before ahead of each. It describes the first
// loss of data, or returns "".
func (w *world) lives(before func()) string {
	for life := range 10 {
		before()
		if lost := w.life(w.rng.IntN([...]int{40, 900}[life%2])); lost != "" {
			return fmt.Sprintf("life %d: %s", life, lost)
		}
	}
	return ""
}

// The power is cut at any change of the disk. Every batch stays readable until retention removes
// it. When all segments are gone, no released file stays.
func TestPowerCutsLoseNeitherBatchesNorSpace(t *testing.T) {
	for seed := range uint64(20) {
		w := newWorld(t, seed)
		if lost := w.lives(func() {}); lost != "" {
			t.Fatalf("seed %d: %s", seed, lost)
		}
		w.must(w.open())
		w.mustRead()
		w.must(w.mem.RemoveAll("partitions"))
		w.must(w.sweep(time.Minute, true))
		if names, _ := w.released(); len(names) > 0 {
			t.Fatalf("seed %d: %v stay without a segment", seed, names)
		}
	}
}

// A sync fails and loses what it should have made durable, while that can still be read.
func TestFailedSyncsLoseNoBatch(t *testing.T) {
	for seed := range uint64(20) {
		w := newWorld(t, seed)
		lost := w.lives(func() {
			left := 10 + w.rng.IntN(100)
			w.disk.Add(disk.Rule{Times: 1, Err: errDisk, LoseWrites: true, When: func(c disk.Call) bool {
				if c.Op == disk.OpSync {
					left--
				}
				return left == 0 && c.Op == disk.OpSync
			}})
		})
		if lost != "" {
			t.Fatalf("seed %d: %s", seed, lost)
		}
	}
}

// The disk is often full. That loses nothing, and never kills the journal.
func TestFullDiskLosesNoBatch(t *testing.T) {
	fulls := 0
	for seed := range uint64(10) {
		w := newWorld(t, seed)
		w.must(w.open())
		for n := range 1500 {
			if n%100 == 0 {
				w.mem.SetCapacity(int64(6+w.rng.IntN(14)) * fileBytes)
			}
			if err := w.step(); errors.Is(err, disk.ErrFull) {
				fulls++
			} else if err != nil {
				t.Fatalf("seed %d: %v", seed, err)
			}
		}
		w.mustRead()
		// With space, everything works again.
		w.mem.SetCapacity(1 << 30)
		w.must(errors.Join(w.flush(), w.writeSegments(0), w.writeSegments(1), w.writeSegments(2), w.flush()))
		w.fill(5)
		w.mustRead()
	}
	if fulls < 100 {
		t.Errorf("the disk was full only %d times", fulls)
	}
}

// The power cuts find planted faults.
func TestPlantedFaultsLoseBatches(t *testing.T) {
	for name, plant := range map[string]func(*world){
		"the journal reuses a shared file": func(w *world) { w.journalFault = journal.Fault{ReuseShared: true} },
		"a hole is too large":              func(w *world) { w.sweepFault = shared.Fault{FreeNeighbor: true} },
		"the removal of a segment is not durable": func(w *world) {
			w.disk.Add(disk.Rule{Lie: true, When: func(c disk.Call) bool { return c.Op == disk.OpSyncDir && c.Name != "journal" && w.freeing }})
		},
	} {
		caught := false
		for seed := uint64(0); seed < 30 && !caught; seed++ {
			w := newWorld(t, seed)
			caught = w.lives(func() { plant(w) }) != ""
		}
		if !caught {
			t.Errorf("%s: not caught", name)
		}
	}
}
