package restore_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"tidewater/internal/logio"
	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/tiering/archive"
	"tidewater/tiering/archive/archivetest"
	"tidewater/tiering/manifest"
	"tidewater/tiering/remote"
	"tidewater/tiering/restore"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func config(c *archivetest.Cluster, writer string) restore.Config {
	return restore.Config{
		Store: c.Mem, Writer: writer, Now: c.Now,
		Topics: func(blob []byte) ([]restore.Topic, error) {
			return []restore.Topic{{Name: string(blob), ID: c.ID, Partitions: int32(len(c.Logs))}}, nil
		},
	}
}

func run(t *testing.T, c *archivetest.Cluster, writer string) *restore.Plan {
	t.Helper()
	plan, err := restore.Run(t.Context(), config(c, writer))
	must(t, err)
	return plan
}

// read returns what the new incarnation reads of a partition.
func read(t *testing.T, c *archivetest.Cluster, p restore.Partition) []byte {
	t.Helper()
	cache, err := remote.OpenCache(remote.CacheConfig{})
	must(t, err)
	r := remote.New(remote.Config{Store: c.Mem, Dir: p.Dir, Cache: cache})
	_, err = r.Refresh(t.Context())
	must(t, err)
	if r.End() != p.End {
		t.Fatalf("manifest ends at %d, plan at %d", r.End(), p.End)
	}
	var out []byte
	must(t, r.Scan(t.Context(), r.Start(), p.End, func(b record.Batch) error {
		out = append(out, b...)
		return nil
	}))
	return out
}

// grown is a cluster with segments, and tails behind them, in two partitions.
func grown(t *testing.T) *archivetest.Cluster {
	c := archivetest.NewCluster(t, 2)
	for i := range 20 {
		c.Fill(0, 10)
		c.Fill(1, 3)
		if i%6 == 5 {
			c.Logs[0].Roll()
		}
		c.Step()
	}
	return c
}

// What the bucket holds by manifest and tail comes back byte for byte, with
// epochs, producer state, terms and counters above everything seen; the next
// restore of the restored is the same.
func TestRestoreEqualsTheSource(t *testing.T) {
	c := grown(t)
	want := []record.Offset{600, 180}
	plan := run(t, c, "first")
	for round := range 2 {
		if len(plan.Partitions) != 2 || len(plan.Unlisted) != 0 {
			t.Fatalf("plan %+v", plan)
		}
		for n, p := range plan.Partitions {
			if p.End != want[n] || p.LogStart != 0 || !bytes.Equal(read(t, c, p), c.Logs[n].Bytes(0, want[n])) {
				t.Fatalf("round %d: partition %d from %d to %d differs from the source", round, n, p.LogStart, p.End)
			}
			if p.FloorTerm <= 5 || len(p.Epochs) != 1 || p.Epochs[0] != (logio.EpochStart{Epoch: 5, Start: 0}) {
				t.Fatalf("floor %d, epochs %v", p.FloorTerm, p.Epochs)
			}
		}
		p := plan.Partitions[0]
		if p.SnapshotAt != 540 || !bytes.Equal(p.Snapshot, archivetest.Snapshot(540)) {
			t.Fatalf("producer state of %d: %q", p.SnapshotAt, p.Snapshot)
		}
		if plan.NextProducerID <= 1000 || plan.NextSchemaID != 3 || string(plan.Blob) != "flights" {
			t.Fatalf("counters %d, %d, blob %q", plan.NextProducerID, plan.NextSchemaID, plan.Blob)
		}
		if err := manifest.CheckRoot(t.Context(), c.Mem, plan.Source); !errors.Is(err, manifest.ErrFenced) {
			t.Fatalf("the source is not fenced: %v", err)
		}
		plan = run(t, c, "second")
	}
	if plan.Layout.Incarnation != 4 || plan.Source.Incarnation != 3 {
		t.Fatalf("incarnations %d from %d", plan.Layout.Incarnation, plan.Source.Incarnation)
	}
}

// A read replica serves the restored manifests before a broker writes any. They have the last
// stable offset that the source has reported, as far as the restored log has the markers.
func TestRestoredManifestHasTheLastStableOffset(t *testing.T) {
	stableTo := func(c *archivetest.Cluster, p restore.Partition) record.Offset {
		r := manifest.NewReader(c.Mem, p.Dir)
		must(t, r.Load(t.Context()))
		return r.Current().StableTo
	}
	c := withWindow(t, time.Hour)
	c.Fill(0, 3)
	c.Step()
	then := c.Clock
	c.Fill(0, 2)
	c.Step()
	past, err := restoreAt(t, c, c.Mem, then.Add(999*time.Millisecond))
	must(t, err)
	if got := stableTo(c, past); got != 9 {
		t.Errorf("a past log that ends at %d is stable up to %d", past.End, got)
	}
	c = grown(t)
	if p := run(t, c, "first").Partitions[0]; stableTo(c, p) != 600 {
		t.Errorf("a log that ends at %d is stable up to %d", p.End, stableTo(c, p))
	}
}

