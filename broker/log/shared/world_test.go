package shared_test

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"tidewater/broker/log/journal"
	"tidewater/broker/log/segment"
	"tidewater/broker/log/shared"
	"tidewater/internal/disk"
	"tidewater/internal/record"
)

const (
	partitions = 3
	fileBytes  = 128 << 10
	largeBytes = 6 << 10
)

// world is a journal, the segments of some partitions and a sweeper on one disk. It drives them as
// a broker does, without Raft: an entry is committed when it is flushed.
type world struct {
	t    *testing.T
	rng  *rand.Rand
	mem  *disk.Mem
	disk *disk.Fault
	now  time.Time
	// What is planted.
	journalFault journal.Fault
	sweepFault   shared.Fault
	freeing      bool // segments are being removed, or swept

	journal *journal.Journal
	store   *shared.Store
	sweeper *shared.Sweeper
	logs    [partitions]*segment.Log
	// entries are all that were ever appended, by partition; entry i has the index i+1. The first
	// flushed of them are durable, and retention may have removed the offsets below start.
	entries [partitions][]segment.Entry
	flushed [partitions]int
	start   [partitions]record.Offset
}

func newWorld(t *testing.T, seed uint64) *world {
	mem := disk.NewMem(0)
	return &world{t: t, rng: rand.New(rand.NewPCG(seed, 0)), mem: mem, disk: disk.NewFault(mem), now: time.Unix(1e9, 0)}
}

func idOf(p int) record.PartitionID {
	return record.PartitionID{Topic: record.TopicID{7}, Partition: int32(p)}
}

func folder(p int) string { return fmt.Sprintf("partitions/t-%d", p) }

// signature fills the values of a partition, so that a test can search the disk for them.
func signature(p int) []byte { return fmt.Appendf(nil, "<partition %d>", p) }

// backward is a segment.Config.SideBySide whose calls end in another order than they began.
func backward(n int, do func(int)) {
	for i := range n {
		do(n - 1 - i)
	}
}

