package restore_test

import (
	"bytes"
	"context"
	"math"
	"testing"

	"tidewater/internal/logio"
	"tidewater/internal/record"
	"tidewater/tiering/archive"
	"tidewater/tiering/archive/archivetest"
	"tidewater/tiering/manifest"
	"tidewater/tiering/restore"
)

// A group lost its majority, and an operator continued with the replica that was left, which lacked
// the newest records. The bucket now has two different tails for the same offsets: one of the old
// leader, one of the new leader. A restore must use the new leader's records, because clients have
// already read and written these.
func TestNewestEpochWinsAmongTails(t *testing.T) {
	c := archivetest.NewCluster(t, 1)
	c.Fill(0, 4)
	c.Step()
	left := c.Logs[0].Clone()
	c.Fill(0, 4)
	c.Step() // the old leader's tail reaches 24
	left.Lead(9, true)
	c.Logs[0] = left
	c.Boot(c.Mem)
	c.Fill(0, 6)
	c.Step() // the new leader's reaches 30
	p := run(t, c, "newest").Partitions[0]
	if got := read(t, c, p); p.End != 30 || !bytes.Equal(got, left.Bytes(0, 30)) {
		t.Errorf("the restored log ends at %d, want 30, or it differs from the lost log", p.End)
	}
}

// Only tail objects have records of the newest epoch. The restored log must begin above that epoch:
// a client that knows the epoch would otherwise reject the restored leaders as old.
func TestRestoredTermIsAboveTheEpochsOfTails(t *testing.T) {
	const epoch = 1 << 20
	c := archivetest.NewCluster(t, 1)
	c.Logs[0].Lead(epoch, true)
	c.Fill(0, 4)
	c.Step()
	if p := run(t, c, "newest").Partitions[0]; p.FloorTerm <= epoch {
		t.Errorf("the restored log begins with term %d, clients have seen %d", p.FloorTerm, epoch)
	}
}

// tailsOf returns the tail writer of another broker, which leads partition 0 and has the log
// source.
func tailsOf(t *testing.T, c *archivetest.Cluster, source archive.Source, objectBytesMax int) *archive.Tails {
	t.Helper()
	series, err := manifest.ClaimSeries(t.Context(), c.Mem, c.Layout, 2, 1, "another")
	must(t, err)
	led := archive.HostedPartition{Source: source, Archive: archive.NewPartition(archive.Config{Store: c.Mem, Dir: c.Dir(0), Source: source,
		Name: series.String()})}
	_, err = led.Archive.RunOnce(t.Context())
	must(t, err)
	return archive.NewTails(archive.TailsConfig{
		Store: c.Mem, Layout: c.Layout, Series: series, Now: c.Now, ObjectBytesMax: objectBytesMax,
		Partitions: func() []archive.HostedPartition { return []archive.HostedPartition{led} },
	})
}

// A group lost its majority, and an operator continued with the replica that was left. The bucket
// has only the first of the new leader's records, and all of the old leader's, which reach further.
// The restored log must end with the new leader's records: the old leader's next ones were given
// up.
func TestRecordsOfAnOlderEpochDoNotFollowANewerOne(t *testing.T) {
	c := archivetest.NewCluster(t, 1)
	c.Fill(0, 4)
	c.Step()
	left := c.Logs[0].Clone()
	c.Fill(0, 16)
	c.Step() // the old leader's tail reaches 60
	left.Lead(9, true)
	for range 30 {
		left.Append(3, 1)
	}
	tails := tailsOf(t, c, left, len(left.Bytes(0, 30)))
	var uploads []*archive.TailUpload
	_, err := tails.Round(t.Context(), false, func(u *archive.TailUpload) { uploads = append(uploads, u) })
	must(t, err)
	must(t, tails.Send(t.Context(), uploads[0]))
	p := run(t, c, "newest").Partitions[0]
	if got := read(t, c, p); p.End != 30 || !bytes.Equal(got, left.Bytes(0, 30)) {
		t.Errorf("the restored log ends at %d, want 30, or it has records of the old leader", p.End)
	}
}

// producerLog is a log whose batches have another producer id.
type producerLog struct {
	*archivetest.Log
	id int64
}

func (l producerLog) Borrow(context.Context, record.Offset, record.Offset, int, *logio.ReadAhead) ([][]byte, func(), error) {
	b := record.Builder{Producer: &record.Producer{ID: l.id}}
	b.Add(1, nil, []byte("value"))
	batch, err := b.Build(0)
	return [][]byte{batch}, func() {}, err
}

// Only a tail object of a topic that the metadata lacks has the newest producer id. The restored
// cluster must not hand out this id again: with two producers of one id, records of the second
// count as duplicates, and are acked but not stored.
func TestProducerIDsInTailsAreNotHandedOutAgain(t *testing.T) {
	const id = 1 << 40
	if next := nextProducerIDAfter(t, id); next <= id {
		t.Errorf("the next producer id is %d, the bucket has %d", next, int64(id))
	}
}

// As in Kafka, a client can put any id into a batch. The restored cluster must have ids left, and
// must still skip the real ones that the invented id hides.
func TestInventedProducerIDLeavesIDsForOthers(t *testing.T) {
	for _, id := range []int64{math.MaxInt64 - 2<<20, math.MaxInt64 - 1, math.MaxInt64} {
		if next := nextProducerIDAfter(t, id); next <= 1<<40 || next > 1<<50 {
			t.Errorf("after the invented id %d, the next producer id is %d", id, next)
		}
	}
}

// nextProducerIDAfter restores a bucket in which only an unlisted topic has the producer id.
func nextProducerIDAfter(t *testing.T, id int64) int64 {
	c := archivetest.NewCluster(t, 1)
	c.Step()
	log := archivetest.New(5)
	log.Append(1, 1)
	must(t, tailsOf(t, c, producerLog{log, id}, 0).RunOnce(t.Context()))
	cfg := config(c, "ids")
	cfg.Topics = func([]byte) ([]restore.Topic, error) { return nil, nil }
	plan, err := restore.Run(t.Context(), cfg)
	must(t, err)
	if len(plan.Unlisted) != 1 {
		t.Errorf("partitions without a topic: %v", plan.Unlisted)
	}
	return plan.NextProducerID
}
