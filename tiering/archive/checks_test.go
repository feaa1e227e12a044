package archive_test

import (
	"bytes"
	"context"
	"errors"
	"strings"
	"testing"

	"tidewater/internal/logio"
	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/tiering/archive"
	"tidewater/tiering/archive/archivetest"
	"tidewater/tiering/manifest"
)

// faultySource is a log that returns wrong batches.
type faultySource struct {
	*archivetest.Log
	change func(from record.Offset, batches [][]byte) [][]byte
}

func (s *faultySource) Borrow(ctx context.Context, from, limit record.Offset, bytesMax int, ahead *logio.ReadAhead) ([][]byte, func(), error) {
	batches, release, err := s.Log.Borrow(ctx, from, limit, bytesMax, ahead)
	return s.change(from, batches), release, err
}

// A tail object may hold only committed batches without a gap: a restore appends them to the log as
// they are. The tail writer checks what the partition returns, so that a fault there does not reach
// the bucket.
func TestTailRefusesGapsAndUncommittedBatches(t *testing.T) {
	for name, change := range map[string]func(*archivetest.Log, record.Offset, [][]byte) [][]byte{
		"gap": func(_ *archivetest.Log, from record.Offset, batches [][]byte) [][]byte {
			if from == 0 && len(batches) > 1 {
				return batches[1:]
			}
			return batches
		},
		"uncommitted": func(log *archivetest.Log, _ record.Offset, batches [][]byte) [][]byte {
			more := log.Clone()
			base := more.Append(3, 0)
			return append(batches, more.Bytes(base, base+3))
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			w.fill(w.log, 5)
			p := w.partition(w.log)
			w.run(p)
			source := &faultySource{w.log, func(from record.Offset, batches [][]byte) [][]byte { return change(w.log, from, batches) }}
			tails := w.tails(1, archive.Faults{}, archive.HostedPartition{Source: source, Archive: p})
			if err := tails.RunOnce(t.Context()); err == nil {
				t.Error("the tail writer accepted the batches")
			}
			for _, tail := range w.readAll() {
				if len(tail.Data) > 0 {
					t.Errorf("a tail object holds %d bytes of them", len(tail.Data))
				}
			}
		})
	}
}

// The bucket holds another manifest than the archiver wrote, or none. The log must not count as
// archived: readers of the bucket would not find the records, and local retention would delete
// them.
func TestManifestIsReadBackBeforeItCounts(t *testing.T) {
	for name, corrupt := range map[string]func(store *objstore.Mem, key string) error{
		"lost":    func(store *objstore.Mem, key string) error { return store.Delete(t.Context(), key) },
		"damaged": func(store *objstore.Mem, key string) error { return store.Put(t.Context(), key, []byte("damaged")) },
		"replaced": func(store *objstore.Mem, key string) error {
			body, err := store.Get(t.Context(), key, 0, -1)
			if err != nil {
				return err
			}
			m, err := manifest.Decode(body)
			if err != nil {
				return err
			}
			m.Writer = "another"
			return store.Put(t.Context(), key, m.AppendTo(nil))
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			w.fill(w.log, 5)
			w.log.Roll()
			written := ""
			w.store = &objstore.Fault{Store: w.mem, Before: func(c objstore.Call) {
				if c.Op == objstore.OpPutIfAbsent && strings.Contains(c.Key, "/manifest/") {
					written = c.Key
				}
				if written != "" && c.Op == objstore.OpGet && c.Key == written { // it is read back
					if err := corrupt(w.mem, written); err != nil && !errors.Is(err, objstore.ErrNotFound) {
						t.Error(err)
					}
					written = ""
				}
			}}
			_, err := w.partition(w.log).RunOnce(t.Context())
			if end, _ := w.log.Archived(); end != 0 {
				t.Errorf("the log counts as archived up to %d (error: %v)", end, err)
			}
		})
	}
}

// Readers of a table may use only what is below every open transaction. The manifest says how far
// that is, also when its segments reach further.
func TestManifestIsStableBelowOpenTransactions(t *testing.T) {
	w := newWorld(t)
	w.fill(w.log, 5)
	w.log.Roll()
	open := &openSource{w.log, 6}
	w.run(w.partition(open))
	r := manifest.NewReader(w.mem, w.dir)
	w.must(r.Load(t.Context()))
	if m := r.Current(); m.End != 15 || m.StableTo != 6 {
		t.Errorf("the manifest ends at %d and is stable up to %d, want 15 and 6", m.End, m.StableTo)
	}
	if !bytes.Equal(w.cold(), w.log.Bytes(0, 15)) {
		t.Error("the bucket lacks records of the open transaction")
	}
}

// openSource is a log with an open transaction.
type openSource struct {
	*archivetest.Log
	stable record.Offset
}

func (s *openSource) Marks() archive.SourceState {
	m := s.Log.Marks()
	m.LastStable = s.stable
	return m
}

// A topic was compacted while it was not tiered, so its archive starts again. Meanwhile another
// cluster was restored from the bucket, and reads the old manifest. The old cluster must not
// replace that manifest by an empty one.
func TestPassedIncarnationDoesNotStartItsArchiveAgain(t *testing.T) {
	w := newWorld(t)
	w.fill(w.log, 5)
	w.log.Roll()
	w.run(w.partition(w.log))
	_, err := manifest.TakeIncarnation(t.Context(), w.mem, w.dir.Layout, 1, manifest.ReasonRestore, "other")
	w.must(err)
	compacted := archivetest.New(6)
	compacted.Forget()
	if _, err := w.partition(compacted).RunOnce(t.Context()); !errors.Is(err, manifest.ErrFenced) {
		t.Errorf("RunOnce returned %v, want ErrFenced", err)
	}
	w.wantCold(w.log, 15)
}

// Another broker leads the partition and writes its manifests. The former leader must stop using
// the manifest that it has: objects that only newer manifests name would count as orphans.
func TestFencedWriterForgetsItsManifest(t *testing.T) {
	w := newWorld(t)
	w.fill(w.log, 5)
	w.log.Roll()
	old := w.partition(w.log)
	w.run(old)
	fresh := w.log.Clone()
	fresh.Lead(6, true)
	w.fill(fresh, 5)
	fresh.Roll()
	w.run(w.partition(fresh))
	w.fill(w.log, 5)
	w.log.Roll()
	if _, err := old.RunOnce(t.Context()); !errors.Is(err, manifest.ErrFenced) {
		t.Fatalf("RunOnce returned %v, want ErrFenced", err)
	}
	if number, end, known := old.Manifest(); known || old.Settled() {
		t.Errorf("the former leader still uses manifest %d, which ends at %d", number, end)
	}
}
