package journal

import (
	"errors"
	"strings"
	"testing"

	"go.etcd.io/raft/v3/raftpb"

	"tidewater/internal/disk"
	"tidewater/internal/record"
)

// A failed write or sync is final: every later call fails, and the sync is not repeated.
func TestFailedFlushIsFinal(t *testing.T) {
	for _, op := range []disk.Op{disk.OpSync, disk.OpWrite} {
		t.Run(string(op), func(t *testing.T) {
			fault := disk.NewFault(disk.NewMem(0))
			j, _ := flushed(t, small(fault), 2)
			broken := errors.New("medium error")
			fault.Add(disk.Rule{When: func(c disk.Call) bool { return c.Op == op }, Times: 1, Err: broken})
			w := Write{Group: testID(0), Entries: []raftpb.Entry{entry(3, 1, 10)}}
			must(t, j.Append(w))
			err := j.Flush()
			if !errors.Is(err, ErrDead) || !strings.Contains(err.Error(), "medium error") {
				t.Fatalf("Flush: %v, expected ErrDead with its cause", err)
			}
			fault.Before(func(c disk.Call) {
				if c.Changes() {
					t.Errorf("%s %s after the failure", c.Op, c.Name)
				}
			})
			_, prepare := j.Prepare()
			for _, err := range []error{j.Flush(), j.Append(w), prepare, j.Close()} {
				if !errors.Is(err, ErrDead) {
					t.Fatalf("%v, expected ErrDead", err)
				}
			}
		})
	}
}

// Some devices (copy-on-write) can have no space for a block that was written before. Then the
// flush fails. That is not ErrFull, because part of the flush may have been written.
func TestFullDuringAFlushIsFinal(t *testing.T) {
	fault := disk.NewFault(disk.NewMem(0))
	cfg := small(fault)
	cfg.FirstBytes = cfg.FileBytes
	j, _ := flushed(t, cfg, 1)
	fault.Add(disk.Rule{When: func(c disk.Call) bool { return c.Op == disk.OpWrite }, Err: disk.ErrFull})
	must(t, j.Append(Write{Group: testID(0), Entries: []raftpb.Entry{entry(2, 1, 10)}}))
	if err := j.Flush(); !errors.Is(err, ErrDead) || errors.Is(err, ErrFull) {
		t.Fatalf("Flush: %v, expected ErrDead and not ErrFull", err)
	}
}

// fill appends until the journal refuses a write.
func fill(t *testing.T, j *Journal, truth model) {
	t.Helper()
	for i := uint64(len(truth[testID(0)].Entries) + 1); ; i++ {
		if i > 10000 {
			t.Fatal("the journal never gets full")
		}
		w := Write{Group: testID(0), Entries: []raftpb.Entry{entry(i, 1, 5000)}}
		err := j.Append(w)
		full, failed := j.Full()
		must(t, failed)
		if over := j.LiveBytes() >= j.cfg.LiveBytesMax; over != full {
			t.Fatalf("full is %t with %d live bytes", full, j.LiveBytes())
		}
		if errors.Is(err, ErrFull) {
			return
		}
		must(t, errors.Join(err, j.Flush()))
		truth.apply(w)
	}
}

// A full disk refuses only entries. What was flushed stays, and hard states and marks are accepted.
// When marks or the operator free space, entries are accepted again.
func TestFullDiskIsACleanErrorAndRecovers(t *testing.T) {
	for _, relief := range []string{"mark", "space"} {
		t.Run(relief, func(t *testing.T) {
			mem := disk.NewMem(400 << 10)
			cfg := small(mem)
			j, _ := mustOpen(t, cfg)
			truth := model{}
			fill(t, j, truth)
			names, err := mem.List(cfg.Dir)
			must(t, err)
			if len(names) != len(j.live)+len(j.free) {
				t.Fatalf("%d files on disk, %d known: a half-made one was left", len(names), len(j.live)+len(j.free))
			}
			votes := 0
			for ; ; votes++ {
				w := Write{Group: testID(1), HardState: &raftpb.HardState{Term: uint64(votes + 1), Vote: 2}}
				err := j.Append(w)
				if errors.Is(err, ErrFull) {
					break // the reserve is limited
				}
				must(t, errors.Join(err, j.Flush()))
				truth.apply(w)
			}
			if votes < 6 {
				t.Fatalf("only %d votes went through", votes)
			}
			if relief == "space" {
				mem.SetCapacity(4 << 20)
			} else {
				last := truth[testID(0)].Entries[len(truth[testID(0)].Entries)-1]
				w := Write{Group: testID(0), Mark: &CheckpointMark{Index: record.Index(last.Index), Term: last.Term}}
				must(t, errors.Join(j.Append(w), j.Flush()))
				truth.apply(w)
			}
			w := Write{Group: testID(2), Entries: []raftpb.Entry{entry(1, 1, 5000), entry(2, 1, 5000)}}
			must(t, errors.Join(j.Append(w), j.Flush()))
			truth.apply(w)
			kill(mem)
			_, groups := mustOpen(t, cfg)
			if diff := truth.equal(groups); diff != "" {
				t.Fatal(diff)
			}
		})
	}
}

