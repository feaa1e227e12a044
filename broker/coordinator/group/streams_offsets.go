package group

import (
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// canCommit checks whether the client may commit to a streams group. A commit with an older epoch
// may still be valid (accepts).
func (s *streamsGroup) canCommit(_ time.Time, req *kmsg.OffsetCommitRequest, _ bool) int16 {
	m := s.members[req.MemberID]
	switch {
	case req.Generation < 0 && len(s.members) == 0: // an administrator
		return 0
	case m == nil:
		return kerr.UnknownMemberID.Code
	case req.Version < memberEpochVersion:
		return kerr.UnsupportedVersion.Code
	case req.Generation > m.epoch:
		return kerr.StaleMemberEpoch.Code
	}
	return 0
}

// accepts reports whether a commit with an older epoch is valid for a partition: the member had the
// task that reads it in that epoch, and still has it.
func (s *streams) accepts(m *streamsMember, topic string, partition, epoch int32) bool {
	if s.topology == nil {
		return false
	}
	if s.readers == nil {
		s.readers = map[string]string{}
		for _, sub := range slices.Backward(s.topology.Subtopologies) {
			for _, name := range sources(&sub) {
				s.readers[name] = sub.SubtopologyID
			}
		}
	}
	id, read := s.readers[topic]
	t := task{subtopology: id, partition: partition}
	have, ok := m.has.find(activeRole, t)
	if !ok {
		have, ok = m.revoking.find(activeRole, t)
	}
	return read && ok && epoch >= have.since
}

// staleCommit returns a code if the member's epoch is one in which it did not have the partition.
func (s *streams) staleCommit(req *kmsg.OffsetCommitRequest, topic string, partition int32) int16 {
	m := s.members[req.MemberID]
	if m == nil || req.Generation >= m.epoch || s.accepts(m, topic, partition, req.Generation) {
		return 0
	}
	return kerr.StaleMemberEpoch.Code
}

// canFetch checks a member's epoch, if the request has one (OffsetFetch from v9 on).
func (s *streams) canFetch(ask kmsg.OffsetFetchRequestGroup) int16 {
	if ask.MemberID == nil && ask.MemberEpoch < 0 {
		return 0
	}
	if ask.MemberID != nil && s.members[*ask.MemberID] != nil {
		if s.members[*ask.MemberID].epoch != ask.MemberEpoch {
			return kerr.StaleMemberEpoch.Code
		}
		return 0
	}
	return kerr.UnknownMemberID.Code
}
