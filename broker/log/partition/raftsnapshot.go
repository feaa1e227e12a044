package partition

import (
	"encoding/binary"
	"fmt"

	"tidewater/broker/log/multiraft"
	"tidewater/broker/log/segment"
	"tidewater/internal/record"
)

// The RaftSnapshot of a partition has what a replica needs in addition to the copied segments
// (docs/formats/raft-snapshot.md): the content of a mark, and the producer snapshot at the same
// offset.
const (
	raftSnapshotMagic   = "TWRS"
	raftSnapshotVersion = 1
)

func encodeRaftSnapshot(id segment.Identity, s *state) []byte {
	mark := s.encode()
	who := encodeSnapshot(id, s.next, &s.producers)
	b := append(make([]byte, 0, 24+len(mark)+len(who)), raftSnapshotMagic...)
	b = binary.BigEndian.AppendUint16(b, raftSnapshotVersion)
	b = binary.BigEndian.AppendUint16(b, raftSnapshotVersion)
	b = binary.BigEndian.AppendUint32(b, uint32(len(mark)))
	b = append(b, mark...)
	b = binary.BigEndian.AppendUint32(b, uint32(len(who)))
	b = append(b, who...)
	return seal(b)
}

// decodeRaftSnapshot reads the result of encodeRaftSnapshot. snapshot is the encoded producer
// snapshot.
func decodeRaftSnapshot(data []byte) (id segment.Identity, s state, snapshot []byte, err error) {
	const what = "RaftSnapshot of a partition"
	f, err := unseal(what, data, raftSnapshotMagic, raftSnapshotVersion)
	if err != nil {
		return id, s, nil, err
	}
	mark := f.Take(int(f.Uint32()))
	snapshot = f.Take(int(f.Uint32()))
	if err := f.end(what); err != nil {
		return id, s, nil, err
	}
	if s.position, _, err = decodeMark(mark); err != nil {
		return id, s, nil, fmt.Errorf("%s: %w", what, err)
	}
	var next record.Offset
	if id, next, s.producers, err = decodeSnapshot(snapshot); err != nil {
		return id, s, nil, fmt.Errorf("%s: %w", what, err)
	}
	if next != s.next {
		return id, s, nil, fmt.Errorf("%w: %s: producers at offset %d, the mark at %d", ErrCorrupt, what, next, s.next)
	}
	return id, s, snapshot, nil
}

// Snapshot implements multiraft.StateMachine. It returns the state at the last entry in synced
// segments, since another replica can copy no more than that. If that is not far enough, it returns
// ErrNotYet, and the next WriteSegments is due at once.
func (m *stateMachine) Snapshot(least record.Index) (multiraft.Snapshot, error) {
	p := (*Partition)(m)
	defer p.cfg.Wake() // after the unlock
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed || p.stable.index < least {
		p.writeWanted = true
		return multiraft.Snapshot{}, fmt.Errorf("%w: %s is written up to entry %d, asked for %d", multiraft.ErrNotYet, p.Name(), p.stable.index, least)
	}
	return multiraft.Snapshot{Index: p.stable.index, Term: p.stable.term, Data: encodeRaftSnapshot(p.cfg.Identity, &p.stable)}, nil
}