// At LiveBytesMax the journal reports that it is full, and some way above it refuses entries.
// Pinning names the groups whose entries should go to segments. A group with uncommitted entries
// leaves the oldest file by appending them again.
func TestLiveBytesAreCapped(t *testing.T) {
	cfg := small(disk.NewMem(0))
	cfg.LiveBytesMax = 256 << 10
	j, _ := mustOpen(t, cfg)
	stuck := Write{Group: testID(3), Entries: []raftpb.Entry{entry(1, 1, 100)}}
	must(t, j.Append(stuck))
	truth := model{}
	fill(t, j, truth)
	if n := j.LiveBytes(); n > j.liveBytesEnd()+cfg.FileBytes {
		t.Fatalf("%d live bytes, the cap is %d", n, cfg.LiveBytesMax)
	}
	if ids := j.Pinning(10); len(ids) != 2 || ids[0] != testID(0) || ids[1] != testID(3) {
		t.Fatalf("pinning: %v", ids)
	}
	if ids := j.Pinning(1); len(ids) != 1 {
		t.Fatalf("at most one was asked for: %v", ids)
	}
	last := truth[testID(0)].Entries[len(truth[testID(0)].Entries)-1]
	must(t, j.Append(Write{Group: testID(0), Mark: &CheckpointMark{Index: record.Index(last.Index), Term: 1}}))
	if ids := j.Pinning(10); len(ids) != 1 || ids[0] != testID(3) {
		t.Fatalf("pinning: %v", ids)
	}
	must(t, j.Append(stuck))
	must(t, j.Append(Write{Group: testID(0), Entries: []raftpb.Entry{entry(last.Index+1, 1, 5000)}}))
	for more := true; more; {
		var err error
		more, err = j.Prepare()
		must(t, err)
	}
	if ids := j.Pinning(10); ids != nil || len(j.live) != 1 {
		t.Fatalf("pinning %v with %d live files", ids, len(j.live))
	}
}

// Mistakes of the caller are refused before the write has any effect, and do not harm the journal.
func TestMistakesAreRefused(t *testing.T) {
	cfg := small(disk.NewMem(0))
	j, _ := mustOpen(t, cfg)
	id := testID(0)
	truth := model{}
	w := Write{Group: id, Entries: []raftpb.Entry{entry(1, 1, 9), entry(2, 1, 9), entry(3, 2, 9)}, HardState: &raftpb.HardState{Term: 2, Commit: 2}}
	must(t, j.Append(w))
	truth.apply(w)
	w = Write{Group: id, Mark: &CheckpointMark{Index: 1, Term: 1}}
	must(t, j.Append(w))
	truth.apply(w)
	for name, w := range map[string]Write{
		"a gap":                        {Group: id, Entries: []raftpb.Entry{entry(5, 2, 1)}},
		"a gap inside":                 {Group: id, Entries: []raftpb.Entry{entry(4, 2, 1), entry(6, 2, 1)}},
		"below the mark":               {Group: id, Entries: []raftpb.Entry{entry(1, 2, 1)}},
		"mark goes back":               {Group: id, Mark: &CheckpointMark{Index: 0}},
		"mark of a committed other":    {Group: id, Mark: &CheckpointMark{Index: 2, Term: 9}},
		"mark too large":               {Group: id, Mark: &CheckpointMark{Index: 2, Term: 1, Data: make([]byte, MarkBytesMax+1)}},
		"entry too large":              {Group: id, Entries: []raftpb.Entry{entry(4, 2, int(cfg.FileBytes))}},
		"removal with parts":           {Group: id, Remove: true, HardState: &raftpb.HardState{}},
		"first entry without a mark":   {Group: testID(1), Entries: []raftpb.Entry{entry(7, 2, 1)}},
		"entry not above its own mark": {Group: id, Mark: &CheckpointMark{Index: 9, Term: 3}, Entries: []raftpb.Entry{entry(9, 3, 1)}},
	} {
		if err := j.Append(w); err == nil || errors.Is(err, ErrDead) || errors.Is(err, ErrFull) {
			t.Errorf("%s: %v", name, err)
		}
	}
	must(t, j.Flush())
	must(t, j.Close())
	_, groups := mustOpen(t, cfg)
	if diff := truth.equal(groups); diff != "" {
		t.Fatal(diff)
	}
}