func (w *world) must(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

// open starts a process. It returns an error of the disk, and fails the test if data is lost.
func (w *world) open() error {
	quiet := slog.New(slog.DiscardHandler)
	w.store = shared.NewStore(w.disk, "journal")
	w.store.Enable()
	w.sweeper = shared.NewSweeper(w.store, quiet)
	w.sweeper.Fault = w.sweepFault
	j, groups, err := journal.Open(journal.Config{FS: w.disk, Dir: "journal", Shared: w.store, LargeBytes: largeBytes,
		FileBytes: fileBytes, LiveBytesMax: 16 * fileBytes, Salt: w.rng.Uint64, Log: quiet, Fault: w.journalFault})
	if err != nil {
		return err
	}
	w.journal = j
	var marks, last [partitions]record.Index
	for _, g := range groups {
		marks[g.ID.Partition], last[g.ID.Partition] = g.Mark.Index, g.Mark.Index+record.Index(len(g.Entries))
	}
	for p := range partitions {
		if int(last[p]) < w.flushed[p] {
			w.t.Fatalf("partition %d: the journal ends at entry %d, and %d were flushed", p, last[p], w.flushed[p])
		}
		w.entries[p], w.flushed[p] = w.entries[p][:last[p]], int(last[p])
		cfg := segment.Config{FS: w.disk, Dir: folder(p), Identity: segment.Identity{Partition: idOf(p)}, Shared: w.store, SideBySide: backward,
			SegmentBytes: 64 << 10, Durable: marks[p], Start: segment.Position{Index: marks[p], Term: 1, Next: record.Offset(marks[p])}}
		if w.logs[p], err = segment.Open(cfg); err != nil {
			return err
		}
	}
	return nil
}

// produce appends a batch with one value of about so many bytes. Its offset is its index less one.
func (w *world) produce(p, size int) error {
	var b record.Builder
	index := len(w.entries[p]) + 1
	b.Add(int64(index), fmt.Appendf(nil, "%d", w.rng.Uint64()), bytes.Repeat(signature(p), size/len(signature(p))+1))
	batch, err := b.Build(record.Offset(index - 1))
	w.must(err)
	batch.SetEpoch(1)
	w.entries[p] = append(w.entries[p], segment.Entry{Index: record.Index(index), Term: 1, Data: batch})
	err = w.journal.Append(journal.Write{Group: idOf(p), Entries: []raftpb.Entry{{Index: uint64(index), Term: 1, Data: batch}}})
	if errors.Is(err, journal.ErrFull) {
		w.entries[p] = w.entries[p][:index-1]
	}
	return err
}

func (w *world) flush() error {
	if err := w.journal.Flush(); err != nil {
		return err
	}
	for p := range partitions {
		w.flushed[p] = len(w.entries[p])
	}
	return nil
}

// writeSegments writes the flushed entries of a partition to its segments, and appends the mark.
func (w *world) writeSegments(p int) error {
	end, _, _ := w.logs[p].End()
	if err := w.logs[p].Append(w.entries[p][end:w.flushed[p]]); err != nil {
		return err
	}
	if err := w.logs[p].Sync(); err != nil || w.flushed[p] == 0 {
		return err
	}
	return w.journal.Append(journal.Write{Group: idOf(p), Mark: &journal.CheckpointMark{Index: record.Index(w.flushed[p]), Term: 1}})
}

// retain removes the sealed segments of a partition but for the newest keep. As in a broker, a
// segment goes only if its entries are committed; here that is when the mark is durable.
func (w *world) retain(p, keep int) error {
	if err := w.writeSegments(p); err != nil {
		return err
	}
	if err := w.flush(); err != nil {
		return err
	}
	infos := w.logs[p].Segments()
	if n := len(infos) - keep; n > 0 && infos[n-1].Sealed {
		w.start[p] = max(w.start[p], infos[n-1].Next)
	}
	w.freeing = true
	defer func() { w.freeing = false }()
	return w.logs[p].RemoveBefore(w.start[p])
}

func (w *world) needs(id record.PartitionID) (shared.ReferencedRanges, error) {
	needed, err := segment.Referable(w.disk, folder(int(id.Partition)))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	return needed, err
}

// sweep sweeps once, after the given time.
func (w *world) sweep(after time.Duration, hurry bool) error {
	w.now, w.freeing = w.now.Add(after), true
	defer func() { w.freeing = false }()
	urgency := shared.Paced
	if hurry {
		urgency = shared.Hurried
	}
	return w.sweeper.Sweep(w.t.Context(), w.now, w.needs, urgency)
}

// step does one random thing.
func (w *world) step() error {
	switch p, n := w.rng.IntN(partitions), w.rng.IntN(20); {
	case n < 7:
		return w.produce(p, largeBytes+w.rng.IntN(2*largeBytes))
	case n < 9:
		return w.produce(p, w.rng.IntN(500))
	case n < 12:
		return w.flush()
	case n < 15:
		return w.writeSegments(p)
	case n < 16:
		return w.retain(p, 1+w.rng.IntN(4))
	case n < 18:
		_, err := w.journal.Prepare()
		return err
	}
	return w.sweep(time.Duration(w.rng.IntN(8))*time.Second, w.rng.IntN(6) == 0)
}

// fill produces so many rounds of one large and one small batch for each partition, and lets the
// journal release all files but the active one.
func (w *world) fill(rounds int) {
	w.t.Helper()
	for range rounds {
		for p := range partitions {
			w.must(errors.Join(w.produce(p, 2*largeBytes), w.produce(p, 100), w.flush(), w.writeSegments(p)))
		}
		w.must(w.flush())
		for more := true; more; {
			var err error
			more, err = w.journal.Prepare()
			w.must(err)
		}
	}
}

// unreadable describes the first batch that a segment should have and does not return, or is "".
func (w *world) unreadable() string {
	for p, l := range w.logs {
		_, _, end := l.End()
		// A segment that a crash has brought back must be readable, too.
		at := w.start[p]
		if infos := l.Segments(); len(infos) > 0 {
			at = min(at, infos[0].Base)
		}
		for at < end {
			batches, err := l.Read(at, 32<<10, end)
			if err != nil || len(batches) == 0 {
				return fmt.Sprintf("partition %d, offset %d: %v", p, at, err)
			}
			for _, b := range batches {
				if !bytes.Equal(b, w.entries[p][at].Data) {
					return fmt.Sprintf("partition %d, offset %d: another batch", p, at)
				}
				at++
			}
		}
	}
	return ""
}

func (w *world) mustRead() {
	w.t.Helper()
	if what := w.unreadable(); what != "" {
		w.t.Fatal(what)
	}
}

// released returns the names and bytes of all released files.
func (w *world) released() (names []string, data []byte) {
	all, err := w.mem.List("journal")
	w.must(err)
	for _, name := range all {
		if !strings.HasSuffix(name, ".shared") {
			continue
		}
		f, err := w.mem.Open("journal/" + name)
		w.must(err)
		b := make([]byte, fileBytes)
		_, err = f.ReadAt(b, 0)
		w.must(errors.Join(err, f.Close()))
		names, data = append(names, "journal/"+name), append(data, b...)
	}
	return names, data
}
