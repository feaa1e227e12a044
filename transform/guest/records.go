package guest

// This file has the shared memory, and the format of the records in it.
//
//	0      progress: finished records << 32 | bytes of their outputs; the child writes it
//	8      stop: not 0 asks the child to end the slice after its record; the parent writes it
//	4096   inputs:  offset (8), timestamp (8), size (4), payload
//	...    outputs: index of the input (4), topic (1), size (4), payload
//
// A payload is the part of a Kafka record after its offset: key, value and headers. Redpanda's ABI
// passes the same bytes. Other numbers are little-endian.

import (
	"encoding/binary"
	"errors"
	"os"
	"sync/atomic"
	"syscall"
	"unsafe"
)

const (
	controlBytes    = 4096
	inputHeadBytes  = 20
	outputHeadBytes = 9

	// A slice is the part of the records that one Run passes on. It ends when its inputs or its
	// outputs have this weight.
	sliceInputBytes  = 1 << 20
	sliceOutputBytes = 2 << 20

	// A record's weight is its payload, and what its structs take in the parent. So many tiny
	// records cannot take more of the broker's memory than a few large ones.
	recordWeight = 128
	headerWeight = 48
)

var le = binary.LittleEndian

// errProtocol means that the child has a bug, or that the code has escaped from its engine.
var errProtocol = errors.New("the transform's process sent a message that is not valid")

// sharedMemory is the memory that parent and child both map.
type sharedMemory struct {
	all, inputs, outputs []byte
	progress, stop       *atomic.Uint64
}

func sharedBytes(recordBytes int) int64 {
	return controlBytes + 2*int64(recordBytes) + sliceOutputBytes
}

func mapSharedMemory(f *os.File, recordBytes int) (*sharedMemory, error) {
	all, err := syscall.Mmap(int(f.Fd()), 0, int(sharedBytes(recordBytes)), syscall.PROT_READ|syscall.PROT_WRITE, syscall.MAP_SHARED)
	if err != nil {
		return nil, os.NewSyscallError("mmap", err)
	}
	return sharedMemoryOf(all, recordBytes), nil
}

func sharedMemoryOf(all []byte, recordBytes int) *sharedMemory {
	split := controlBytes + recordBytes
	return &sharedMemory{
		all: all, inputs: all[controlBytes:split:split], outputs: all[split:],
		progress: (*atomic.Uint64)(unsafe.Pointer(&all[0])), stop: (*atomic.Uint64)(unsafe.Pointer(&all[8])),
	}
}

func (s *sharedMemory) finished() (records, outputBytes int) {
	word := s.progress.Load()
	return int(word >> 32), int(uint32(word))
}

// putInputs writes the first records of in, and returns how many. It returns 0 if the first one is
// too large.
func (s *sharedMemory) putInputs(in []Record) int {
	b, weight := s.inputs[:0], 0
	for i := range in {
		r := &in[i]
		weight += recordWeight + len(r.Key) + len(r.Value) + headerWeight*len(r.Headers)
		for _, h := range r.Headers {
			weight += len(h.Key) + len(h.Value)
		}
		// The weight covers the head and the lengths, so append never leaves the shared memory.
		if weight > len(s.inputs) || i > 0 && weight > sliceInputBytes {
			return i
		}
		b = le.AppendUint64(le.AppendUint64(b, uint64(r.Offset)), uint64(r.Timestamp))
		at := len(b)
		b = appendPayload(le.AppendUint32(b, 0), r)
		le.PutUint32(b[at:], uint32(len(b)-at-4))
	}
	return len(in)
}