// Files of another cluster and files in a newer format are refused, and the error names them.
func TestForeignFilesAreRefused(t *testing.T) {
	mem := disk.NewMem(0)
	cfg := small(mem)
	j, _ := flushed(t, cfg, 1)
	must(t, j.Close())
	other := cfg
	other.ClusterID = [16]byte{9}
	if _, _, err := Open(other); err == nil || !strings.Contains(err.Error(), "belongs to cluster 01020300") {
		t.Fatalf("another cluster: %v", err)
	}
	h := j.active().header
	block := make([]byte, disk.BlockBytes)
	h.put(block)
	block[8], block[10] = 9, 9
	resum(block)
	if _, err := decodeHeader(block); err == nil || errors.Is(err, errHeader) || !strings.Contains(err.Error(), "version 9") {
		t.Fatalf("a future version: %v", err)
	}
}

// A Write that is much larger than a file is split over several files.
func TestLargeWrites(t *testing.T) {
	mem := disk.NewMem(0)
	cfg := small(mem)
	cfg.FileBytes, cfg.LiveBytesMax = 2<<20, 64<<20
	j, _ := mustOpen(t, cfg)
	truth := model{}
	w := Write{Group: testID(0), HardState: &raftpb.HardState{Term: 1, Vote: 1, Commit: 5},
		ConfState: &raftpb.ConfState{Voters: []uint64{1}}, Mark: &CheckpointMark{Index: 2, Term: 1, Data: make([]byte, MarkBytesMax)}}
	for i := uint64(3); i < 20; i++ {
		w.Entries = append(w.Entries, entry(i, 1, 700_000))
	}
	w.Entries = append(w.Entries, entry(20, 1, int(j.entryBytesMax())-entryHeadBytes))
	must(t, errors.Join(j.Append(w), j.Flush()))
	truth.apply(w)
	if n := len(j.buf.b); n > bufferBytesMax {
		t.Fatalf("the buffer grew to %d", n)
	}
	kill(mem)
	_, groups := mustOpen(t, cfg)
	if diff := truth.equal(groups); diff != "" {
		t.Fatal(diff)
	}
}

// Validate returns all errors of a configuration at once. A closed journal returns ErrClosed.
func TestConfigurationAndClose(t *testing.T) {
	_, _, err := Open(Config{FileBytes: 5000, FirstBytes: 1 << 40, LiveBytesMax: 1})
	if err == nil {
		t.Fatal("opened")
	}
	for _, word := range []string{"no FS", "no Dir", "FileBytes 5000", "FirstBytes 1099511627776", "LiveBytesMax 1"} {
		if !strings.Contains(err.Error(), word) {
			t.Errorf("%q does not name %q", err, word)
		}
	}
	j, _ := flushed(t, small(disk.NewMem(0)), 1)
	must(t, j.Close())
	must(t, j.Close())
	_, prepare := j.Prepare()
	for _, err := range []error{j.Flush(), j.Append(Write{Group: testID(0), Remove: true}), prepare} {
		if !errors.Is(err, ErrClosed) {
			t.Errorf("after Close: %v", err)
		}
	}
}

// An operator restored an older copy of the data directory. The journal ends before a position that
// it once reached. Votes and acknowledged records may be missing, so it must not open.
func TestOlderCopyIsRefused(t *testing.T) {
	mem := disk.NewMem(0)
	cfg := small(mem)
	j, _ := mustOpen(t, cfg)
	must(t, j.Append(Write{Group: testID(0), Entries: []raftpb.Entry{entry(1, 1, 100)}}))
	must(t, j.Flush())
	kill(mem)
	cfg.EndMin = 1 << 30
	if _, _, err := Open(cfg); !errors.Is(err, ErrOlder) {
		t.Errorf("Open returned %v, want ErrOlder", err)
	}
}

