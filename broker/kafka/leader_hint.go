package kafka

import (
	"encoding/binary"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"

	"tidewater/internal/record"
)

// hint returns the leader for an answer with an error that says that the client asked the wrong
// broker, or used an old epoch (KIP-951). A broker never names itself.
func (s *Server) hint(h *leaderHints, code int16, name []byte, id record.TopicID, byID bool, partition int32) leaderAndEpoch {
	none := leaderAndEpoch{-1, -1}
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
	s.leaders.awaitLeader(h, p, &t.partitions[partition])
	l := s.leaders.leader(p, &t.partitions[partition])
	if l.node == s.cfg.NodeID || l.node < 0 || !s.leaders.alive(l.node) {
		return none
	}
	h.named = append(h.named, l.node)
	return l
}

// appendCurrentLeader writes the leader as a tagged field.
func appendCurrentLeader(b []byte, tag uint64, l leaderAndEpoch) []byte {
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
