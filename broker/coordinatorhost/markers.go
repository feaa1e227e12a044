package coordinatorhost

import (
	"cmp"
	"encoding/binary"
	"errors"
	"slices"
	"sync"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/cluster"
	"tidewater/broker/coordinator/txn"
	"tidewater/broker/kafka"
	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// The way of a transaction's markers into its partitions. Nothing here starts a goroutine or reads
// a clock: marking.go calls it in a broker, and test/sim in the simulation.
//
//	coordinator                                   leaders of the partitions
//	  Router.Route ── one Delivery for each leader
//	  Delivery.Request ── WriteTxnMarkers ──────► NewMarking
//	                                              Marking.Start ──► logs
//	  Delivery.Left ◄──────────────────────────── Marking.Response, when all logs have answered
//	  asks again for what is left

// Destination is a partition that gets a marker, and the leader epoch to which the marker is sent;
// 0 is any epoch.
//
// The epoch is there for markers that arrive late. If others have led the partition since, the
// marker may belong to an earlier transaction of the producer, and must not end the present one.
type Destination struct {
	txn.TopicPartition
	Epoch record.LeaderEpoch
}

// Delivery is what one leader is asked to mark.
type Delivery struct {
	Leader int32
	To     []Destination
}

// Router finds the leaders of partitions that get a marker.
type Router struct {
	// Lead returns the leader of a partition with its epoch, cluster.NoLeader if it has none, and
	// false if the partition does not exist.
	Lead func(txn.TopicPartition) (node int32, epoch record.LeaderEpoch, exists bool)
	// Fault plants errors that the simulation's checkers must catch.
	Fault Fault
}

// Fault switches off a safety rule, for tests. Only the zero value is safe for data.
type Fault struct {
	// SkipUnled treats partitions without a leader as if they had their marker.
	SkipUnled bool
}

// Route sorts partitions by their leaders. unled are the partitions without a leader: the
// coordinator asks again, since they get one. missing are those that do not exist.
func (r *Router) Route(places []txn.TopicPartition) (to []Delivery, unled, missing []txn.TopicPartition) {
	for _, p := range places {
		node, epoch, exists := r.Lead(p)
		switch {
		case !exists:
			missing = append(missing, p)
			continue
		case node == cluster.NoLeader:
			if !r.Fault.SkipUnled {
				unled = append(unled, p)
			}
			continue
		}
		i, found := slices.BinarySearchFunc(to, node, func(d Delivery, node int32) int { return cmp.Compare(d.Leader, node) })
		if !found {
			to = slices.Insert(to, i, Delivery{Leader: node})
		}
		to[i].To = append(to[i].To, Destination{p, epoch})
	}
	return to, unled, missing
}

// epochTag carries Destination.Epoch, for each topic of a request.
const epochTag = logio.BeganTag + 1

// Request returns the request that brings a marker to the leader. Kafka's WriteTxnMarkers has no
// fields for some of what a marker needs here, so they travel as tags.
func (d *Delivery) Request(m logio.Marker) *kmsg.WriteTxnMarkersRequest {
	one := kmsg.WriteTxnMarkersRequestMarker{ProducerID: m.ProducerID, ProducerEpoch: m.ProducerEpoch,
		Committed: m.Commit, CoordinatorEpoch: m.CoordinatorEpoch}
	if m.Raised {
		one.TransactionVersion = 2
	}
	setTag(&one.UnknownTags, logio.BeganTag, m.Began)
	one.UnknownTags.Set(logio.PlacesTag, []byte(m.Places))
	for _, p := range d.To {
		to := kmsg.WriteTxnMarkersRequestMarkerTopic{Topic: p.Topic, Partitions: []int32{p.Partition}}
		setTag(&to.UnknownTags, epochTag, int64(p.Epoch))
		one.Topics = append(one.Topics, to)
	}
	req := kmsg.NewPtrWriteTxnMarkersRequest()
	req.Markers = append(req.Markers, one)
	return req
}

func setTag(t *kmsg.Tags, key uint32, n int64) {
	t.Set(key, binary.BigEndian.AppendUint64(nil, uint64(n)))
}

// Left returns the partitions of which the leader's answer does not say that they have the marker.
// A nil answer says nothing.
func (d *Delivery) Left(resp *kmsg.WriteTxnMarkersResponse) (left []txn.TopicPartition) {
	ended := map[txn.TopicPartition]bool{}
	if resp != nil {
		for _, m := range resp.Markers {
			for _, t := range m.Topics {
				for _, p := range t.Partitions {
					ended[txn.TopicPartition{Topic: t.Topic, Partition: p.Partition}] = p.ErrorCode == 0
				}
			}
		}
	}
	for _, p := range d.To {
		if !ended[p.TopicPartition] {
			left = append(left, p.TopicPartition)
		}
	}
	return left
}

// MarkerRequest is a request for markers in partitions that this broker leads.
type MarkerRequest struct {
	markers []*pendingMarker

	mu       sync.Mutex
	waiting  int // partitions that have not answered
	answered func()
}

// pendingMarker is one of its markers.
type pendingMarker struct {
	marker logio.Marker
	to     []Destination
	ended  map[txn.TopicPartition]bool // guarded by MarkerRequest.mu
}

// NewMarkerRequest reads a request.
func NewMarkerRequest(req *kmsg.WriteTxnMarkersRequest) *MarkerRequest {
	out := &MarkerRequest{}
	for i := range req.Markers {
		x := &req.Markers[i]
		m := logio.Marker{ProducerID: x.ProducerID, ProducerEpoch: x.ProducerEpoch, Commit: x.Committed,
			CoordinatorEpoch: x.CoordinatorEpoch, Raised: x.TransactionVersion >= 2}
		m.Began, m.Places = kafka.Tag(&x.UnknownTags, logio.BeganTag), kafka.TagText(&x.UnknownTags, logio.PlacesTag)
		var to []Destination
		for _, t := range x.Topics {
			epoch := record.LeaderEpoch(kafka.Tag(&t.UnknownTags, epochTag))
			for _, p := range t.Partitions {
				to = append(to, Destination{txn.TopicPartition{Topic: t.Topic, Partition: p}, epoch})
			}
		}
		out.add(m, to)
	}
	return out
}

func (r *MarkerRequest) add(m logio.Marker, to []Destination) {
	r.markers = append(r.markers, &pendingMarker{marker: m, to: to, ended: map[txn.TopicPartition]bool{}})
	r.waiting += len(to)
}

// Start has end write each marker to its partition. It calls answered once, when all partitions
// have answered, which may be before Start returns.
func (r *MarkerRequest) Start(end func(topic string, partition int32, m logio.Marker, done func(error)), answered func()) {
	r.mu.Lock()
	r.answered = answered
	r.waiting++ // for Start itself: it ends a request without partitions, too
	r.mu.Unlock()
	for _, one := range r.markers {
		for _, p := range one.to {
			m := one.marker
			m.LeaderEpoch = p.Epoch
			end(p.Topic, p.Partition, m, func(err error) {
				// A producer that has a newer epoch got its marker: it could not have gone on
				// without it.
				r.done(one, p.TopicPartition, err == nil || errors.Is(err, logio.ErrInvalidProducerEpoch))
			})
		}
	}
	r.done(nil, txn.TopicPartition{}, false)
}

func (r *MarkerRequest) done(one *pendingMarker, p txn.TopicPartition, ended bool) {
	r.mu.Lock()
	if ended {
		one.ended[p] = true
	}
	r.waiting--
	last := r.waiting == 0
	r.mu.Unlock()
	if last {
		r.answered()
	}
}

// Response returns what is known so far. A partition that has not answered yet, or failed, has an
// error code: whatever the reason, the coordinator asks again.
func (r *MarkerRequest) Response() *kmsg.WriteTxnMarkersResponse {
	r.mu.Lock()
	defer r.mu.Unlock()
	resp := kmsg.NewPtrWriteTxnMarkersResponse()
	for _, one := range r.markers {
		out := kmsg.WriteTxnMarkersResponseMarker{ProducerID: one.marker.ProducerID}
		for _, p := range one.to {
			answer := kmsg.WriteTxnMarkersResponseMarkerTopicPartition{Partition: p.Partition}
			if !one.ended[p.TopicPartition] {
				answer.ErrorCode = kerr.NotLeaderForPartition.Code
			}
			out.Topics = append(out.Topics, kmsg.WriteTxnMarkersResponseMarkerTopic{Topic: p.Topic,
				Partitions: []kmsg.WriteTxnMarkersResponseMarkerTopicPartition{answer}})
		}
		resp.Markers = append(resp.Markers, out)
	}
	return resp
}
