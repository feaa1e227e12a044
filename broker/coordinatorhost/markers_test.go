package coordinatorhost

import (
	"errors"
	"slices"
	"testing"

	"tidewater/broker/cluster"
	"tidewater/broker/coordinator/txn"
	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// A marker reaches each partition in the epoch of the leader that it was sent to. The coordinator
// asks again for the partitions that failed, that have not answered, and that have no leader.
func TestMarkersReachTheirPartitions(t *testing.T) {
	at := func(n int32) txn.TopicPartition { return txn.TopicPartition{Topic: "t", Partition: n} }
	leaders := map[txn.TopicPartition]int32{at(0): 2, at(1): 1, at(2): 2, at(3): 2, at(4): cluster.NoLeader}
	router := Router{Lead: func(p txn.TopicPartition) (int32, record.LeaderEpoch, bool) {
		node, exists := leaders[p]
		return node, record.LeaderEpoch(10 + p.Partition), exists
	}}
	to, unled, missing := router.Route([]txn.TopicPartition{at(0), at(1), at(2), at(3), at(4), at(5)})
	if !slices.Equal(unled, []txn.TopicPartition{at(4)}) || !slices.Equal(missing, []txn.TopicPartition{at(5)}) || len(to) != 2 || to[0].Leader != 1 ||
		to[1].Leader != 2 {
		t.Fatalf("to %+v, without a leader %v, missing %v", to, unled, missing)
	}
	sent := logio.Marker{ProducerID: 7, ProducerEpoch: 3, Commit: true, CoordinatorEpoch: 9, Raised: true, Began: 77, Places: "places"}
	marking := NewMarkerRequest(to[1].Request(sent))
	if left := to[1].Left(nil); len(left) != 3 {
		t.Errorf("without an answer %v are left, want all", left)
	}
	answers, answered := map[int32]func(error){}, 0
	marking.Start(func(topic string, partition int32, m logio.Marker, done func(error)) {
		want := sent
		want.LeaderEpoch = record.LeaderEpoch(10 + partition)
		if topic != "t" || m != want {
			t.Errorf("%s-%d gets %+v, want %+v", topic, partition, m, want)
		}
		answers[partition] = done
	}, func() { answered++ })
	answers[0](nil)
	answers[2](errors.New("the disk is full"))
	if left := to[1].Left(marking.Response()); !slices.Equal(left, []txn.TopicPartition{at(2), at(3)}) || answered != 0 {
		t.Errorf("%v are left, and %d answers, while a partition has not answered", left, answered)
	}
	answers[3](logio.ErrInvalidProducerEpoch) // the producer went on, so it had its marker
	if left := to[1].Left(marking.Response()); !slices.Equal(left, []txn.TopicPartition{at(2)}) || answered != 1 {
		t.Errorf("%v are left, and %d answers, want 1", left, answered)
	}
}
