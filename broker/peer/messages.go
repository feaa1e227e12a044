package peer

import (
	"encoding/binary"
	"fmt"

	"go.etcd.io/raft/v3/raftpb"

	"tidewater/broker/log/multiraft"
	"tidewater/internal/wire"
)

// metaBytesMax limits the part of a frame before the bytes of the entries.
const metaBytesMax = 4 << 20

// Flags of a message.
const (
	flagReject   = 1
	flagContext  = 2
	flagEntries  = 4
	flagSnapshot = 8
	flagsKnown   = flagReject | flagContext | flagEntries | flagSnapshot
)

// travels reports whether Raft sends messages of this type to other replicas. All others stay on
// their broker.
func travels(t raftpb.MessageType) bool {
	switch t {
	case raftpb.MsgApp, raftpb.MsgAppResp, raftpb.MsgVote, raftpb.MsgVoteResp, raftpb.MsgSnap,
		raftpb.MsgHeartbeat, raftpb.MsgHeartbeatResp, raftpb.MsgTransferLeader, raftpb.MsgTimeoutNow,
		raftpb.MsgReadIndex, raftpb.MsgReadIndexResp, raftpb.MsgPreVote, raftpb.MsgPreVoteResp, raftpb.MsgForgetLeader:
		return true
	}
	return false
}

// appendMeta appends a message without the bytes of its entries and snapshot.
func appendMeta(b []byte, m *multiraft.Message) []byte {
	flags := byte(0)
	if m.Reject {
		flags |= flagReject
	}
	if len(m.Context) > 0 {
		flags |= flagContext
	}
	if len(m.Entries) > 0 {
		flags |= flagEntries
	}
	if m.Snapshot != nil {
		flags |= flagSnapshot
	}
	b = append(b, byte(m.Type), flags)
	b = append(b, m.Group.Topic[:]...)
	b = binary.AppendUvarint(b, uint64(uint32(m.Group.Partition)))
	for _, v := range [...]uint64{m.To, m.From, m.Term, m.LogTerm, m.Index, m.Commit, m.Vote, m.RejectHint} {
		b = binary.AppendUvarint(b, v)
	}
	if flags&flagContext != 0 {
		b = wire.AppendBytes(b, m.Context)
	}
	if flags&flagEntries != 0 {
		b = binary.AppendUvarint(b, uint64(len(m.Entries)))
		for i := range m.Entries {
			e := &m.Entries[i]
			b = append(b, byte(e.Type))
			b = binary.AppendUvarint(b, e.Term)
			b = binary.AppendUvarint(b, e.Index)
			b = binary.AppendUvarint(b, uint64(len(e.Data)))
		}
	}
	if flags&flagSnapshot != 0 {
		b = appendSnapshotMeta(b, m.Snapshot)
	}
	return b
}

func appendSnapshotMeta(b []byte, s *raftpb.Snapshot) []byte {
	b = binary.AppendUvarint(b, s.Metadata.Index)
	b = binary.AppendUvarint(b, s.Metadata.Term)
	c := &s.Metadata.ConfState
	for _, ids := range [...][]uint64{c.Voters, c.Learners, c.VotersOutgoing, c.LearnersNext} {
		b = binary.AppendUvarint(b, uint64(len(ids)))
		for _, id := range ids {
			b = binary.AppendUvarint(b, id)
		}
	}
	b = wire.AppendBool(b, c.AutoLeave)
	return binary.AppendUvarint(b, uint64(len(s.Data)))
}

// metas holds the messages of a frame before the bytes of entries and snapshots are read. sizes
// lists the lengths of these bytes, in order.
type metas struct {
	messages []multiraft.Message
	sizes    []int
	total    int // sum of sizes
}

// metaReader reads the fields of messages.
type metaReader struct{ wire.Reader }

// some is Count for fields with a flag: the sender sets the flag only if there is at least one
// item.
func (r *metaReader) some(itemBytes int) int {
	n := r.Count(itemBytes)
	if n == 0 {
		r.Fail("flag without items")
	}
	return n
}

// end returns an error if a field was invalid.
func (r *metaReader) end() error {
	if err := r.Err(); err != nil {
		return fmt.Errorf("%w: raft message: %w", errFormat, err)
	}
	return nil
}