// Records were deleted past what the manifest covers, and only a tail object
// says so: the restored log starts there, and its producers are replayed from
// the last snapshot on, over what nobody reads any more. Deleted to its end, the
// log is empty, goes on at its end, and starts without producer state.
func TestRestoreBehindDeletedRecords(t *testing.T) {
	for _, start := range []record.Offset{555, 570, 585, 600} {
		c := grown(t)
		c.Logs[0].Trim(start)
		must(t, c.Tails.RunOnce(t.Context()))
		p := run(t, c, "first").Partitions[0]
		if p.LogStart != start || p.End != 600 {
			t.Fatalf("restored [%d, %d)", p.LogStart, p.End)
		}
		want := record.Offset(540)
		if start == 600 {
			want = 600
		}
		if p.SnapshotAt != want || (p.Snapshot != nil) != (start < 600) {
			t.Fatalf("log start %d: producer state of %d: %q", start, p.SnapshotAt, p.Snapshot)
		}
		cache, err := remote.OpenCache(remote.CacheConfig{})
		must(t, err)
		log := remote.New(remote.Config{Store: c.Mem, Dir: p.Dir, Cache: cache})
		at := p.SnapshotAt
		must(t, log.Scan(t.Context(), p.SnapshotAt, p.End, func(b record.Batch) error {
			if b.BaseOffset() != at {
				t.Fatalf("batch at %d, want %d", b.BaseOffset(), at)
			}
			at = b.NextOffset()
			return nil
		}))
		if at != p.End {
			t.Fatalf("producers are replayed to %d of %d", at, p.End)
		}
		if _, err := log.Read(t.Context(), logio.ReadRequest{Offset: start - 1, BytesMax: 1, MinOne: true}); !errors.Is(err, logio.ErrOffsetOutOfRange) {
			t.Fatalf("read below the log start: %v", err)
		}
	}
}

// A topic was compacted while it was not tiered, and clients deleted records up to the middle of a
// batch. The archive has begun again at that offset and has no segment yet. The tail objects have
// whole batches, so the restored log has all records from there on.
func TestRestoreOfAnArchiveThatBeganAgainInsideABatch(t *testing.T) {
	for _, start := range []record.Offset{14, 17, 25} { // the log start moves on before the restore
		restoreInsideABatch(t, start)
	}
}

func restoreInsideABatch(t *testing.T, start record.Offset) {
	t.Helper()
	c := archivetest.NewCluster(t, 1)
	log := c.Logs[0]
	log.Append(10, 1)
	log.Roll()
	c.Step()
	log.Forget()
	log.Append(10, 1)
	end := log.Append(10, 1) + 10
	log.Trim(14)
	log.Lead(6, true) // the archive begins again with the next leader
	c.Step()
	log.Trim(start)
	c.Step()
	p := run(t, c, "first").Partitions[0]
	if p.LogStart != start || p.End != end || p.Behind != 0 {
		t.Fatalf("restored [%d, %d), behind %d; want [%d, %d)", p.LogStart, p.End, p.Behind, start, end)
	}
	if got := read(t, c, p); !bytes.HasSuffix(got, log.Bytes(start/10*10, end)) {
		t.Errorf("%d bytes are restored", len(got))
	}
}

// No segment is copied: the restore writes little and reads little besides
// tails.
func TestRestoreIsLazy(t *testing.T) {
	c := archivetest.NewCluster(t, 1)
	for range 30 {
		c.Logs[0].Append(2000, c.Clock.UnixMilli())
		c.Logs[0].Roll()
		for range 3 {
			c.Step()
		}
	}
	for range 8 {
		c.Clock = c.Clock.Add(time.Minute)
		c.Step()
	}
	before := c.Mem.Stats()
	plan := run(t, c, "lazy")
	after := c.Mem.Stats()
	data := int64(len(c.Logs[0].Bytes(0, plan.Partitions[0].End)))
	if in, out := after.BytesIn-before.BytesIn, after.BytesOut-before.BytesOut; in > data/20 || out > data/5 {
		t.Fatalf("restore of %d bytes wrote %d and read %d", data, in, out)
	}
}