// takeOutputs appends the outputs of the records that the child has finished, and returns their
// number.
func (s *sharedMemory) takeOutputs(in []Record, topics int, out []Output) (_ []Output, done int, err error) {
	done, size := s.finished()
	if done > len(in) || size > len(s.outputs) {
		return out, 0, errProtocol
	}
	// The child can change the shared memory at any time, so only a copy is parsed.
	d := decoder{rest: append([]byte(nil), s.outputs[:size]...)}
	before, room, last := len(out), len(s.outputs), 0
	var headers []Header // has room for those of the next records
	for len(d.rest) > 0 {
		head := d.take(outputHeadBytes)
		if d.bad {
			return out[:before], 0, errProtocol
		}
		o := Output{From: int(le.Uint32(head)), Topic: int(head[4])}
		payload := decoder{rest: d.take(int64(le.Uint32(head[5:])))}
		var count int
		o.Key, o.Value, count = payload.recordHead()
		room -= recordWeight + headerWeight*count
		if payload.bad || room < 0 || o.From < last || o.From >= done || o.Topic >= topics {
			return out[:before], 0, errProtocol
		}
		if count > len(headers) {
			headers = make([]Header, max(count, 256))
		}
		if count > 0 {
			o.Headers, headers = headers[:count:count], headers[count:]
		}
		for i := range o.Headers {
			o.Headers[i] = payload.header()
		}
		if !payload.ended() {
			return out[:before], 0, errProtocol
		}
		last, o.Offset, o.Timestamp = o.From, in[o.From].Offset, in[o.From].Timestamp
		out = append(out, o)
	}
	return out, done, nil
}

func appendPayload(b []byte, r *Record) []byte {
	b = binary.AppendVarint(appendBytes(appendBytes(b, r.Key), r.Value), int64(len(r.Headers)))
	for _, h := range r.Headers {
		b = appendBytes(appendBytes(b, h.Key), h.Value)
	}
	return b
}

// payloadWeight checks a payload, and returns the weight of its record.
func payloadWeight(payload []byte) (weight int, ok bool) {
	d := decoder{rest: payload}
	key, value, count := d.recordHead()
	weight = recordWeight + len(key) + len(value) + headerWeight*count
	for range count {
		h := d.header()
		weight += len(h.Key) + len(h.Value)
	}
	return weight, d.ended()
}

func appendBytes(b, data []byte) []byte {
	if data == nil {
		return binary.AppendVarint(b, -1)
	}
	return append(binary.AppendVarint(b, int64(len(data))), data...)
}

func appendString(b []byte, s string) []byte {
	return append(binary.AppendVarint(b, int64(len(s))), s...)
}

// decoder reads Kafka's varints, and bytes with such a length. After a mistake, bad is set, and all
// methods return zero values.
type decoder struct {
	rest []byte
	bad  bool
}

func (d *decoder) fail() { d.rest, d.bad = nil, true }

func (d *decoder) ended() bool { return !d.bad && len(d.rest) == 0 }

func (d *decoder) take(n int64) []byte {
	if n < 0 || n > int64(len(d.rest)) {
		d.fail()
		return nil
	}
	taken := d.rest[:n:n]
	d.rest = d.rest[n:]
	return taken
}

func (d *decoder) int32() int32 {
	v, n := binary.Varint(d.rest)
	if n <= 0 || v != int64(int32(v)) {
		d.fail()
		return 0
	}
	d.rest = d.rest[n:]
	return int32(v)
}

// count reads the number of the items that follow. Each has at least two bytes.
func (d *decoder) count() int {
	n := int(d.int32())
	if n < 0 || n > len(d.rest)/2 {
		d.fail()
		return 0
	}
	return n
}

func (d *decoder) bytes() []byte {
	if n := d.int32(); n != -1 {
		return d.take(int64(n))
	}
	return nil
}

func (d *decoder) recordHead() (key, value []byte, headers int) {
	return d.bytes(), d.bytes(), d.count()
}

func (d *decoder) header() Header {
	h := Header{d.bytes(), d.bytes()}
	if h.Key == nil { // Go's SDK can write that, and Java's consumer cannot read it
		h.Key = []byte{}
	}
	return h
}