// One write makes a file that is larger than LiveBytesMax. When its entries are released, the
// journal must leave that file, although the file still has room.
func TestOneLargeFileDoesNotKeepTheJournalFull(t *testing.T) {
	mem := disk.NewMem(0)
	cfg := small(mem)
	cfg.LiveBytesMax = 2 * cfg.FileBytes
	j, truth := flushed(t, cfg, 1)
	large := Write{Group: testID(0)}
	for i := range uint64(8) {
		large.Entries = append(large.Entries, entry(2+i, 1, int(cfg.FileBytes/2)))
	}
	write := func(w Write) {
		must(t, errors.Join(j.Append(w), j.Flush()))
		truth.apply(w)
	}
	write(large)
	write(Write{Group: testID(0), Mark: &CheckpointMark{Index: 9, Term: 1}})

	// Small writes use the large file again. Each is released at once.
	for i := uint64(10); i < 500; i++ {
		if full, err := j.Full(); full || err != nil {
			t.Fatalf("before entry %d, the journal is full with %d files and no entries: %v", i, len(j.live), err)
		}
		write(Write{Group: testID(0), Entries: []raftpb.Entry{entry(i, 1, 100)}})
		write(Write{Group: testID(0), Mark: &CheckpointMark{Index: record.Index(i), Term: 1}})
	}
	kill(mem)
	_, groups := mustOpen(t, cfg)
	if difference := truth.equal(groups); difference != "" {
		t.Error(difference)
	}
}

// On a full disk, essential entries of any size leave the space that marks and votes need.
func TestEssentialEntriesLeaveSpaceForMarks(t *testing.T) {
	for eighths := range int64(8) {
		mem := disk.NewMem(400 << 10)
		cfg := small(mem)
		j, _ := mustOpen(t, cfg)
		fill(t, j, model{})
		size, passed := int(j.entryBytesMax()/8*eighths)+100, uint64(0)
		for j.Append(Write{Group: testID(1), Essential: true, Entries: []raftpb.Entry{entry(passed+1, 1, size)}}) == nil {
			passed++
		}
		if eighths == 0 && passed == 0 || j.room() < j.kept(classEssential) {
			t.Errorf("%d entries of %d bytes have left %d bytes", passed, size, j.room())
		}
	}
}

func TestSecondSpareLeavesTheLastSpaceToSegments(t *testing.T) {
	mem := disk.NewMem(200 << 10)
	j, _ := flushed(t, small(mem), 3)
	if _, err := j.Prepare(); !errors.Is(err, ErrFull) || len(j.free) != 1 {
		t.Fatalf("on a nearly full disk: %d spare files, %v", len(j.free), err)
	}
	mem.SetCapacity(1 << 20)
	if _, err := j.Prepare(); err != nil || len(j.free) != spareGoal {
		t.Fatalf("with space: %d spare files, %v", len(j.free), err)
	}
}

func TestNewFileTakesLittleOfTheLastSpace(t *testing.T) {
	cfg := small(disk.NewMem(70 << 20))
	cfg.FileBytes, cfg.LiveBytesMax = 0, 0
	j, _ := mustOpen(t, cfg)
	j.active().size = FileBytesDefault
	if size := j.nextFileBytes(); size < 8<<20 || size > 9<<20 {
		t.Errorf("the next file has %d bytes", size)
	}
	if err := (&sharedFileWriter{j: j}).makeBlank(); !errors.Is(err, ErrFull) {
		t.Errorf("a shared file: %v", err)
	}
}

func TestTightDiskGetsFreeFilesBack(t *testing.T) {
	const size, files = 5 << 20, freeFilesTight + 1
	mem := disk.NewMem(1 << 30)
	cfg := small(mem)
	cfg.FileBytes, cfg.FirstBytes, cfg.LiveBytesMax = size, size, 0
	j, _ := mustOpen(t, cfg)
	for len(j.free) < files {
		must(t, j.create(size))
	}
	for _, free := range []int64{files, freeFilesTight, freeFilesTight} {
		if _, err := j.Prepare(); err != nil || j.Capacity() != (1+free)*size {
			t.Fatalf("%d bytes, want %d free files: %v", j.Capacity(), free, err)
		}
		mem.SetCapacity(7 * size)
	}
}

// A start releases as much space as one file takes. The controller's store needs a part of it.
func TestSpareFilesLeaveSpace(t *testing.T) {
	mem := disk.NewMem(1 << 30)
	cfg := small(mem)
	cfg.FirstBytes, cfg.LeaveBytes = cfg.FileBytes, cfg.FileBytes/2
	j, _ := mustOpen(t, cfg)
	mem.SetCapacity(j.Capacity() + cfg.FileBytes)
	if _, err := j.Prepare(); !errors.Is(err, ErrFull) {
		t.Errorf("a spare file: %v", err)
	}
	if err := j.replenish(1, classEntries); !errors.Is(err, ErrFull) {
		t.Errorf("a file for client data: %v", err)
	}
	must(t, j.replenish(1, classMark))
}