// A hole between manifest and tails ends the run there; data behind it is not
// taken.
func TestRestoreStopsAtAGap(t *testing.T) {
	c := archivetest.NewCluster(t, 1)
	for range 5 {
		c.Fill(0, 2)
		c.Step()
	}
	must(t, c.Mem.Delete(t.Context(), c.Layout.Tail(manifest.Series{Node: 1, Boot: 1}, 3)))
	p := run(t, c, "gap").Partitions[0]
	if p.End <= 0 || p.End >= 30 || p.End%6 != 0 || !bytes.Equal(read(t, c, p), c.Logs[0].Bytes(0, p.End)) {
		t.Fatalf("restored to %d", p.End)
	}
}

// Where two leaders' tails overlap, the higher epoch's are taken; the run goes
// on through both.
func TestRestoreJoinsTwoLeadersTails(t *testing.T) {
	c := archivetest.NewCluster(t, 1)
	for range 4 {
		c.Fill(0, 2)
		c.Step()
	}
	fresh := c.Logs[0].Clone()
	fresh.Lead(9, true)
	c.Logs[0] = fresh
	c.Boot(c.Mem)
	c.Fill(0, 2)
	c.Step()
	c.Fill(0, 2)
	c.Step()
	plan := run(t, c, "two")
	p := plan.Partitions[0]
	if p.End != 36 || !bytes.Equal(read(t, c, p), fresh.Bytes(0, 36)) {
		t.Fatalf("restored to %d, want 36", p.End)
	}
	want := []logio.EpochStart{{Epoch: 5, Start: 0}, {Epoch: 9, Start: 24}}
	if fmt.Sprint(p.Epochs) != fmt.Sprint(want) || p.FloorTerm <= 9 {
		t.Fatalf("epochs %v, floor %d", p.Epochs, p.FloorTerm)
	}
}

// Coordinators' logs come back as far as the bucket has them, whatever the newest cut
// says: what a transaction left open there is ended, and group offsets that lie above
// their data are lowered.
func TestCoordinatorsPassTheCut(t *testing.T) {
	c := archivetest.NewCluster(t, 1)
	c.Topic = "__consumer_offsets"
	c.Boot(c.Mem)
	c.Step()
	c.Fill(0, 4)
	c.Step() // the cut says 12
	c.Fill(0, 4)
	must(t, c.Tails.RunOnce(t.Context()))
	plan := run(t, c, "cut")
	p := plan.Partitions[0]
	if p.End != 24 || plan.Cut.Ends[0].End != 12 || !bytes.Equal(read(t, c, p), c.Logs[0].Bytes(0, 24)) {
		t.Fatalf("restored to %d, want 24; the cut says %+v", p.End, plan.Cut.Ends)
	}
}

// Markers that a log lacks are its last batches, in an epoch that nobody had, and the
// next restore has them.
func TestMarkersAreAppended(t *testing.T) {
	c := grown(t)
	cfg := config(c, "markers")
	cfg.Markers = func(_ context.Context, plan *restore.Plan) (map[record.PartitionID][][]byte, []manifest.LostPart, error) {
		b := record.Builder{Control: true, Transactional: true, Producer: &record.Producer{ID: 7, Sequence: -1}}
		b.Add(0, []byte{0, 0, 0, 1}, make([]byte, 6))
		marker, err := b.Build(0)
		return map[record.PartitionID][][]byte{plan.Partitions[0].Dir.ID: {marker}}, nil, err
	}
	plan, err := restore.Run(t.Context(), cfg)
	must(t, err)
	for range 2 {
		p := plan.Partitions[0]
		got := read(t, c, p)
		last := record.Batch(got[len(c.Logs[0].Bytes(0, 600)):])
		if p.End != 601 || last.BaseOffset() != 600 || !last.Control() || len(p.Epochs) != 2 ||
			p.Epochs[1] != (logio.EpochStart{Epoch: last.Epoch(), Start: 600}) || last.Epoch() <= 5 {
			t.Fatalf("the log ends at %d with a batch at %d; epochs %v", p.End, last.BaseOffset(), p.Epochs)
		}
		plan = run(t, c, "again")
	}
}

// A restore that dies at any call leaves an incarnation that the next one
// passes over; the next one is complete and right.
func TestRestoreMayDieAnywhere(t *testing.T) {
	for call := int64(1); ; call++ {
		c := archivetest.NewCluster(t, 1)
		for range 3 {
			c.Fill(0, 4)
			c.Logs[0].Roll()
			c.Fill(0, 2)
			c.Step()
		}
		cfg := config(c, "dies")
		cfg.Store = &objstore.Fault{Store: c.Mem, After: func(k objstore.Call) {
			if k.Seq == call {
				panic("crash")
			}
		}}
		died := func() (died bool) {
			defer func() { died = recover() != nil }()
			_, err := restore.Run(t.Context(), cfg)
			must(t, err)
			return false
		}()
		p := run(t, c, "again").Partitions[0]
		if p.End != 54 || !bytes.Equal(read(t, c, p), c.Logs[0].Bytes(0, 54)) {
			t.Fatalf("crash at call %d: restored to %d", call, p.End)
		}
		if !died {
			break
		}
	}
}

