package guest

// This file has the messages on the pipes: a kind (1 byte), a size (4) and a body. Both ends are
// the same build, so the format has no version.

import (
	"encoding/binary"
	"io"
	"slices"
	"strings"
	"time"
	"unicode"
)

// From the parent. The child ends its work on kindCode, kindStart and kindSlice with kindDone or
// a failure. It answers kindSettings with kindSealed.
const (
	kindSettings = iota + 1 // settings, as JSON
	kindCode                // compile this
	kindStart               // run the code until it waits for input
	kindSlice               // the partition and the number of records in the shared memory
	kindAnswer              // to a registry call: id, version and schema
	kindRefusal             // to a registry call: the text of the error
)

// From the child.
const (
	kindDone         = iota + 16
	kindFailed       // the reason
	kindFailedMemory // the reason
	kindThrown       // the reason
	kindStdout       // a line
	kindStderr       // a line
	kindGetSchema    // the id
	kindGetSubject   // subject and version
	kindCreate       // subject and schema
	kindSealed       // why the child has no seccomp filter, or nothing
)

const (
	messageHeadBytes = 5
	// messageBytesMax limits a message from the child. The registry's largest schema has 1 MiB.
	messageBytesMax = 2 << 20
	// lineBytesMax limits a line of the log, and the reason of a failure.
	lineBytesMax = 2048
	// referencesMax is above the registry's own limit.
	referencesMax = 1000
)

// settings is the first message to the child.
type settings struct {
	Input    string
	Outputs  []string
	Env      map[string]string
	CacheDir string // of this code alone
	Limits   limits
}

func writeMessage(w io.Writer, kind byte, body []byte) error {
	var head [messageHeadBytes]byte
	head[0] = kind
	le.PutUint32(head[1:], uint32(len(body)))
	if len(body) <= lineBytesMax { // saves a system call
		_, err := w.Write(append(head[:], body...))
		return err
	}
	if _, err := w.Write(head[:]); err != nil {
		return err
	}
	_, err := w.Write(body)
	return err
}

func readMessage(r io.Reader, bytesMax uint32) (kind byte, body []byte, err error) {
	var head [messageHeadBytes]byte
	if _, err := io.ReadFull(r, head[:]); err != nil {
		return 0, nil, err
	}
	size := le.Uint32(head[1:])
	if size > bytesMax {
		return 0, nil, errProtocol
	}
	body = make([]byte, size)
	_, err = io.ReadFull(r, body)
	return head[0], body, err
}

func appendInts(b []byte, numbers ...int32) []byte {
	for _, n := range numbers {
		b = binary.AppendVarint(b, int64(n))
	}
	return b
}

// appendSchema writes the format of Redpanda's ABI.
func appendSchema(b []byte, s *Schema) []byte {
	b = appendInts(appendString(appendInts(slices.Grow(b, len(s.Definition)+16), s.Type), s.Definition), int32(len(s.References)))
	for _, r := range s.References {
		b = appendInts(appendString(appendString(b, r.Name), r.Subject), r.Version)
	}
	return b
}

func (d *decoder) schema() Schema {
	s := Schema{Type: d.int32(), Definition: string(d.bytes())}
	count := d.count()
	if count > referencesMax || s.Type < 0 || int(s.Type) >= len(schemaTypes) {
		d.fail()
		return Schema{}
	}
	for range count {
		s.References = append(s.References, Reference{string(d.bytes()), string(d.bytes()), d.int32()})
	}
	return s
}

// schemaTypes has the registry's names for Schema.Type.
var schemaTypes = []string{"AVRO", "PROTOBUF", "JSON"}

// plainLine makes the child's text safe for a log and for a terminal.
func plainLine(text []byte) string {
	line := strings.Map(func(r rune) rune {
		if r != '\t' && unicode.IsControl(r) {
			return ' '
		}
		return r // Map replaces bytes that are not UTF-8
	}, string(text[:min(len(text), lineBytesMax)]))
	return strings.ToValidUTF8(line[:min(len(line), lineBytesMax)], "")
}

// rateLimiter limits a rate. Each event has a cost in time, and the events may run ahead of the
// clock by a burst.
type rateLimiter struct{ paidUntil time.Time }

// delay returns how long the next event has to wait.
func (p *rateLimiter) delay(now time.Time, burst time.Duration) time.Duration {
	if p.paidUntil.Before(now) {
		p.paidUntil = now
	}
	return p.paidUntil.Sub(now) - burst
}

func (p *rateLimiter) pay(cost time.Duration) { p.paidUntil = p.paidUntil.Add(cost) }

// allow pays for an event, unless it would have to wait.
func (p *rateLimiter) allow(cost, burst time.Duration) bool {
	if p.delay(time.Now(), burst) > 0 {
		return false
	}
	p.pay(cost)
	return true
}
