package readreplica_test

import (
	"bytes"
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"tidewater/internal/disk"
	"tidewater/internal/logio"
	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/readreplica"
	"tidewater/tiering/archive/archivetest"
)

// followWithSpool is follow with little memory, so that most tail bytes are on the disk.
func followWithSpool(t *testing.T, c *archivetest.Cluster, store objstore.Store, memory int64) *readreplica.Cluster {
	t.Helper()
	cfg := following(t, c, store)
	spool, err := readreplica.OpenSpool(disk.NewMem(0), "spool")
	must(t, err)
	cfg.MemoryMax, cfg.Spool = memory, spool
	return readreplica.Open(cfg)
}

// A source has written far more to quiet partitions than a replica has memory for, archives none of
// it, and falls silent. The replica shows all of it, finds it by time, and frees the disk space
// when the source has archived it.
func TestReplicaShowsMoreThanItsMemoryHolds(t *testing.T) {
	const partitions, seconds = 5, 60
	c := archivetest.NewCluster(t, partitions)
	cfg := following(t, c, readOnly(c.Mem))
	files := disk.NewMem(0)
	spool, err := readreplica.OpenSpool(files, "spool")
	must(t, err)
	cfg.MemoryMax, cfg.Spool = 20_000, spool
	r := readreplica.Open(cfg)
	var middle int64 // time of the record at offset 30*seconds/2
	for second := range seconds {
		if second == seconds/2 {
			middle = c.Clock.UnixMilli()
		}
		for n := range partitions {
			c.Fill(n, 10)
		}
		c.Step()
		must(t, r.RunOnce(t.Context()))
	}
	const end = record.Offset(30 * seconds)
	check := func() {
		t.Helper()
		for n := range partitions {
			p := r.Partition(c.Dir(n).ID)
			o, err := p.Offsets()
			must(t, err)
			if o.HighWatermark != end || r.Lag(c.Dir(n).ID) != 0 {
				t.Fatalf("partition %d ends at %d, the source at %d; the lag is %s", n, o.HighWatermark, end, r.Lag(c.Dir(n).ID))
			}
			if !bytes.Equal(consume(t, p, 0), c.Logs[n].Bytes(0, end)) {
				t.Errorf("partition %d has other bytes than the source", n)
			}
			if found, err := p.Find(t.Context(), middle, logio.ReadUncommitted); err != nil || found.Offset != end/2 {
				t.Errorf("time %d is at offset %d, want %d: %v", middle, found.Offset, end/2, err)
			}
			newest, err := p.Find(t.Context(), logio.TimeMaxTimestamp, logio.ReadUncommitted)
			if want := end - 30; err != nil || newest.Offset != want {
				t.Errorf("the newest record is found at offset %d, want %d: %v", newest.Offset, want, err)
			}
		}
	}
	check()
	spooled, err := files.List("spool")
	must(t, err)
	if len(spooled) == 0 {
		t.Error("nothing is on the disk: the test tests nothing")
	}
	for n := range partitions {
		c.Logs[n].Roll()
	}
	for range 5 {
		c.Step()
		must(t, r.RunOnce(t.Context()))
	}
	check()
	if spooled, err = files.List("spool"); err != nil || len(spooled) > 0 {
		t.Errorf("files of archived records are left: %v, %v", spooled, err)
	}
}

// The disk has no room for what the memory cannot hold. The replica goes on with what the source
// archives, says what is wrong, and lags until then.
func TestReplicaWithoutRoomSaysSo(t *testing.T) {
	c := archivetest.NewCluster(t, 1)
	cfg := following(t, c, readOnly(c.Mem))
	spool, err := readreplica.OpenSpool(disk.NewMem(1<<20), "spool")
	must(t, err)
	cfg.MemoryMax, cfg.Spool = 2000, spool
	r := readreplica.Open(cfg)
	var told error
	for range 60 {
		c.Fill(0, 4)
		c.Step()
		if err := r.RunOnce(t.Context()); err != nil {
			told = err
		}
	}
	if lag := r.Lag(c.Dir(0).ID); told == nil || lag < 30*time.Second {
		t.Errorf("the replica reports a lag of %s, and %v", lag, told)
	}
	c.Logs[0].Roll()
	for range 20 {
		c.Step()
		_ = r.RunOnce(t.Context())
	}
	if o, err := r.Partition(c.Dir(0).ID).Offsets(); err != nil || o.HighWatermark != 720 || r.Lag(c.Dir(0).ID) != 0 {
		t.Errorf("after the source has archived the replica shows %+v, %v", o, err)
	}
}

// Batches move to the disk when the memory shrinks, although the source writes no more records.
func TestShrunkMemoryMovesBatchesToTheSpool(t *testing.T) {
	c := archivetest.NewCluster(t, 1)
	r := followWithSpool(t, c, readOnly(c.Mem), 1<<20)
	for range 5 {
		c.Fill(0, 10)
		c.Step()
		must(t, r.RunOnce(t.Context()))
	}
	before := r.MemoryBytes()
	r.ResizeMemory(before / 8)
	c.Step()
	must(t, r.RunOnce(t.Context()))
	if after := r.MemoryBytes(); before == 0 || after > before/8 {
		t.Errorf("%d of %d bytes are still in memory", after, before)
	}
	if !bytes.Equal(consume(t, r.Partition(c.Dir(0).ID), 0), c.Logs[0].Bytes(0, 150)) {
		t.Error("the replica has other bytes than the source")
	}
}

