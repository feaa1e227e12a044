package handshake

import "io"

const (
	// firstReadBytes is how much is read at the start of a record. Most small requests fit.
	firstReadBytes = 512
	// A connection ends if its records without data exceed noDataBytesMax. A key update has 27 bytes.
	noDataBytesMax = 1 << 10
)

// recordReader keeps crypto/tls from reading far ahead. TLS has two buffers in no pool. A client
// could fill both, and then make them double on thousands of connections at once. This way, the
// buffer of raw bytes is empty after each large record. The buffer of handshake messages can still
// grow once, but then the connection ends.
type recordReader struct {
	header    [recordHeaderBytes]byte
	headerLen int // of the next record, as far as TLS has it
	bodyLeft  int // of the current record
	// completed counts the bytes of whole records. Conn resets it when TLS returns data.
	completed int
	// held is the start of the next header. It was read with the last record, which saves a call.
	held    []byte
	trusted bool // no limits apply
}

// read reads from a connection after its handshake. TLS calls it only when it has used up all whole
// records.
func (r *recordReader) read(from io.Reader, b []byte) (n int, err error) {
	switch {
	case r.completed > noDataBytesMax && !r.trusted:
		return 0, errNoData
	case len(r.held) > 0:
		n = copy(b, r.held)
		r.held = append(r.held[:0], r.held[n:]...)
	case r.trusted:
		return from.Read(b)
	case r.headerLen > 0: // end at this record, so that the buffer of TLS becomes empty
		n, err = from.Read(b[:min(len(b), recordHeaderBytes-r.headerLen)])
	case r.bodyLeft == 0:
		n, err = from.Read(b[:min(len(b), firstReadBytes)])
	default:
		if n, err = from.Read(b[:min(len(b), r.bodyLeft+recordHeaderBytes)]); n > r.bodyLeft {
			r.held, n = append(r.held, b[r.bodyLeft:n]...), r.bodyLeft
		}
	}
	r.scan(b[:n])
	return n, err
}

// scan follows the boundaries of the records in the bytes that TLS gets.
func (r *recordReader) scan(b []byte) {
	for len(b) > 0 {
		if r.bodyLeft == 0 {
			n := copy(r.header[r.headerLen:], b)
			if b, r.headerLen = b[n:], r.headerLen+n; r.headerLen < recordHeaderBytes {
				return
			}
			r.headerLen, r.bodyLeft = 0, bigEndian(r.header[3:])
		}
		n := min(r.bodyLeft, len(b))
		if b, r.bodyLeft = b[n:], r.bodyLeft-n; r.bodyLeft == 0 {
			r.completed += recordHeaderBytes + bigEndian(r.header[3:])
		}
	}
}
