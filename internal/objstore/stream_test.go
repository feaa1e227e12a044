package objstore_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"testing"
	"time"

	"tidewater/internal/objstore"
	"tidewater/internal/objstore/objstoretest"
)

const checksumHeader = "X-Amz-Checksum-Crc32c"

// stored returns the object "k" of the fake store. It waits for a request that is in progress.
func (f *fakeS3) stored() (string, bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	body, ok := f.objects["/bucket/pre/fix/k"]
	return body, ok
}

// refuse reads the request, so that the client gets the answer and no broken connection.
func refuse(w http.ResponseWriter, r *http.Request, status int, code string) {
	io.Copy(io.Discard, r.Body)
	w.WriteHeader(status)
	fmt.Fprintf(w, "<Error><Code>%s</Code><Message>m</Message></Error>", code)
}

// An attempt that is cut off or damaged on the way is repeated from the first byte, with the
// checksum and the condition.
func TestS3StreamIsSentAgainFromItsStart(t *testing.T) {
	body := objstoretest.RandomBytes(1 << 20)
	f := &fakeS3{}
	s := openFake(t, f)
	f.meddle = func(n int, w http.ResponseWriter, r *http.Request) (bool, bool) {
		if r.Header.Get(checksumHeader) == "" || r.Header.Get("If-None-Match") != "*" {
			t.Errorf("request %d lacks the checksum or the condition: %v", n, r.Header)
		}
		switch n {
		case 1:
			io.CopyN(io.Discard, r.Body, 100_000)
			panic(http.ErrAbortHandler)
		case 2:
			refuse(w, r, http.StatusBadRequest, "BadDigest")
		}
		return n == 2, false
	}
	if err := s.PutStreamIfAbsent(t.Context(), "k", objstoretest.StreamOf(t, body)); err != nil {
		t.Fatal(err)
	}
	if got, _ := f.stored(); got != string(body) {
		t.Fatalf("the store has %d bytes that differ from the stream", len(got))
	}
}

// After a lost reply, the object under the key counts as written only if it has the stream's bytes.
func TestS3LostReplyOfAStream(t *testing.T) {
	for there, want := range map[string]error{"mine": nil, "your": objstore.ErrExists, "min": objstore.ErrExists, "mine!": objstore.ErrExists} {
		f := &fakeS3{}
		s := openFake(t, f)
		f.meddle = func(n int, _ http.ResponseWriter, _ *http.Request) (bool, bool) {
			if n > 1 {
				f.objects["/bucket/pre/fix/k"] = there
			}
			return false, n == 1
		}
		if err := s.PutStreamIfAbsent(t.Context(), "k", objstoretest.StreamOf(t, []byte("mine"))); !errors.Is(err, want) {
			t.Errorf("the store has %q: error is %v, want %v", there, err, want)
		}
	}
}

// A store that rejects the checksum header gets the object without it, and with the condition.
func TestS3StreamToAStoreWithoutChecksums(t *testing.T) {
	for code, status := range map[string]int{"NotImplemented": 501, "InvalidArgument": 400, "InvalidRequest": 400} {
		f := &fakeS3{attempts: 1}
		s := openFake(t, f)
		f.meddle = func(_ int, w http.ResponseWriter, r *http.Request) (bool, bool) {
			has := r.Header.Get(checksumHeader) != ""
			if has {
				refuse(w, r, status, code)
			}
			return has, false
		}
		for i, want := range []error{nil, objstore.ErrExists} {
			err := s.PutStreamIfAbsent(t.Context(), "k", objstoretest.StreamOf(t, fmt.Append(nil, "write ", i)))
			if got, _ := f.stored(); !errors.Is(err, want) || got != "write 0" {
				t.Errorf("%s, write %d: error is %v, want %v; the store has %q", code, i, err, want, got)
			}
		}
	}
}

// A store that ignores checksums never gets all bytes of a stream that changed.
func TestS3ChangedStreamIsCutOff(t *testing.T) {
	body := objstoretest.RandomBytes(1 << 20)
	received := make(chan int64, 1)
	f := &fakeS3{attempts: 1}
	s := openFake(t, f)
	f.meddle = func(_ int, w http.ResponseWriter, r *http.Request) (bool, bool) {
		n, _ := io.Copy(io.Discard, r.Body)
		received <- n
		w.Header().Set("ETag", `"e"`)
		return true, false
	}
	stream := objstoretest.StreamOf(t, body)
	body[0] ^= 1
	if err := s.PutStreamIfAbsent(t.Context(), "k", stream); !errors.Is(err, objstore.ErrChanged) {
		t.Fatalf("error is %v, want %v", err, objstore.ErrChanged)
	}
	if n := <-received; n == stream.Size {
		t.Fatal("the store received the whole body")
	}
}

// zeros is a reader without an end.
type zeros struct{}

func (zeros) Read(p []byte) (int, error) {
	clear(p)
	return len(p), nil
}

// An answer that comes before the body was sent is no success, whatever it says.
func TestS3StreamIsNotConfirmedEarly(t *testing.T) {
	f := &fakeS3{attempts: 1}
	s := openFake(t, f)
	f.meddle = func(_ int, w http.ResponseWriter, _ *http.Request) (bool, bool) {
		w.Header().Set("ETag", `"e"`)
		return true, false
	}
	// The stream is larger than all buffers of a connection.
	stream := objstore.Stream{Size: 1 << 30, Open: func(context.Context) io.ReadCloser { return io.NopCloser(zeros{}) }}
	if err := s.PutStreamIfAbsent(t.Context(), "k", stream); !errors.Is(err, objstore.ErrUnavailable) {
		t.Fatalf("error is %v, want %v", err, objstore.ErrUnavailable)
	}
}

// Matches compares every byte and the length, and never requests a large object at once.
func TestStreamMatchesOnlyItsOwnBytes(t *testing.T) {
	for _, size := range []int{1, 8 << 20, 8<<20 + 1} {
		body := objstoretest.RandomBytes(size)
		changed := slices.Clone(body)
		changed[size-1] ^= 1
		for _, stored := range [][]byte{body, changed, body[:size-1], append(slices.Clone(body), 0)} {
			mem := objstore.NewMem(time.Now)
			if err := mem.Put(t.Context(), "k", stored); err != nil {
				t.Fatal(err)
			}
			same, err := objstoretest.StreamOf(t, body).Matches(t.Context(), func(offset, length int64) ([]byte, error) {
				if length < 0 || length > 5<<20 {
					t.Errorf("a request for %d bytes", length)
				}
				return mem.Get(t.Context(), "k", offset, length)
			})
			if err != nil || same != bytes.Equal(stored, body) {
				t.Errorf("stream of %d bytes, object of %d: Matches returns %t, %v", size, len(stored), same, err)
			}
		}
	}
}