// No manifest ever covers records that are deleted before their upload.
func TestDeletedRecordsLeaveMemoryAndSpool(t *testing.T) {
	c, files := archivetest.NewCluster(t, 1), disk.NewMem(0)
	cfg := following(t, c, c.Mem)
	spool, err := readreplica.OpenSpool(files, "spool")
	must(t, err)
	cfg.MemoryMax, cfg.Spool = 5000, spool
	r := readreplica.Open(cfg)
	for range 10 {
		c.Fill(0, 10)
		c.Step()
		must(t, r.RunOnce(t.Context()))
	}
	c.Logs[0].Trim(298) // inside the last batch
	for range 15 {
		c.Step()
		must(t, r.RunOnce(t.Context()))
	}
	if names, err := files.List("spool"); err != nil || len(names) > 0 || r.MemoryBytes() > 500 {
		t.Errorf("%d bytes are in memory, and the spool has %v, %v", r.MemoryBytes(), names, err)
	}
	if !bytes.Equal(consume(t, r.Partition(c.Dir(0).ID), 298), c.Logs[0].Bytes(297, 300)) {
		t.Error("the replica lacks the last records")
	}
}

// Batches behind a gap cannot move to the spool. They must not stop the tails of other partitions.
func TestGapInOnePartitionStopsNoOther(t *testing.T) {
	c := archivetest.NewCluster(t, 2)
	partitions := int32(1)
	cfg := following(t, c, c.Mem)
	spool, err := readreplica.OpenSpool(disk.NewMem(0), "spool")
	must(t, err)
	cfg.MemoryMax, cfg.Spool = 10_000, spool
	cfg.Topics = func([]byte) ([]readreplica.Topic, error) {
		return []readreplica.Topic{{Name: "flights", ID: c.ID, Partitions: partitions}}, nil
	}
	r := readreplica.Open(cfg)
	run := func(metadata string, seconds, batches int) {
		c.Topic = metadata
		for range seconds {
			c.Fill(0, 1)
			c.Fill(1, batches)
			c.Step()
			must(t, r.RunOnce(t.Context()))
		}
	}
	// The replica forgets where partition 1 began, because newer metadata still lack it.
	run("first", 40, 1)
	run("second", 10, 1)
	partitions = 2
	run("third", 40, 10)
	for n, caughtUp := range []bool{true, false} {
		if o, err := r.Partition(c.Dir(n).ID).Offsets(); err != nil || (o.HighWatermark == c.Logs[n].Marks().HighWatermark) != caughtUp {
			t.Errorf("partition %d shows %+v, %v", n, o, err)
		}
	}
}

// spoolLargeBatch returns a partition with one chunk in the spool: a small batch and a large one.
func spoolLargeBatch(t *testing.T, files disk.FS) *readreplica.Partition {
	c := archivetest.NewCluster(t, 1)
	cfg := following(t, c, c.Mem)
	spool, err := readreplica.OpenSpool(files, "spool")
	must(t, err)
	cfg.MemoryMax, cfg.Spool = 20_000, spool
	r := readreplica.Open(cfg)
	var b record.Builder
	b.Add(1, nil, make([]byte, 3<<20))
	large, err := b.Build(0)
	must(t, err)
	c.Logs[0].Append(1, 1)
	c.Logs[0].AppendBatch(large)
	for range 3 {
		c.Step()
		must(t, r.RunOnce(t.Context()))
	}
	return r.Partition(c.Dir(0).ID)
}

func TestLargeChunkOfTheSpoolIsReservedBeforeItIsRead(t *testing.T) {
	p := spoolLargeBatch(t, disk.NewMem(0))
	for want, granted := range []bool{false, true} {
		asked := 0
		res, err := p.Read(t.Context(), logio.ReadRequest{BytesMax: 1, MinOne: true, CurrentEpoch: -1,
			Reserve: func(_ context.Context, bytes int) bool { asked = bytes; return granted }})
		if err != nil || asked < 3<<20 || len(res.Batches) != want {
			t.Errorf("granted is %t: %d batches after asking for %d bytes, %v", granted, len(res.Batches), asked, err)
		}
	}
}

func TestReadWithoutRoomLeavesTheSpoolAlone(t *testing.T) {
	files := disk.NewFault(disk.NewMem(0))
	p := spoolLargeBatch(t, files)
	files.Before(func(c disk.Call) {
		if c.Op == disk.OpRead {
			t.Error("the spool is read")
		}
	})
	if res, err := p.Read(t.Context(), logio.ReadRequest{BytesMax: 1, CurrentEpoch: -1}); err != nil || len(res.Batches) > 0 || res.Offsets.HighWatermark != 2 {
		t.Errorf("got %+v, %v", res, err)
	}
}

func TestSearchesLoadLargeChunksOfTheSpoolInTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		slow, proceed := disk.NewFault(disk.NewMem(0)), make(chan struct{})
		p := spoolLargeBatch(t, slow)
		var reads atomic.Int32
		slow.Before(func(c disk.Call) {
			if c.Op == disk.OpRead {
				reads.Add(1)
				<-proceed
			}
		})
		for range 4 {
			go p.Find(t.Context(), 1, logio.ReadUncommitted)
		}
		synctest.Wait()
		atOnce := reads.Load()
		close(proceed)
		if synctest.Wait(); atOnce != 1 || reads.Load() != 4 {
			t.Errorf("%d reads at once, and %d in all", atOnce, reads.Load())
		}
	})
}
