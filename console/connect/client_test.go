package connect

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"tidewater/internal/testwait"
)

func serve(t *testing.T, h http.HandlerFunc) string {
	s := httptest.NewServer(h)
	t.Cleanup(s.Close)
	return s.URL
}

func newClient(t *testing.T, keysFile string, workers ...string) *Client {
	t.Helper()
	var entries []string
	for _, w := range workers {
		entries = append(entries, "main="+w)
	}
	clients, err := Clients(entries, keysFile)
	if err != nil {
		t.Fatal(err)
	}
	clients[0].getTimeout = testwait.Max
	return clients[0]
}

func write(t *testing.T, path, text string) string {
	t.Helper()
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// wantError fails unless err has the text, is short, and lacks the password of these tests.
func wantError(t *testing.T, what string, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) || strings.Contains(err.Error(), "hunter2") || len(err.Error()) > 2*messageBytesMax {
		t.Errorf("%s: got %.300v, want a short error with %q and no password", what, err, text)
	}
}

// Wrong options are refused with their name, and the error quotes no password.
func TestOptionsAreChecked(t *testing.T) {
	for _, c := range []struct{ entry, keys, want string }{
		{"http://worker:8083", "", "want NAME=URL"},
		{"main=worker:8083", "", "want NAME=URL"},
		{"a/b=http://worker", "", "want NAME=URL"},
		{"main=http://worker?password=hunter2", "", "want NAME=URL"},
		{"main=http://ops:hunter2@worker", "", "put the login into connect-keys-file"},
		{"main=http://worker", "hunter2", "want a YAML list"},
		{"main=http://worker", "- {cluster: main, pasword: hunter2}", "want a YAML list"},
		{"main=http://worker", "- {cluster: other, password: hunter2}", `"other" is not in connect-clusters`},
		{"main=http://worker", "- {cluster: main, ca: /absent}", "ca of main"},
		{"main=http://worker", "- {cluster: main, cert: '-----BEGIN hunter2'}", "want paths"},
	} {
		_, err := Clients([]string{c.entry}, write(t, filepath.Join(t.TempDir(), "keys"), c.keys))
		wantError(t, c.entry+" "+c.keys, err, c.want)
	}
}

// The client verifies the worker, shows its certificate and login, and follows the keys file.
func TestLoginAndTLS(t *testing.T) {
	s := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if user, password, _ := r.BasicAuth(); user != "ops" || password != "hunter2" {
			w.WriteHeader(http.StatusUnauthorized)
		}
		fmt.Fprint(w, "{}")
	}))
	s.TLS, s.Config.ErrorLog = &tls.Config{ClientAuth: tls.RequireAnyClientCert}, log.New(io.Discard, "", 0)
	s.StartTLS()
	defer s.Close()
	dir := t.TempDir()
	der, _ := x509.MarshalPKCS8PrivateKey(s.TLS.Certificates[0].PrivateKey)
	cert := write(t, filepath.Join(dir, "cert"), string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: s.Certificate().Raw})))
	key := write(t, filepath.Join(dir, "key"), string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der})))
	file := write(t, filepath.Join(dir, "keys"), "")
	c := newClient(t, file, s.URL)
	try := func(fields string) error {
		write(t, file, "- {cluster: main, user: ops, "+fields+"}")
		_, err := c.Connectors(t.Context())
		return err
	}
	both := fmt.Sprintf("ca: %q, cert: %q, key: %q", cert, cert, key)
	wantError(t, "unknown authority", try("password: hunter2"), "certificate")
	wantError(t, "no client certificate", try(fmt.Sprintf("password: hunter2, ca: %q", cert)), "request to the worker failed")
	wantError(t, "wrong password", try("password: wrong, "+both), "refused the broker's login")
	if err := try("password: hunter2, " + both); err != nil {
		t.Error(err)
	}
}

