package peer

import (
	"context"
	"fmt"
	"io"
	"sync"
	"time"

	"tidewater/internal/loop"
)

// streamPieceBytes is the largest piece of a stream. Other frames on the link wait for one piece at
// most.
const streamPieceBytes = 64 << 10

// waitFor waits for a token, or until done is closed. It returns false if neither came in time.
func waitFor(wake <-chan struct{}, patience time.Duration, done <-chan struct{}) bool {
	timer := time.NewTimer(patience)
	defer timer.Stop()
	select {
	case <-wake:
	case <-done:
	case <-timer.C:
		return false
	}
	return true
}

// streamReader is the reading end of a stream. It buffers at most the window.
type streamReader struct {
	c      *conn
	id     uint64
	window int
	once   sync.Once // releases the slot
	wake   chan struct{}

	mu     sync.Mutex  // guards what follows
	unbind func() bool // cancels the watch of the caller's context
	pieces [][]byte
	held   int // bytes in pieces
	owed   int // bytes that were read and not yet returned as credit
	err    error
}

// stream opens a stream.
func (c *conn) stream(ctx context.Context, m Method, body []byte) (io.ReadCloser, error) {
	if requestFixed+len(body) > c.n.cfg.FrameBytesMax {
		return nil, fmt.Errorf("%w: request of %d bytes", ErrTooLarge, len(body))
	}
	if err := c.asked.enter(ctx); err != nil {
		return nil, err
	}
	s := &streamReader{c: c, window: c.n.cfg.StreamWindow, wake: make(chan struct{}, 1)}
	if err := c.asked.addStream(s); err != nil {
		c.asked.leave()
		return nil, err
	}
	s.bind(ctx)
	req := request{id: s.id, method: m, timeout: timeoutOf(ctx), window: uint32(s.window), body: body}
	if err := c.out.put(ctx, false, func(b []byte) []byte { return req.appendTo(b, kindOpen) }); err != nil {
		s.stop(err)
		return nil, err
	}
	return s, nil
}

// bind ends the stream when ctx ends.
func (s *streamReader) bind(ctx context.Context) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.unbind = context.AfterFunc(ctx, func() { s.stop(ctx.Err()) })
}

// Read implements io.Reader. If the handler returned nil, the stream ends with io.EOF, otherwise
// with the handler's error. Without progress, it ends with ErrStalled.
func (s *streamReader) Read(b []byte) (int, error) {
	if len(b) == 0 {
		return 0, nil
	}
	for {
		n, credit, err := s.take(b)
		if credit > 0 {
			p := streamFrame{id: s.id, credit: uint32(credit)}
			// Credit bypasses the queue limit, so a full queue does not block Read.
			_ = s.c.out.put(s.c.ctx, true, func(b []byte) []byte { return p.appendTo(b, kindCredit) })
		}
		if n > 0 || err != nil {
			return n, err
		}
		if !waitFor(s.wake, s.c.n.cfg.streamStallMax, nil) {
			s.stop(fmt.Errorf("%w: nothing came for %s", ErrStalled, s.c.n.cfg.streamStallMax))
		}
	}
}

func (s *streamReader) take(b []byte) (n, credit int, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for n < len(b) && len(s.pieces) > 0 {
		k := copy(b[n:], s.pieces[0])
		n += k
		if s.pieces[0] = s.pieces[0][k:]; len(s.pieces[0]) == 0 {
			s.pieces[0] = nil
			s.pieces = s.pieces[1:]
		}
	}
	s.held -= n
	// Report the end of the stream only after all buffered bytes were read.
	if n == 0 {
		return 0, 0, s.err
	}
	// Return credit at half the window: few frames are needed, and the writer can still use the other
	// half while the credit is in transit.
	if s.owed += n; s.owed >= s.window/2 && s.err == nil {
		credit, s.owed = s.owed, 0
	}
	return n, credit, nil
}

// Close ends the stream on both ends. It may be called at any time.
func (s *streamReader) Close() error {
	s.stop(io.ErrClosedPipe)
	return nil
}

