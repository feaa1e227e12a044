package source

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"

	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/internal/kafkawire"
)

const (
	// namedMax limits the partitions, properties and other elements of a response. Each takes up to
	// namedBytes when it is decoded.
	namedMax, namedBytes = 1 << 19, 200
	// brokersMax limits the brokers of a source. Each costs connections and goroutines.
	brokersMax = 500
	// A response that lists nothing has at most this size, and this multiple of its request.
	answerBytesBase, answerBytesFactor = 128 << 10, 64
	// smallBytesMax passes without Config.Admit, so that large batches cannot fail a cutover's calls.
	smallBytesMax = 16 << 10
)

// ErrTooLarge says that a response exceeds a limit. A request for less may succeed.
var ErrTooLarge = errors.New("the response is too large")

// frames has the buffers in which responses are checked, so that an idle connection has none.
var frames = sync.Pool{New: func() any { return new(bytes.Buffer) }}

// checkedConn passes a response on to franz-go only when all of it has arrived and is well-formed.
// It relies on franz-go to write each request in one call, and to close it after any error.
type checkedConn struct {
	net.Conn
	admit   Admit  // may be nil
	last    claim  // for the last response, until the next request
	largest *claim // for the client's largest description of the cluster, until the client is closed

	mu         sync.Mutex
	unanswered []sentRequest // oldest first, which is the order of the responses
	frame      *bytes.Buffer // the rest of a checked response, or nil; only Read uses it
}

type sentRequest struct {
	key     kmsg.Key
	version int16
	bytes   int
}

func (c *checkedConn) Write(request []byte) (int, error) {
	r := kbin.Reader{Src: request}
	sent := sentRequest{bytes: int(r.Int32()), key: kmsg.Key(r.Int16()), version: r.Int16()}
	// For a login, franz-go uses any version that the source advertises, or no Kafka request at all.
	if a, known := apis[sent.key]; !known || sent.version < 0 || sent.version > a.newest {
		return 0, errors.New("the source offers no supported version of SASL; links need Kafka 2.8 or newer")
	}
	c.mu.Lock()
	c.unanswered = append(c.unanswered, sent)
	c.mu.Unlock()
	c.last.release(false)
	return c.Conn.Write(request)
}

func (c *checkedConn) Close() error {
	c.last.release(true)
	return c.Conn.Close()
}

func (c *checkedConn) Read(p []byte) (n int, err error) {
	if c.frame == nil {
		if c.frame, err = c.receive(); err != nil {
			return 0, err
		}
	}
	if n, err = c.frame.Read(p); c.frame.Len() == 0 {
		frames.Put(c.frame)
		c.frame = nil
	}
	return n, err
}

// receive reads and checks the next response.
func (c *checkedConn) receive() (*bytes.Buffer, error) {
	var prefix [4]byte
	if _, err := io.ReadFull(c.Conn, prefix[:]); err != nil {
		return nil, err
	}
	sent, ok := c.dequeue()
	size := int64(binary.BigEndian.Uint32(prefix[:]))
	if ok && apis[sent.key].lists && size > ResponseBytesMax {
		return nil, fmt.Errorf("%w: %s answers %s with %d bytes, and the limit is %d", ErrTooLarge, c.RemoteAddr(), sent.key.Name(), size, ResponseBytesMax)
	}
	if !ok || size > ResponseBytesMax || !apis[sent.key].lists && size > answerBytesBase+answerBytesFactor*int64(sent.bytes) {
		return nil, fmt.Errorf("%s answers %s with %d bytes, which is too much; check that it is a Kafka broker, and whether it requires TLS",
			c.RemoteAddr(), sent.key.Name(), size)
	}
	if c.admit != nil && size > smallBytesMax {
		release, err := c.admit(int(size))
		if err != nil {
			return nil, err
		}
		defer release()
	}
	// The buffer grows with the bytes that arrive, not with the size that the source claims.
	frame := frames.Get().(*bytes.Buffer)
	frame.Reset()
	frame.Write(prefix[:])
	if _, err := io.CopyN(frame, c.Conn, size); err != nil {
		return nil, err
	}
	named, ok := sent.weigh(frame.Bytes()[len(prefix):])
	if !ok && named > namedMax && sent.key == kmsg.OffsetFetch {
		return nil, fmt.Errorf("%w: %s answers with more than %d offsets", ErrTooLarge, c.RemoteAddr(), namedMax)
	}
	if !ok {
		return nil, fmt.Errorf("the response of %s to %s v%d is malformed, or has more than %d elements or %d brokers",
			c.RemoteAddr(), sent.key.Name(), sent.version, namedMax, brokersMax)
	}
	if err := c.claimDecoded(sent.key, int(size), named); err != nil {
		return nil, err
	}
	return frame, nil
}

// claimDecoded reserves memory before franz-go decodes a response. Nothing reports when the result
// is freed, so its kind decides how long it counts.
func (c *checkedConn) claimDecoded(key kmsg.Key, size, named int) error {
	switch key {
	case kmsg.Metadata, kmsg.DescribeConfigs, kmsg.DescribeACLs: // any broker answers these, and franz-go caches metadata
		return c.largest.raise(size + named*namedBytes)
	case kmsg.Fetch: // its caller reserves memory for the records
		return c.last.raise(named * namedBytes)
	case kmsg.OffsetFetch: // fewer groups may fit
		err := c.last.raise(size + named*namedBytes)
		if err != nil && !errors.Is(err, net.ErrClosed) {
			return fmt.Errorf("%w: %w", ErrTooLarge, err)
		}
		return err
	}
	return c.last.raise(size + named*namedBytes)
}

func (c *checkedConn) dequeue() (oldest sentRequest, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if ok = len(c.unanswered) > 0; ok {
		oldest, c.unanswered = c.unanswered[0], c.unanswered[1:]
	}
	return oldest, ok
}

// weigh counts the elements of a response with its header. ok says that it is safe to decode.
func (s sentRequest) weigh(response []byte) (named int, ok bool) {
	kind := s.key.Response()
	kind.SetVersion(s.version)
	// The header is a correlation id, and has tags like the body, except in ApiVersions.
	_, body, ok := kafkawire.Parse("i").Weigh(0, kind.IsFlexible() && s.key != kmsg.ApiVersions, response, 0)
	if !ok || s.key == kmsg.Metadata && countBrokers(body, kind.IsFlexible()) > brokersMax {
		return 0, false
	}
	if s.key == kmsg.ApiVersions && len(body) >= 2 && int16(body[1]) == kerr.UnsupportedVersion.Code {
		kind.SetVersion(0) // by the same test as in franz-go
	}
	named, _, ok = kafkawire.Parse(apis[s.key].response).Weigh(kind.GetVersion(), kind.IsFlexible(), body, namedMax)
	return named, ok
}

// countBrokers returns how many brokers the body of a Metadata response claims to have.
func countBrokers(body []byte, flexible bool) int32 {
	r := kbin.Reader{Src: body}
	r.Int32() // the throttle time
	if flexible {
		return r.CompactArrayLen()
	}
	return r.ArrayLen()
}
