package kafka

import (
	"context"
	"encoding/binary"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"tidewater/broker/cluster"
	"tidewater/internal/record"
)

// leading is the leader of a partition and its epoch. node is -1 if the leader is not known.
type leading struct {
	node  int32
	epoch record.LeaderEpoch
}

// leader returns the newest leader that this broker knows: from its own replica, which hears
// elections, or from the controller. Only the replica knows whether this broker still leads.
func (s *Server) leader(id record.PartitionID, p *cluster.Partition) leading {
	if l, ok := s.cfg.Followed.leader(id); ok {
		return l
	}
	node, epoch := s.cfg.Partitions.Leader(id)
	switch hosted := epoch >= 0; {
	case node >= 0 && epoch > p.LeaderEpoch:
		return leading{node, epoch}
	case hosted && node != s.cfg.NodeID && p.Leader == s.cfg.NodeID:
		return leading{cluster.NoLeader, p.LeaderEpoch}
	}
	return leading{p.Leader, p.LeaderEpoch}
}

// hints finds the leaders for one answer.
type hints struct {
	ctx   context.Context
	until time.Time // leaders that are not known by then are left out
	named []int32   // the leaders that were found
	there []int32   // brokers that answered since the request came
	use   *use      // of the request: its time does not count while the answer waits
}

const (
	// hintWait is how long an answer that refers a client to another broker waits until the leader is
	// known. An election after the loss of a leader, or a transfer of leadership, takes less. Without
	// the leader, the client has to ask for metadata, which some clients do only every few seconds.
	hintWait  = 700 * time.Millisecond
	hintEvery = 5 * time.Millisecond
	// metadataWait is how long an answer to Metadata waits for elections. It is longer than an election
	// takes on a busy machine: after an answer without a leader, a client may ask again only after five
	// seconds (MetadataMinAge of franz-go).
	metadataWait = 2 * time.Second
)

func newHints(ctx context.Context, r *request, wait time.Duration) *hints {
	return &hints{ctx: ctx, until: time.Now().Add(wait), use: r.use}
}

// sleep waits a moment before the next check. It returns false if the client is gone.
func (h *hints) sleep() bool {
	h.use.stop()
	defer h.use.start()
	select {
	case <-time.After(hintEvery):
		return true
	case <-h.ctx.Done():
		return false
	}
}

// hint returns the leader for an answer with an error that says that the client asked the wrong
// broker, or used an old epoch (KIP-951). A broker never names itself.
func (s *Server) hint(h *hints, code int16, name []byte, id record.TopicID, byID bool, partition int32) leading {
	none := leading{-1, -1}
	if code != kerr.NotLeaderForPartition.Code && code != kerr.FencedLeaderEpoch.Code {
		return none
	}
	t, err := s.resolve(name, id, byID)
	if err != nil || partition < 0 || int(partition) >= len(t.partitions) {
		return none
	}
	p := record.PartitionID{Topic: t.id, Partition: partition}
	if s.cfg.Followed.has(p) {
		return none // its leader changes within an epoch, and clients ignore such a hint
	}
	s.awaitLeader(h, p, &t.partitions[partition])
	l := s.leader(p, &t.partitions[partition])
	if l.node == s.cfg.NodeID || l.node < 0 || !s.alive(l.node) {
		return none
	}
	h.named = append(h.named, l.node)
	return l
}

// awaitLeader waits, within bounds, while this broker's replica knows no leader, or while
// leadership is being transferred. A broker that is cut off never hears of one, so the wait is
// limited for the whole answer.
func (s *Server) awaitLeader(h *hints, id record.PartitionID, p *cluster.Partition) {
	for {
		node, epoch := s.cfg.Partitions.Leader(id)
		hosted := epoch >= 0
		if !hosted || node >= 0 && node != s.cfg.NodeID || !s.electable(p) || time.Now().After(h.until) {
			return
		}
		if !h.sleep() {
			return
		}
	}
}

