package peer

import (
	"encoding/binary"
	"hash/crc32"
	"net"

	"tidewater/broker/log/multiraft"
)

// Sizes that shape a batch.
const (
	// At messagesFrameBytes a frame of Raft messages ends and the next one begins. A receiver needs a
	// whole frame before it can use the first message.
	messagesFrameBytes = 256 << 10
	// Entries up to inlineDataMax are copied to the other bytes of the frame, since another buffer in a
	// vectored write costs more.
	inlineDataMax = 512
	// pieceBytes and pieceBuffers limit one write to the kernel.
	pieceBytes   = 1 << 20
	pieceBuffers = 512
	// keepBytesMax is the size of the largest buffer that is used again.
	keepBytesMax = 4 << 20
)

// batch holds the frames that wait to be written on a connection, in order. Raft messages are
// encoded when they arrive, except the bytes of their entries, which are written from the Raft
// log's buffers.
type batch struct {
	inline []byte // frame headers, and all payloads except the data of Raft messages
	small  []byte // copied data of raft messages
	data   []dataRef
	frames []frameRef
	open   bool // more Raft messages can be added to the last frame
	room   int  // how many bytes the last frame has left

	bytes, messages int
}

// frameRef is a frame: inline[from:to], then the data.
type frameRef struct{ from, to, dataFrom, dataTo int }

// dataRef refers to bytes of the Raft log, or to small[from:to].
type dataRef struct {
	outside  []byte
	from, to int
}

func (d *dataRef) len() int { return len(d.outside) + d.to - d.from }

func (b *batch) empty() bool { return len(b.frames) == 0 }

// reset empties the batch, and keeps its buffers.
func (b *batch) reset() {
	if cap(b.inline) > keepBytesMax {
		b.inline = nil
	}
	if cap(b.small) > keepBytesMax {
		b.small = nil
	}
	// Drop the references to the Raft log's buffers, so that they can be freed.
	clear(b.data)
	*b = batch{inline: b.inline[:0], small: b.small[:0], data: b.data[:0], frames: b.frames[:0]}
}

// frame adds a whole frame. encode appends it to its argument.
func (b *batch) frame(encode func([]byte) []byte) {
	b.closeFrame()
	from := len(b.inline)
	b.inline = encode(b.inline)
	b.frames = append(b.frames, frameRef{from, len(b.inline), len(b.data), len(b.data)})
	b.bytes += len(b.inline) - from
}

// message adds a raft message.
func (b *batch) message(m *multiraft.Message) {
	// A large message gets its own frame, so that the messages before it can be delivered without
	// waiting for its bytes.
	if size := dataBytes(m); size > messagesFrameBytes {
		b.closeFrame()
	}
	if !b.open {
		b.openFrame()
	}
	from := len(b.inline)
	b.inline = appendMeta(b.inline, m)
	size := len(b.inline) - from
	for i := range m.Entries {
		size += b.addData(m.Entries[i].Data)
	}
	if m.Snapshot != nil {
		size += b.addData(m.Snapshot.Data)
	}
	b.bytes += size
	b.messages++
	if b.room -= size; b.room <= 0 {
		b.closeFrame()
	}
}

// dataBytes returns how many bytes of a message are in the data of a frame.
func dataBytes(m *multiraft.Message) int {
	n := 0
	for i := range m.Entries {
		n += len(m.Entries[i].Data)
	}
	if m.Snapshot != nil {
		n += len(m.Snapshot.Data)
	}
	return n
}

// fits reports whether a frame of at most frameMax bytes can hold the message.
func fits(m *multiraft.Message, frameMax int) bool {
	const perEntry, rest = 32, 1 << 10 // more than the other fields take
	meta := len(m.Entries)*perEntry + len(m.Context) + rest
	if m.Snapshot != nil {
		c := &m.Snapshot.Metadata.ConfState
		meta += 10 * (len(c.Voters) + len(c.Learners) + len(c.VotersOutgoing) + len(c.LearnersNext))
	}
	// The message may be added to a frame that already has almost messagesFrameBytes.
	return meta <= metaBytesMax-messagesFrameBytes && frameHeader+messagesFrameBytes+meta+dataBytes(m) <= frameMax
}

func (b *batch) openFrame() {
	b.open, b.room = true, messagesFrameBytes
	b.frames = append(b.frames, frameRef{from: len(b.inline), dataFrom: len(b.data)})
	// The four bytes are for the length of the metadata, which seal fills in.
	b.inline = append(begin(b.inline, kindMessages), 0, 0, 0, 0)
}

func (b *batch) closeFrame() {
	if !b.open {
		return
	}
	b.open = false
	f := &b.frames[len(b.frames)-1]
	f.to, f.dataTo = len(b.inline), len(b.data)
}

func (b *batch) addData(data []byte) int {
	switch {
	case len(data) == 0:
	case len(data) > inlineDataMax:
		b.data = append(b.data, dataRef{outside: data})
	default:
		from := len(b.small)
		b.small = append(b.small, data...)
		f := &b.frames[len(b.frames)-1]
		// Consecutive small entries of a frame are adjacent in b.small and share one buffer of the write.
		if n := len(b.data); n > f.dataFrom && b.data[n-1].outside == nil {
			b.data[n-1].to = len(b.small)
		} else {
			b.data = append(b.data, dataRef{from: from, to: len(b.small)})
		}
	}
	return len(data)
}

func (b *batch) dataOf(d *dataRef) []byte {
	if d.outside != nil {
		return d.outside
	}
	return b.small[d.from:d.to]
}

// seal writes the length and checksum of a frame of Raft messages. Frames of other kinds have them
// already.
func (b *batch) seal(f *frameRef) {
	head := b.inline[f.from:f.to]
	if kind(head[4]) != kindMessages {
		return
	}
	data := 0
	for i := f.dataFrom; i < f.dataTo; i++ {
		data += b.data[i].len()
	}
	binary.BigEndian.PutUint32(head, uint32(len(head)-frameHeader+data))
	binary.BigEndian.PutUint32(head[frameHeader:], uint32(len(head)-frameHeader-4))
	sum := crc32.Update(crc32.Checksum(head[:8], castagnoli), castagnoli, head[frameHeader:])
	for i := f.dataFrom; i < f.dataTo; i++ {
		sum = crc32.Update(sum, castagnoli, b.dataOf(&b.data[i]))
	}
	binary.BigEndian.PutUint32(head[8:], sum)
}

// piece seals frames, starting at index next, and appends about pieceBytes of their buffers to out.
// It returns out, the index of the first remaining frame, and the number of bytes.
func (b *batch) piece(next int, out net.Buffers) (net.Buffers, int, int) {
	size, start := 0, -1
	for ; next < len(b.frames) && size < pieceBytes && len(out) < pieceBuffers; next++ {
		f := &b.frames[next]
		b.seal(f)
		// Frames without data of the Raft log are adjacent in inline.
		if start < 0 {
			start = f.from
		}
		size += f.to - f.from
		if f.dataFrom == f.dataTo {
			continue
		}
		out = append(out, b.inline[start:f.to])
		start = -1
		for i := f.dataFrom; i < f.dataTo; i++ {
			data := b.dataOf(&b.data[i])
			out = append(out, data)
			size += len(data)
		}
	}
	if start >= 0 {
		out = append(out, b.inline[start:b.frames[next-1].to])
	}
	return out, next, size
}
