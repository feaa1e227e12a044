package objstoretest

import (
	"bytes"
	"context"
	"errors"
	"hash/crc32"
	"io"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/iotest"

	"tidewater/internal/objstore"
)

// RandomBytes returns n bytes without a pattern, the same in each run.
func RandomBytes(n int) []byte {
	body := make([]byte, n)
	_, _ = rand.NewChaCha8([32]byte{}).Read(body)
	return body
}

// StreamOf returns a stream of body. The test fails if a store breaks the rules of Stream.Open.
func StreamOf(t *testing.T, body []byte) objstore.Stream {
	return announce(t, body, func() io.Reader { return bytes.NewReader(body) })
}

// announce returns a stream that has the size and checksum of body, and reads what open returns.
func announce(t *testing.T, body []byte, open func() io.Reader) objstore.Stream {
	var last *watchedReader
	wantClosed := func() {
		if last != nil && !last.closed.Load() {
			t.Error("the store did not close a reader of the stream")
		}
	}
	t.Cleanup(wantClosed)
	return objstore.Stream{
		Size: int64(len(body)), CRC: crc32.Checksum(body, crc32.MakeTable(crc32.Castagnoli)),
		Open: func(context.Context) io.ReadCloser {
			wantClosed()
			last = &watchedReader{t: t, r: open()}
			return last
		},
	}
}

// watchedReader fails the test if it is read during or after Close.
type watchedReader struct {
	t      *testing.T
	r      io.Reader
	closed atomic.Bool
}

func (w *watchedReader) Read(p []byte) (int, error) {
	n, err := w.r.Read(p)
	if w.closed.Load() {
		w.t.Error("the store read from a closed reader of the stream")
	}
	return n, err
}

func (w *watchedReader) Close() error {
	w.closed.Store(true)
	return nil
}

func streams(t *testing.T, s objstore.Store, p string) {
	for name, size := range map[string]int{"one": 1, "small": 1000, "large": 5<<20 + 1} {
		body := RandomBytes(size)
		must(t, s.PutStreamIfAbsent(t.Context(), p+name, StreamOf(t, body)))
		wantBody(t, s, p+name, body)
	}
}

func streamIfAbsent(t *testing.T, s objstore.Store, p string) {
	must(t, s.PutIfAbsent(t.Context(), p+"bytes", []byte("one")))
	must(t, s.PutStreamIfAbsent(t.Context(), p+"stream", StreamOf(t, []byte("one"))))
	for _, key := range []string{p + "bytes", p + "stream"} {
		wantErr(t, s.PutStreamIfAbsent(t.Context(), key, StreamOf(t, []byte("two"))), objstore.ErrExists)
		wantErr(t, s.PutStreamIfAbsent(t.Context(), key, StreamOf(t, []byte("one"))), objstore.ErrExists)
		wantErr(t, s.PutIfAbsent(t.Context(), key, []byte("two")), objstore.ErrExists)
		wantBody(t, s, key, []byte("one"))
	}
}

// badStreams: a stream that fails, ends early or changes leaves no object. The caller gets the
// cause, and does not take it for an outage.
func badStreams(t *testing.T, s objstore.Store, p string) {
	body := RandomBytes(1 << 20)
	errDisk := errors.New("disk failed")
	for _, at := range []int{0, len(body) / 2, len(body) - 1} {
		changed := slices.Clone(body)
		changed[at] ^= 1
		for _, tt := range []struct {
			open func() io.Reader
			want error
		}{
			{func() io.Reader { return io.MultiReader(bytes.NewReader(body[:at]), iotest.ErrReader(errDisk)) }, errDisk},
			{func() io.Reader { return bytes.NewReader(body[:at]) }, objstore.ErrChanged},
			{func() io.Reader { return bytes.NewReader(changed) }, objstore.ErrChanged},
		} {
			err := s.PutStreamIfAbsent(t.Context(), p+"k", announce(t, body, tt.open))
			if !errors.Is(err, tt.want) || errors.Is(err, objstore.ErrUnavailable) {
				t.Fatalf("fault at byte %d: error is %v, want only %v", at, err, tt.want)
			}
			_, err = s.Head(t.Context(), p+"k")
			wantErr(t, err, objstore.ErrNotFound)
		}
	}
	if err := s.PutStreamIfAbsent(t.Context(), p+"k", objstore.Stream{}); err == nil {
		t.Fatal("a stream without a size was stored")
	}
	// None of the failed writes has taken the key.
	must(t, s.PutStreamIfAbsent(t.Context(), p+"k", StreamOf(t, body)))
	wantBody(t, s, p+"k", body)
}

// largeStreams are sent in several requests by some stores. A failure in the last byte leaves no
// object. Of two writers one wins, and the other changes none of its bytes.
func largeStreams(t *testing.T, s objstore.Store, p string) {
	bodies := [2][]byte{make([]byte, 9<<20), RandomBytes(9 << 20)}
	short := announce(t, bodies[0], func() io.Reader { return bytes.NewReader(bodies[0][1:]) })
	wantErr(t, s.PutStreamIfAbsent(t.Context(), p+"k", short), objstore.ErrChanged)
	_, err := s.Head(t.Context(), p+"k")
	wantErr(t, err, objstore.ErrNotFound)

	var racers sync.WaitGroup
	var errs [2]error
	for i, body := range bodies {
		racers.Go(func() { errs[i] = s.PutStreamIfAbsent(t.Context(), p+"k", StreamOf(t, body)) })
	}
	racers.Wait()
	won := max(slices.Index(errs[:], nil), 0)
	must(t, errs[won])
	wantErr(t, errs[1-won], objstore.ErrExists)
	wantBody(t, s, p+"k", bodies[won])
}

// readerFunc is a function as an io.Reader.
type readerFunc func([]byte) (int, error)

func (f readerFunc) Read(p []byte) (int, error) { return f(p) }

func cancelledStream(t *testing.T, s objstore.Store, p string) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	body := RandomBytes(1 << 20)
	stream := announce(t, body, func() io.Reader {
		return io.MultiReader(bytes.NewReader(body[:len(body)/2]), readerFunc(func([]byte) (int, error) {
			cancel()
			return 0, ctx.Err()
		}))
	})
	wantErr(t, s.PutStreamIfAbsent(ctx, p+"k", stream), objstore.ErrUnavailable)
	_, err := s.Head(t.Context(), p+"k")
	wantErr(t, err, objstore.ErrNotFound)
}
