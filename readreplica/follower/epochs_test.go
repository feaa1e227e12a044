package follower

import (
	"errors"
	"testing"
	"time"

	"tidewater/broker/cluster"
	"tidewater/internal/logio"
	"tidewater/internal/record"
	"tidewater/readreplica"
	"tidewater/tiering/archive/archivetest"
	"tidewater/tiering/remote"
	"tidewater/tiering/restore"
)

// leadersOf returns the leaders of a replica with one broker.
func leadersOf(source followedSource, now func() time.Time) *Leaders {
	l := newLeaders(1, func() *cluster.View { return &cluster.View{} }, source, now)
	l.seen, l.brokers = l.view(), brokerSet{[]int32{1}, []int32{1}}
	l.epochs.lineage.Store(&lineage{incarnation: 1})
	return l
}

// followedLog is a source with 30 records of epoch 5, and a replica of it.
type followedLog struct {
	*archivetest.Cluster
	source *readreplica.Cluster
	id     record.PartitionID
}

func newFollowedLog(t *testing.T) *followedLog {
	f := &followedLog{Cluster: archivetest.NewCluster(t, 1)}
	f.id = f.Dir(0).ID
	f.Fill(0, 10)
	f.reopen()
	return f
}

// reopen gives the replica a new log, as a new incarnation does.
func (f *followedLog) reopen() {
	cache, err := remote.OpenCache(remote.CacheConfig{})
	if err != nil {
		f.T.Fatal(err)
	}
	f.source = readreplica.Open(readreplica.Config{Store: f.Mem, Layout: f.Layout.At(0), Cache: cache, Now: f.Now,
		Topics: func(blob []byte) ([]readreplica.Topic, error) {
			return []readreplica.Topic{{Name: string(blob), ID: f.ID, Partitions: 1}}, nil
		}})
	f.follow(time.Second)
}

func (f *followedLog) follow(d time.Duration) {
	for range d / time.Second {
		f.Step()
		if err := f.source.RunOnce(f.T.Context()); err != nil {
			f.T.Fatal(err)
		}
	}
}

func (f *followedLog) Partition(id record.PartitionID) *readreplica.Partition {
	return f.source.Partition(id)
}
func (f *followedLog) Lag(id record.PartitionID) time.Duration { return f.source.Lag(id) }

// restored tells the leaders that incarnation 3 has 12 records in common with incarnation 2.
func (f *followedLog) restored(l *Leaders) {
	l.epochs.lineage.Store(&lineage{incarnation: 3, previous: 2, shared: map[uint32]map[record.PartitionID]restore.CommonPrefix{2: {f.id: {End: 12}}}})
}

func (f *followedLog) log(l *Leaders) *Log {
	log, err := l.Log(f.id, f.Partition(f.id))
	if err != nil {
		f.T.Fatal(err)
	}
	return log
}

func (f *followedLog) read(l *Leaders, epoch record.LeaderEpoch) error {
	_, err := f.log(l).Read(f.T.Context(), logio.ReadRequest{BytesMax: 1, MinOne: true, CurrentEpoch: epoch})
	return err
}

// The replica's controller has a higher epoch than the source, which was restored.
// Consumers get records again, and learn where the logs differ. A restart raises nothing further.
func TestReplicaServesASourceWhoseEpochsWentBack(t *testing.T) {
	f := newFollowedLog(t)
	stored := record.LeaderEpoch(7)
	start := func() *Leaders {
		l := leadersOf(f, f.Now)
		l.epochs.stored = func(record.PartitionID) record.LeaderEpoch { return stored }
		f.restored(l)
		return l
	}
	l := start()
	if err := f.read(l, 7); !errors.Is(err, logio.ErrUnknownEpoch) {
		t.Errorf("a broker that may only be behind another one answers %v", err)
	}
	f.follow(2 * rangeMargin)
	o, _ := f.log(l).Offsets()
	if stored = o.Epoch; stored <= 7 || f.read(l, stored) != nil || !errors.Is(f.read(l, 7), logio.ErrFencedEpoch) {
		t.Fatalf("epoch %d: %v, and for the old one %v", stored, f.read(l, stored), f.read(l, 7))
	}
	wantEnds := func(want map[record.LeaderEpoch]record.Offset) {
		t.Helper()
		for epoch, at := range want {
			if end, err := f.log(l).EpochEnd(epoch); err != nil || end.End != at {
				t.Errorf("epoch %d ends at %+v, want %d: %v", epoch, end, at, err)
			}
		}
	}
	wantEnds(map[record.LeaderEpoch]record.Offset{7: 12, 5: 12, stored: 30})
	l = start()
	if err := f.read(l, stored); err != nil {
		t.Errorf("after a restart: %v", err)
	}
	wantEnds(map[record.LeaderEpoch]record.Offset{7: 12, 5: 30, stored: 30})
}

// A new incarnation has the epoch of the old one. A consumer that runs must not continue at its
// position without a check.
func TestNewIncarnationWithTheSameEpochFencesConsumers(t *testing.T) {
	f := newFollowedLog(t)
	l := leadersOf(f, f.Now)
	if err := f.read(l, 5); err != nil {
		t.Fatal(err)
	}
	f.restored(l)
	f.reopen()
	if err := f.read(l, 5); err == nil {
		t.Error("the new log answers at once")
	}
	f.follow(2 * time.Second)
	if end, _ := f.log(l).EpochEnd(5); !errors.Is(f.read(l, 5), logio.ErrFencedEpoch) || end.End != 12 {
		t.Errorf("the read fails with %v, and the epoch ends at %+v", f.read(l, 5), end)
	}
}
