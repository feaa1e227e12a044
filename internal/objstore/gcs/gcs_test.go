package gcs

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"testing/iotest"

	"tidewater/internal/objstore"
	"tidewater/internal/objstore/objstoretest"
)

// The conformance suite runs on an emulator, with `make stores`. These tests cover answers that the
// emulator never sends.

var anonymous = objstore.Config{Scheme: objstore.SchemeGCS, Bucket: "lake", NoOwnTokens: true}

func TestProxiesAreAnOutage(t *testing.T) { objstoretest.RejectsProxies(t, anonymous, connect) }

func TestErrorsAreClassified(t *testing.T) {
	for _, tt := range []struct {
		status           int
		message          string
		get, put, delete error // get is nil if no read gets this answer
	}{
		{404, "No such object: lake/k", objstore.ErrNotFound, objstore.ErrDenied, nil},
		{404, "The specified bucket does not exist.", objstore.ErrDenied, objstore.ErrDenied, objstore.ErrDenied},
		{401, "Invalid Credentials", objstore.ErrDenied, objstore.ErrDenied, objstore.ErrDenied},
		{403, "no access", objstore.ErrDenied, objstore.ErrDenied, objstore.ErrDeleteRefused},
		{429, "slow down", objstore.ErrUnavailable, objstore.ErrUnavailable, objstore.ErrUnavailable},
		{400, `Provided CRC32C "a" doesn't match calculated CRC32C "b".`, nil, objstore.ErrUnavailable, objstore.ErrUnavailable},
	} {
		s := objstoretest.OpenCloud(t, anonymous, connect, func(w http.ResponseWriter, r *http.Request) {
			// The checksum is that of "123456789".
			if body, _ := io.ReadAll(r.Body); r.Method == http.MethodPost && !bytes.Contains(body, []byte(`"crc32c":"4waSgw=="`)) {
				t.Errorf("a write lacks its checksum: %s", body)
			}
			w.WriteHeader(tt.status)
			if r.FormValue("alt") == "media" {
				fmt.Fprint(w, tt.message)
				return
			}
			fmt.Fprintf(w, `{"error": {"code": %d, "message": %q}}`, tt.status, tt.message)
		})
		_, get := s.Get(t.Context(), "k", 0, -1)
		put, del := s.PutIfAbsent(t.Context(), "k", []byte("123456789")), s.Delete(t.Context(), "k")
		if tt.get != nil && !errors.Is(get, tt.get) || !errors.Is(put, tt.put) || !errors.Is(del, tt.delete) ||
			errors.Is(del, objstore.ErrDeleteRefused) != (tt.status == 403) {
			t.Errorf("%d %s: get returns %v; put %v; delete %v", tt.status, tt.message, get, put, del)
		}
	}
}

// The request of an upload whose source fails lacks the closing boundary.
func TestFailedUploadsStayIncomplete(t *testing.T) {
	s := objstoretest.OpenCloud(t, anonymous, connect, func(_ http.ResponseWriter, r *http.Request) {
		if body, _ := io.ReadAll(r.Body); bytes.HasSuffix(body, []byte("--\r\n")) {
			t.Error("the store got a complete multipart body")
		}
	})
	errDisk := errors.New("disk failed")
	err := s.PutStreamIfAbsent(t.Context(), "k", objstore.Stream{Size: 2 << 20, Open: func(context.Context) io.ReadCloser {
		return io.NopCloser(io.MultiReader(bytes.NewReader(make([]byte, 1<<20)), iotest.ErrReader(errDisk)))
	}})
	if !errors.Is(err, errDisk) {
		t.Errorf("the upload returns %v", err)
	}
}

// Tokens of the machine's service account are replaced before they expire, and when the store
// rejects them. An outage of the metadata server is an outage, and no lack of rights.
func TestTokensAreRenewed(t *testing.T) {
	var issued, lifetime atomic.Int64
	var down, reject atomic.Bool
	metadata := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if down.Load() || !strings.HasSuffix(r.URL.Path, "/token") {
			http.NotFound(w, r)
			return
		}
		seconds := lifetime.Swap(3600)
		fmt.Fprintf(w, `{"access_token": "t%d", "expires_in": %d, "token_type": "Bearer"}`, issued.Add(1), seconds)
	}))
	defer metadata.Close()
	t.Setenv("GCE_METADATA_HOST", metadata.Listener.Addr().String())
	t.Setenv("GOOGLE_APPLICATION_CREDENTIALS", "")
	t.Setenv("HOME", t.TempDir())
	// The store answers with the token that it got.
	s := objstoretest.OpenCloud(t, objstore.Config{Scheme: objstore.SchemeGCS, Bucket: "lake"}, connect, func(w http.ResponseWriter, r *http.Request) {
		if w.Header().Set("X-Goog-Generation", "1"); reject.Swap(false) {
			w.WriteHeader(http.StatusUnauthorized)
		}
		fmt.Fprint(w, r.Header.Get("Authorization"))
	})
	get := func(want error) string {
		t.Helper()
		token, err := s.Get(t.Context(), "k", 0, -1)
		if !errors.Is(err, want) {
			t.Fatalf("get returns %v, want %v", err, want)
		}
		return string(token)
	}
	down.Store(true)
	get(objstore.ErrUnavailable)
	down.Store(false)
	lifetime.Store(30) // so short that its renewal is due at once
	if token := get(nil); token != "Bearer t1" {
		t.Fatalf("the first token is %q", token)
	}
	for get(nil) != "Bearer t2" {
		continue // at the latest when the first token expires
	}
	reject.Store(true)
	get(objstore.ErrDenied)
	if token := get(nil); token != "Bearer t3" {
		t.Fatalf("the token after a rejection is %q", token)
	}
}
