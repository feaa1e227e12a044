package main

import (
	"sync"
	"sync/atomic"
	"time"
)

// deliveriesMax is the number of deliveries after which a share group gives up on a record: Kafka's
// group.share.delivery.count.limit.
const deliveriesMax = 5

// Acknowledgement types, numbered as in ShareAcknowledge requests.
const (
	accepts  int8 = 1
	releases int8 = 2
	rejects  int8 = 3
)

// shares stores which records of a topic were delivered to the members of a share group, and how
// the members acknowledged them. It is safe for concurrent use.
type shares struct {
	*tally
	topic     string
	delivered atomic.Int64

	mu         sync.Mutex
	partitions []map[int64]*deliveryHistory // by offset
}

// deliveryHistory is the delivery history of one record.
type deliveryHistory struct {
	key   key
	times int   // number of deliveries
	count int16 // the highest delivery count seen
	// settled is true once a member is about to accept or reject the record.
	settled  bool
	through  time.Time // when a broker confirmed the accept or reject; zero until then
	released int16     // the highest delivery count whose release a broker confirmed
	again    time.Time // when the broker confirmed that release
}

func newShares(t *tally, topic string, partitions int) *shares {
	s := &shares{tally: t, topic: topic, partitions: make([]map[int64]*deliveryHistory, partitions)}
	for p := range s.partitions {
		s.partitions[p] = map[int64]*deliveryHistory{}
	}
	return s
}

// given checks and stores a delivery. asked is when the member sent the ShareFetch request.
//
// A delivery contradicts an acknowledgement only if it was requested after a broker confirmed that
// acknowledgement. An earlier request may still return the record: the leader may have built the
// response before it was replaced or paused.
func (s *shares) given(member string, partition int, offset int64, k key, count int16, asked time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.polled.Add(1)
	s.delivered.Add(1)
	r := s.partitions[partition][offset]
	if r == nil {
		r = &deliveryHistory{key: k}
		s.partitions[partition][offset] = r
	}
	if r.key != k {
		s.report(inconsistent, "%s: partition %d offset %d: %s was delivered to %s, but another member got %s", s.topic, partition, offset, k, member, r.key)
	}
	if !r.through.IsZero() && asked.After(r.through) {
		s.report(duplicate, "%s: partition %d offset %d: %s was delivered to %s, which requested it %s after it was accepted or rejected",
			s.topic, partition, offset, k, member, asked.Sub(r.through))
	}
	// After a confirmed release, the next delivery must have a higher count.
	if count < 1 || count > deliveriesMax || r.released > 0 && asked.After(r.again) && count <= r.released {
		s.report(miscounted, "%s: partition %d offset %d: %s was delivered to %s as delivery %d, delivery %d was released",
			s.topic, partition, offset, k, member, count, r.released)
	}
	r.times++
	r.count = max(r.count, count)
}

// says records the acknowledgement that a member is about to send.
func (s *shares) says(partition int, offset int64, what int8) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if what != releases {
		s.partitions[partition][offset].settled = true
	}
}

// told records that a broker confirmed the acknowledgement of a delivery.
func (s *shares) told(partition int, offset int64, what int8, count int16) {
	s.mu.Lock()
	defer s.mu.Unlock()
	r := s.partitions[partition][offset]
	switch now := s.now(); {
	case what != releases && r.through.IsZero():
		r.through = now
	case what == releases && count > r.released:
		r.released, r.again = count, now
	}
}

// audit checks a partition after the group has reached its end. Each record must have been
// accepted, rejected, or delivered deliveriesMax times.
func (s *shares) audit(partition int, log []key) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for offset, k := range log {
		switch r := s.partitions[partition][int64(offset)]; {
		case k == 0:
		case r == nil:
			s.report(lost, "%s: partition %d offset %d: the group is past %s, but no member received it", s.topic, partition, offset, k)
		case !r.settled && r.count < deliveriesMax:
			s.report(lost, "%s: partition %d offset %d: the group is past %s, which was delivered %d times, up to delivery %d, "+
				"and never accepted or rejected", s.topic, partition, offset, k, r.times, r.count)
		}
	}
}
