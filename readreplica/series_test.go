package readreplica_test

import (
	"bytes"
	"strings"
	"testing"
	"time"

	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/readreplica"
	"tidewater/tiering/archive/archivetest"
	"tidewater/tiering/restore"
)

// afterSeconds lets a replica follow for some time, and returns the ends of the first two logs.
func afterSeconds(t *testing.T, c *archivetest.Cluster, r *readreplica.Cluster, seconds int) (ends [2]record.Offset) {
	t.Helper()
	for range seconds {
		c.Clock = c.Clock.Add(time.Second)
		must(t, r.RunOnce(t.Context()))
	}
	for n := range ends {
		o, err := r.Partition(c.Dir(n).ID).Offsets()
		must(t, err)
		ends[n] = o.HighWatermark
	}
	return ends
}

// An upload is in flight for an hour, as after a crash. A replica shows nothing from beyond it,
// whether it ran before or starts by listing. It rarely lists, and continues when the object comes.
func TestReplicaWaitsAtAGap(t *testing.T) {
	for _, startsLater := range []bool{false, true} {
		for _, firstOfSeries := range []bool{false, true} {
			c := archivetest.NewCluster(t, 2)
			if c.Step(); firstOfSeries {
				c.Boot(c.Mem)
				must(t, c.Set.RunOnce(t.Context()))
			}
			lists := 0
			r := follow(t, c, &objstore.Fault{Store: c.Mem, Before: func(call objstore.Call) {
				if call.Op == objstore.OpList && strings.HasPrefix(call.Key, c.Layout.TailsPrefix()) {
					lists++
				}
			}})
			if !startsLater {
				afterSeconds(t, c, r, 1)
			}
			arrive := c.RoundWithGap(func() { c.Fill(0, 1) }, func() { c.Fill(1, 1) })
			if ends := afterSeconds(t, c, r, 3600); ends != [2]record.Offset{} || lists > 30 || !r.CaughtUp(c.Dir(1).ID) {
				t.Errorf("at the gap the logs end at %v, after %d lists", ends, lists)
			}
			arrive()
			if ends := afterSeconds(t, c, r, 6); ends != [2]record.Offset{3, 3} {
				t.Errorf("after the upload the logs end at %v", ends)
			}
		}
	}
}

// The bucket has lost a confirmed object. The replica continues after it, as a restore does.
func TestReplicaPassesALostObject(t *testing.T) {
	c := archivetest.NewCluster(t, 2)
	c.Step()
	r := follow(t, c, c.Mem)
	afterSeconds(t, c, r, 1)
	c.RoundWithGap(func() { c.Fill(0, 1) })
	c.Fill(1, 1)
	c.Step()
	if ends := afterSeconds(t, c, r, 20); ends != [2]record.Offset{0, 3} {
		t.Errorf("the logs end at %v", ends)
	}
}

// A replica that follows a small part of the source leaves the rest of the tail objects in the
// bucket.
func TestReplicaOfFewTopicsReadsRanges(t *testing.T) {
	c := archivetest.NewCluster(t, 3)
	cfg := following(t, c, c.Mem)
	cfg.Requests, cfg.Topics = 8, func([]byte) ([]readreplica.Topic, error) {
		return []readreplica.Topic{{Name: c.Topic, ID: c.ID, Partitions: 2}}, nil
	}
	r, before := readreplica.Open(cfg), int64(0)
	for i := range 15 {
		if i == 5 {
			before = c.Mem.Stats().BytesOut
		}
		c.Fill(1, 1)
		c.FillBytes(2, 1<<20)
		c.Step()
		must(t, r.RunOnce(t.Context()))
	}
	if got := c.Mem.Stats().BytesOut - before; got > 512<<10 {
		t.Errorf("downloaded %d bytes of 10 MiB", got)
	}
	if !bytes.Equal(consume(t, r.Partition(c.Dir(1).ID), 0), c.Logs[1].Bytes(0, 45)) {
		t.Error("the replica has other records")
	}
}

// All manifests are due for their periodic poll, and a run has time for only a few. The one that
// has new records, which no tail object has, comes first.
func TestAwaitedManifestIsReadFirst(t *testing.T) {
	c := archivetest.NewCluster(t, 50)
	c.Step()
	r := follow(t, c, &objstore.Fault{Store: c.Mem, Before: func(objstore.Call) { c.Clock = c.Clock.Add(25 * time.Millisecond) }})
	must(t, r.RunOnce(t.Context()))
	c.Clock = c.Clock.Add(6 * time.Minute)
	c.Fill(49, 1)
	c.Logs[49].Roll()
	c.Step()
	must(t, r.RunOnce(t.Context()))
	if o, err := r.Partition(c.Dir(49).ID).Offsets(); err != nil || o.HighWatermark != 3 {
		t.Errorf("the partition shows %+v, %v", o, err)
	}
}

// The missing object arrives after a restore has ended the logs at its gap, and before the replica
// has noticed that restore. The replica never shows the records that were given up.
func TestGapThatClosesAfterARestoreStaysTheEnd(t *testing.T) {
	c := archivetest.NewCluster(t, 2)
	c.Step()
	cfg := following(t, c, c.Mem)
	cfg.SweepEvery = time.Hour
	r := readreplica.Open(cfg)
	arrive := c.RoundWithGap(func() { c.Fill(0, 1) }, func() { c.Fill(1, 1) })
	afterSeconds(t, c, r, 5)
	_, err := restore.Run(t.Context(), restore.Config{Store: c.Mem, Writer: "w", Now: c.Now, Topics: func([]byte) ([]restore.Topic, error) {
		return []restore.Topic{{Name: c.Topic, ID: c.ID, Partitions: 2}}, nil
	}})
	must(t, err)
	arrive()
	for range 3 {
		if ends := afterSeconds(t, c, r, 1); ends != [2]record.Offset{} {
			t.Fatalf("the logs end at %v", ends)
		}
	}
	if r.Incarnation() != 2 {
		t.Error("the replica does not follow the restored cluster")
	}
}
