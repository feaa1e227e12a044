package follower

import (
	"errors"
	"testing"
	"time"

	"tidewater/internal/logio"
	"tidewater/internal/record"
	"tidewater/readreplica"
	"tidewater/tiering/archive/archivetest"
	"tidewater/tiering/remote"
)

// Shows that only the partitions of a broker that stops move, and that they go to all others.
func TestOnlyThePartitionsOfAStoppedBrokerMove(t *testing.T) {
	all := []int32{1, 2, 5, 9}
	before, after := brokerSet{all, all}, brokerSet{all, []int32{1, 5, 9}}
	led := map[int32]int{}
	for n := range int32(24) {
		id := record.PartitionID{Topic: record.TopicID{0xff, 0xff, 0xff, 0xfe}, Partition: n}
		was, is := before.leaderOf(id), after.leaderOf(id)
		if led[is]++; was != 2 && is != was {
			t.Errorf("partition %d moves from %d to %d", n, was, is)
		}
	}
	if led[1] != 8 || led[5] != 8 || led[9] != 8 {
		t.Errorf("partitions by leader: %v", led)
	}
}

// A consumer comes from a broker that had read further in the bucket. Shows that the new leader
// lets it wait until it has read the bucket, and only then says that an offset does not exist.
func TestNewLeaderDoesNotResetAConsumerThatIsAhead(t *testing.T) {
	c := archivetest.NewCluster(t, 1)
	c.Fill(0, 2)
	c.Step()
	cache, err := remote.OpenCache(remote.CacheConfig{})
	if err != nil {
		t.Fatal(err)
	}
	source := readreplica.Open(readreplica.Config{Store: c.Mem, Layout: c.Layout.At(0), Cache: cache, Now: c.Now,
		Topics: func(blob []byte) ([]readreplica.Topic, error) {
			return []readreplica.Topic{{Name: string(blob), ID: c.ID, Partitions: 1}}, nil
		}})
	follow := func() {
		if err := source.RunOnce(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	follow()
	id := c.Dir(0).ID
	l := leadersOf(source, c.Now)
	log, err := l.Log(id, source.Partition(id))
	if err != nil {
		t.Fatal(err)
	}
	log.alone = false
	c.Fill(0, 2)
	for range 2 * rangeMargin / time.Second { // time alone changes nothing
		c.Step()
	}
	ahead := c.Logs[0].Marks().HighWatermark
	read := func(at record.Offset) error {
		_, err := log.Read(t.Context(), logio.ReadRequest{Offset: at, BytesMax: 1, MinOne: true, CurrentEpoch: -1})
		return err
	}
	_, errEnd := log.EpochEnd(epochOf(log.Partition))
	if !errors.Is(read(ahead), logio.ErrNotAvailable) || !errors.Is(errEnd, logio.ErrNotAvailable) || read(0) != nil {
		t.Errorf("a leader that is behind answers %v, %v and %v", read(ahead), errEnd, read(0))
	}
	follow()
	end, errEnd := log.EpochEnd(epochOf(log.Partition))
	if read(ahead) != nil || end.End != ahead || !errors.Is(read(ahead+1), logio.ErrOffsetOutOfRange) {
		t.Errorf("a leader that has read the bucket answers %v, %+v, %v and %v", read(ahead), end, errEnd, read(ahead+1))
	}
}