// Whatever a worker answers, the result is a short error, and no other address gets a request.
func TestHostileWorker(t *testing.T) {
	elsewhere := serve(t, func(http.ResponseWriter, *http.Request) { t.Error("the client followed a redirect") })
	keys := write(t, filepath.Join(t.TempDir(), "keys"), "- {cluster: main, user: ops, password: hunter2}")
	for want, h := range map[string]http.HandlerFunc{
		"redirect": func(w http.ResponseWriter, r *http.Request) {
			http.Redirect(w, r, elsewhere, http.StatusTemporaryRedirect)
		},
		"at most 8 MiB": func(w http.ResponseWriter, _ *http.Request) {
			for block, err := make([]byte, 1<<20), error(nil); err == nil; {
				_, err = w.Write(block)
			}
		},
		"too large": func(w http.ResponseWriter, _ *http.Request) {
			fmt.Fprintf(w, `{"c":{"status":{"tasks":[%s{}]}}}`, strings.Repeat("{},", answerValuesMax+1))
		},
		"headers": func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("X", strings.Repeat("x", 2*headerBytesMax))
		},
		"not one of Kafka Connect": func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "<html>") },
		"status 502":               func(w http.ResponseWriter, _ *http.Request) { http.Error(w, "<html>", http.StatusBadGateway) },
		"failed":                   func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) },
		"got [hidden] [hidden] x": func(w http.ResponseWriter, r *http.Request) {
			w.WriteHeader(http.StatusInternalServerError)
			fmt.Fprintf(w, `{"message": "got hunter2 %s %s"}`, strings.TrimPrefix(r.Header.Get("Authorization"), "Basic "), strings.Repeat("x", 10_000))
		},
	} {
		_, err := newClient(t, keys, serve(t, h)).Connectors(t.Context())
		wantError(t, want, err, want)
	}
}

// A worker that hangs gets a bounded number of requests, and each caller gets its timeout.
func TestHangingWorker(t *testing.T) {
	arrived := make(chan struct{}, requestsMax+1)
	c := newClient(t, "", serve(t, func(_ http.ResponseWriter, r *http.Request) {
		arrived <- struct{}{}
		<-r.Context().Done()
	}))
	ctx, release := context.WithCancel(t.Context())
	var callers sync.WaitGroup
	for range requestsMax {
		callers.Go(func() { _ = c.Apply(ctx, "c", Pause) })
		<-arrived
	}
	short, stop := context.WithTimeout(ctx, 50*time.Millisecond)
	defer stop()
	wantError(t, "one more request", c.Apply(short, "c", Pause), "did not answer in time")
	if len(arrived) > 0 {
		t.Error("the worker got more requests than the limit")
	}
	release()
	callers.Wait()
}

// A dead worker is skipped. A change that a worker may have received is not sent to the next.
func TestNextWorker(t *testing.T) {
	var calls atomic.Int32
	good := serve(t, func(http.ResponseWriter, *http.Request) { calls.Add(1) })
	crashing := serve(t, func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) })
	c := newClient(t, "", "http://127.0.0.1:1", crashing, good)
	wantError(t, "crash", c.Apply(t.Context(), "c", Restart), "check whether it took effect")
	if err := c.Apply(t.Context(), "c", Restart); err != nil || calls.Load() != 1 {
		t.Errorf("the last worker got %d requests, want 1; error %v", calls.Load(), err)
	}
}

// A connector's name cannot lead a request to another resource.
func TestNameStaysInItsSegment(t *testing.T) {
	c := newClient(t, "", serve(t, func(_ http.ResponseWriter, r *http.Request) {
		if r.RequestURI != "/connectors/..%2Fadmin%3Fx=%23/pause" {
			t.Errorf("request for %s", r.RequestURI)
		}
	}))
	if err := c.Apply(t.Context(), "../admin?x=#", Pause); err != nil {
		t.Error(err)
	}
	for _, name := range []string{"", ".", ".."} {
		wantError(t, name, c.Apply(t.Context(), name, Delete), "cannot be the name")
	}
}
