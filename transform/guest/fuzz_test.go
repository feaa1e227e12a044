package guest

import (
	"bytes"
	"slices"
	"testing"
	"unicode"
	"unicode/utf8"

	"tidewater/internal/testalloc"
)

// FuzzSharedMemory shows that the parent survives any bytes in the shared memory, and returns only
// outputs that the caller can use.
func FuzzSharedMemory(f *testing.F) {
	const recordBytes, topics = 4096, 2
	s := sharedMemoryOf(make([]byte, sharedBytes(recordBytes)), recordBytes)
	in := recordsOf("a", "b", "c")
	honest := &child{shared: s, record: input{active: true}, settings: settings{Limits: limits{RecordBytes: recordBytes}}}
	for i, r := range awkward[:3] {
		r.Headers = awkward[3].Headers[i:]
		honest.slice.done = i
		honest.write(i%topics, appendPayload(nil, &r))
		f.Add(uint32(i+1), uint32(honest.slice.outputAt), slices.Clone(s.outputs[:honest.slice.outputAt]))
	}
	f.Add(uint32(4), uint32(0), []byte{})
	f.Add(uint32(1), uint32(1<<31), []byte{})
	f.Add(uint32(1), uint32(12), []byte("\x01\x00\x00\x00\x00\x03\x00\x00\x00\x01\x01\x00")) // from an unfinished record
	f.Add(uint32(1), uint32(12), []byte("\x00\x00\x00\x00\x02\x03\x00\x00\x00\x01\x01\x00")) // to an unknown topic
	f.Add(uint32(1), uint32(14), []byte("\x00\x00\x00\x00\x00\x05\x00\x00\x00\x01\x01\x02\x01\x01"))
	f.Add(uint32(1), uint32(12*20000), bytes.Repeat([]byte("\x00\x00\x00\x00\x00\x03\x00\x00\x00\x01\x01\x00"), 20000))
	f.Fuzz(testalloc.Bounded(func(t *testing.T, records, size uint32, outputs []byte) {
		defer clear(s.outputs[:copy(s.outputs, outputs)])
		s.progress.Store(uint64(records)<<32 | uint64(size))
		out, done, err := s.takeOutputs(in, topics, nil)
		if done > len(in) || err != nil && (done != 0 || len(out) != 0) || len(out)*recordWeight > len(s.outputs) {
			t.Fatalf("%d outputs of %d records, %v", len(out), done, err)
		}
		for i, o := range out {
			if o.From >= done || i > 0 && o.From < out[i-1].From || o.Topic >= topics || o.Offset != in[o.From].Offset ||
				slices.ContainsFunc(o.Headers, func(h Header) bool { return h.Key == nil }) {
				t.Fatalf("output %d of %d records: %+v", i, done, o)
			}
		}
	}))
}

// FuzzMessages shows the same for the bytes on the pipe.
func FuzzMessages(f *testing.F) {
	var seed bytes.Buffer
	_ = writeMessage(&seed, kindStderr, append([]byte("\x1b\u009b"), bytes.Repeat([]byte{0xff}, lineBytesMax)...))
	_ = writeMessage(&seed, kindGetSchema, appendInts(nil, 7))
	_ = writeMessage(&seed, kindGetSubject, appendInts(appendString(nil, "s"), -1))
	_ = writeMessage(&seed, kindCreate, appendSchema(appendString(nil, "s"), &testSchema))
	f.Add(seed.Bytes())
	f.Add([]byte{kindStdout, 0xff, 0xff, 0xff, 0xff})
	f.Fuzz(testalloc.Bounded(func(t *testing.T, sent []byte) {
		for pipe := bytes.NewReader(sent); ; {
			kind, body, err := readMessage(pipe, 1<<16)
			if err != nil {
				return
			}
			if line := plainLine(body); len(line) > lineBytesMax || !utf8.ValidString(line) ||
				slices.ContainsFunc([]rune(line), func(r rune) bool { return r != '\t' && unicode.IsControl(r) }) {
				t.Fatalf("the line is %q", line)
			}
			if c, ok := parseCall(kind, body); ok && (c.schema.Type < 0 || c.schema.Type > 2 || len(c.schema.References) > referencesMax) {
				t.Fatalf("the call is %+v", c)
			}
		}
	}))
}