// livingLeader returns the leader, if its broker is up. While there is none and enough replicas are
// up to elect one, it waits, within bounds. Then node is -1.
func (s *Server) livingLeader(h *hints, id record.PartitionID, p *cluster.Partition) leading {
	for {
		l := s.leader(id, p)
		if l.node >= 0 && s.there(h, l.node) {
			return l
		}
		l.node = cluster.NoLeader
		if !s.electable(p) && !s.cfg.Followed.has(id) || time.Now().After(h.until) {
			return l
		}
		if !h.sleep() {
			return l
		}
		if t := s.cfg.View().Topic(id.Topic); t != nil && int(id.Partition) < len(t.Partitions) {
			p = &t.Partitions[id.Partition]
		}
	}
}

// electable reports whether enough replicas of a partition are up to elect a leader, as far as this
// broker knows.
func (s *Server) electable(p *cluster.Partition) bool {
	up := 0
	for _, r := range p.Replicas {
		if s.alive(r.Node) {
			up++
		}
	}
	return up > len(p.Replicas)/2
}

// there reports whether a broker answers now. A client whose broker was killed asks another one
// within a millisecond, and that one may not have noticed the loss yet.
func (s *Server) there(h *hints, node int32) bool {
	if node == s.cfg.NodeID || slices.Contains(h.there, node) {
		return true
	}
	if !s.alive(node) || s.cfg.Answers != nil && !s.cfg.Answers(h.ctx, node) {
		return false
	}
	h.there = append(h.there, node)
	return true
}

// appendCurrentLeader writes the leader as a tagged field.
func appendCurrentLeader(b []byte, tag uint64, l leading) []byte {
	b = binary.AppendUvarint(b, tag)
	b = append(b, 4+4+1)
	b = binary.BigEndian.AppendUint32(b, uint32(l.node))
	b = binary.BigEndian.AppendUint32(b, uint32(l.epoch))
	return append(b, 0)
}

// appendEndpoints writes the tags of an answer: tag 0 has the addresses of the brokers that were
// named as leaders. Without such brokers there is no tag.
func (s *Server) appendEndpoints(r *request, b []byte, nodes []int32) []byte {
	var list []byte
	n := 0
	for _, k := range s.cfg.View().Brokers() {
		if !slices.Contains(nodes, k.ID) {
			continue
		}
		l := s.clientListener(r, k)
		list = binary.BigEndian.AppendUint32(list, uint32(k.ID))
		list = appendString(list, l.Host, true)
		list = binary.BigEndian.AppendUint32(list, uint32(l.Port))
		list = appendMessage(list, k.Rack, true)
		list = append(list, 0)
		n++
	}
	if n == 0 {
		return append(b, 0)
	}
	length := binary.AppendUvarint(nil, uint64(n)+1)
	b = append(b, 1, 0)
	b = binary.AppendUvarint(b, uint64(len(length)+len(list)))
	return append(append(b, length...), list...)
}

// alive reports whether a broker is up, as far as this one knows.
func (s *Server) alive(node int32) bool {
	return node == s.cfg.NodeID || s.cfg.Alive == nil || s.cfg.Alive(node)
}

// preferred returns the replica from which a consumer in rack should read (KIP-392). It is one in
// that rack that keeps up with the leader, if the leader is in another rack. -1 is the leader
// itself.
func (s *Server) preferred(rack string, id record.PartitionID, p *cluster.Partition) int32 {
	if rack == "" || len(p.Replicas) < 2 {
		return -1
	}
	found := int32(-1)
	for _, b := range s.cfg.View().Brokers() {
		if b.Rack != rack || !slices.ContainsFunc(p.Replicas, func(r cluster.Replica) bool { return r.Node == b.ID }) {
			continue
		}
		if b.ID == s.cfg.NodeID {
			return -1
		}
		if found < 0 && s.alive(b.ID) && s.cfg.Partitions.InStep(id, b.ID) {
			found = b.ID
		}
	}
	return found
}