// stop ends the stream from this end.
func (s *streamReader) stop(err error) {
	// Send a cancel only if the handler has not ended the stream and the connection still works.
	if s.c.asked.removeStream(s.id) {
		s.c.sayCancel(s.id)
	}
	s.mu.Lock()
	s.pieces, s.held = nil, 0
	if s.err == nil {
		s.err = err // in the same critical section as pieces, so that no piece that arrives later is read
	}
	unbind := s.unbind
	s.mu.Unlock()
	if unbind != nil {
		unbind()
	}
	loop.Wake(s.wake)
	s.once.Do(s.c.asked.leave)
}

// end records how the stream ended. Bytes that arrived before can still be read.
func (s *streamReader) end(err error) {
	s.mu.Lock()
	if s.err == nil {
		s.err = err
	}
	s.mu.Unlock()
	loop.Wake(s.wake)
}

func (s *streamReader) push(data []byte) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	// The writer has had no credit for buffered bytes or for owed ones. If they exceed the window
	// together with this piece, the writer has violated flow control.
	if s.held+s.owed+len(data) > s.window {
		return fmt.Errorf("%w: stream passes its window of %d bytes", errFormat, s.window)
	}
	if s.err == nil {
		s.pieces = append(s.pieces, data)
		s.held += len(data)
	}
	loop.Wake(s.wake)
	return nil
}

func (a *outboundCalls) addStream(s *streamReader) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.err != nil {
		return a.err
	}
	a.last++
	s.id = a.last
	a.streams[s.id] = s
	return nil
}

// removeStream reports whether the stream was still open.
func (a *outboundCalls) removeStream(id uint64) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	_, ok := a.streams[id]
	delete(a.streams, id)
	return ok
}

func (a *outboundCalls) streamOf(id uint64, remove bool) *streamReader {
	a.mu.Lock()
	defer a.mu.Unlock()
	s := a.streams[id]
	if remove {
		delete(a.streams, id)
	}
	return s
}

// data passes a piece to its reader, if that still reads.
func (a *outboundCalls) data(p streamFrame) error {
	if s := a.streamOf(p.id, false); s != nil && len(p.data) > 0 {
		return s.push(p.data)
	}
	return nil
}

func (a *outboundCalls) end(r reply) {
	s := a.streamOf(r.id, true)
	switch {
	case s == nil:
	case r.code == 0:
		s.end(io.EOF)
	default:
		s.end(&Error{r.code, string(r.body)})
	}
}

// streamWriter is the writing end of a stream. It sends what the handler writes, as far as the
// reader's window allows.
type streamWriter struct {
	ctx  context.Context
	c    *conn
	id   uint64
	wake chan struct{}

	mu     sync.Mutex // guards what follows
	credit int
}

func newStreamWriter(ctx context.Context, c *conn, id uint64, window int) *streamWriter {
	return &streamWriter{ctx: ctx, c: c, id: id, credit: window, wake: make(chan struct{}, 1)}
}

// Write implements io.Writer. It waits for the reader, and returns ErrStalled if that makes no
// progress. It also ends with the stream's context.
func (s *streamWriter) Write(b []byte) (int, error) {
	written := 0
	for written < len(b) {
		n, err := s.reserve(min(len(b)-written, streamPieceBytes))
		if err != nil {
			return written, err
		}
		p := streamFrame{id: s.id, data: b[written : written+n]}
		if err := s.c.out.put(s.ctx, false, func(b []byte) []byte { return p.appendTo(b, kindData) }); err != nil {
			return written, err
		}
		written += n
	}
	return written, nil
}

// reserve takes up to n bytes of credit. It waits if there is none.
func (s *streamWriter) reserve(n int) (int, error) {
	for {
		if err := s.ctx.Err(); err != nil {
			return 0, err
		}
		s.mu.Lock()
		n := min(n, s.credit)
		s.credit -= n
		s.mu.Unlock()
		if n > 0 {
			return n, nil
		}
		if !waitFor(s.wake, s.c.n.cfg.streamStallMax, s.ctx.Done()) {
			return 0, fmt.Errorf("%w: the reader took nothing for %s", ErrStalled, s.c.n.cfg.streamStallMax)
		}
	}
}

func (s *streamWriter) grant(n uint32) {
	s.mu.Lock()
	s.credit = int(min(int64(s.credit)+int64(n), 1<<31-1))
	s.mu.Unlock()
	loop.Wake(s.wake)
}