// A restored partition goes on being archived under its new prefix, and old
// objects are retired by the new incarnation's list.
func TestRestoredPartitionsGoOn(t *testing.T) {
	c := grown(t)
	p := run(t, c, "on").Partitions[0]
	log := archivetest.NewAt(p.FloorTerm+1, p.End, p.LogStart)
	a := archive.NewPartition(archive.Config{Store: c.Mem, Dir: p.Dir, Source: log, Name: "1-2", Grace: time.Minute})
	for range 5 {
		log.Append(3, 1)
	}
	log.Roll()
	_, err := a.RunOnce(t.Context())
	must(t, err)
	if got, want := read(t, c, restore.Partition{Dir: p.Dir, End: 615}), append(c.Logs[0].Bytes(0, 600), log.Bytes(600, 615)...); !bytes.Equal(got, want) {
		t.Fatal("old and new records do not join")
	}
	log.Trim(400)
	_, err = a.RunOnce(t.Context())
	must(t, err)
	c.Clock = c.Clock.Add(time.Hour)
	_, err = a.RunOnce(t.Context())
	must(t, err)
	rep, err := archive.Scrub(t.Context(), c.Mem, p.Dir, 0, false)
	must(t, err)
	if len(rep.Missing) != 0 {
		t.Fatalf("missing: %v", rep.Missing)
	}
	old := manifest.NewReader(c.Mem, c.Dir(0))
	must(t, old.Load(t.Context()))
	if _, err := c.Mem.Head(t.Context(), old.Current().Entries[0].Key); !errors.Is(err, objstore.ErrNotFound) {
		t.Fatalf("the old incarnation's first segment is still there: %v", err)
	}
}

// An empty bucket, and one with two clusters, are told apart by name.
func TestNothingAndTooMuchAreNamed(t *testing.T) {
	c := archivetest.NewCluster(t, 1)
	if _, err := restore.Run(t.Context(), config(c, "x")); !errors.Is(err, restore.ErrNothing) {
		t.Fatalf("a cluster without metadata: %v", err)
	}
	_, err := manifest.TakeIncarnation(t.Context(), c.Mem, manifest.Layout{ClusterID: [16]byte{9}}, 0, manifest.ReasonCreate, "x")
	must(t, err)
	ids, err := restore.Clusters(t.Context(), c.Mem, "")
	must(t, err)
	if len(ids) != 2 {
		t.Fatalf("clusters: %v", ids)
	}
	if _, err := restore.Run(t.Context(), config(c, "x")); err == nil || errors.Is(err, restore.ErrNothing) {
		t.Fatalf("two clusters: %v", err)
	}
}

// A later restore learns which producers an earlier one has ended. A restore that lets producers
// continue, as an orderly promote does, passes on only what it has learned itself.
func TestLaterRestoresKnowTheJudgedProducers(t *testing.T) {
	c := grown(t)
	want := int64(0)
	for i, ends := range []bool{false, true, false, true, true} {
		cfg := config(c, "judge")
		cfg.Markers = func(_ context.Context, plan *restore.Plan) (map[record.PartitionID][][]byte, []manifest.LostPart, error) {
			if plan.JudgedProducerEnd != want {
				t.Errorf("restore %d: producers below %d count as judged, want %d", i+1, plan.JudgedProducerEnd, want)
			}
			plan.EndsProducers = ends
			return nil, nil, nil
		}
		plan, err := restore.Run(t.Context(), cfg)
		must(t, err)
		if ends {
			want = plan.NextProducerID
		}
	}
}

// Offsets above 2^32 survive segments, tail objects, a restore and a read from the bucket.
func TestLargeOffsetsAreRestored(t *testing.T) {
	c := archivetest.NewCluster(t, 1)
	l := c.Logs[0]
	for _, sealed := range []bool{true, false} {
		c.Fill(0, 2)
		for range 2 {
			l.AppendBatch(record.NewHole(0, record.HoleOffsetsMax, 0))
		}
		if c.Fill(0, 2); sealed {
			l.Roll()
		}
		c.Step()
	}
	p, end := run(t, c, "large").Partitions[0], l.Marks().HighWatermark
	if p.End != end || !bytes.Equal(read(t, c, p), l.Bytes(0, end)) {
		t.Errorf("the restored log differs: it ends at %d, want %d", p.End, end)
	}
}