// decodeMetas decodes the part of a frame before the data of its messages. It reuses out. The
// messages do not refer to b.
func decodeMetas(b []byte, out *metas, dataMax int) error {
	clear(out.messages)
	out.messages, out.sizes, out.total = out.messages[:0], out.sizes[:0], 0
	r := metaReader{wire.NewReader(b)}
	for r.Len() > 0 {
		out.messages = append(out.messages, multiraft.Message{})
		m := &out.messages[len(out.messages)-1]
		if err := r.message(m, out, dataMax); err != nil {
			return err
		}
	}
	return nil
}

func (r *metaReader) message(m *multiraft.Message, out *metas, dataMax int) error {
	m.Type = raftpb.MessageType(r.Uint8())
	flags := r.Uint8()
	m.Group.Topic = r.ID()
	m.Group.Partition = int32(uint32(r.Uvarint()))
	for _, v := range [...]*uint64{&m.To, &m.From, &m.Term, &m.LogTerm, &m.Index, &m.Commit, &m.Vote, &m.RejectHint} {
		*v = r.Uvarint()
	}
	if err := r.end(); err != nil {
		return err
	}
	if !travels(m.Type) || flags&^flagsKnown != 0 {
		return fmt.Errorf("%w: raft message of type %d, flags %#x", errFormat, m.Type, flags)
	}
	m.Reject = flags&flagReject != 0
	if flags&flagContext != 0 {
		// Copy the context: the input is the connection's scratch buffer, which the next frame reuses.
		m.Context = append([]byte(nil), r.Take(r.some(1))...)
	}
	if flags&flagEntries != 0 {
		// An entry takes at least four bytes of metadata, which bounds the count before the allocation.
		m.Entries = make([]raftpb.Entry, r.some(4))
		for i := range m.Entries {
			e := &m.Entries[i]
			e.Type = raftpb.EntryType(r.Uint8())
			e.Term, e.Index = r.Uvarint(), r.Uvarint()
			if err := r.size(out, dataMax); err != nil {
				return err
			}
			if e.Type < raftpb.EntryNormal || e.Type > raftpb.EntryConfChangeV2 {
				return fmt.Errorf("%w: raft entry of type %d", errFormat, e.Type)
			}
		}
	}
	if flags&flagSnapshot != 0 {
		m.Snapshot = &raftpb.Snapshot{}
		if err := r.snapshot(m.Snapshot, out, dataMax); err != nil {
			return err
		}
	}
	return r.end()
}

func (r *metaReader) snapshot(s *raftpb.Snapshot, out *metas, dataMax int) error {
	s.Metadata.Index, s.Metadata.Term = r.Uvarint(), r.Uvarint()
	c := &s.Metadata.ConfState
	for _, ids := range [...]*[]uint64{&c.Voters, &c.Learners, &c.VotersOutgoing, &c.LearnersNext} {
		if n := r.Count(1); n > 0 {
			*ids = make([]uint64, n)
		}
		for i := range *ids {
			(*ids)[i] = r.Uvarint()
		}
	}
	c.AutoLeave = r.Uint8() != 0
	return r.size(out, dataMax)
}

// size reads a length of bytes in the data part.
func (r *metaReader) size(out *metas, dataMax int) error {
	n := r.Uvarint()
	// Compare with the remaining bytes instead of adding n to the total, which could overflow.
	if n > uint64(dataMax-out.total) {
		return fmt.Errorf("%w: raft messages of more than the %d bytes in their frame", errFormat, dataMax)
	}
	out.sizes = append(out.sizes, int(n))
	out.total += int(n)
	return nil
}

// fill sets the bytes of the messages. It calls take once for each entry or snapshot that has any,
// and take returns n bytes that do not change. So no entry keeps the bytes of another one in
// memory: a log counts and releases its entries one by one.
func (f *metas) fill(take func(n int) ([]byte, error)) error {
	sizes := f.sizes
	var err error
	next := func() (data []byte) {
		if sizes[0] > 0 && err == nil {
			data, err = take(sizes[0])
		}
		sizes = sizes[1:]
		return data
	}
	for i := range f.messages {
		m := &f.messages[i]
		for k := range m.Entries {
			m.Entries[k].Data = next()
		}
		if m.Snapshot != nil {
			m.Snapshot.Data = next()
		}
	}
	return err
}
