package objstore_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"tidewater/internal/objstore"
	"tidewater/internal/objstore/objstoretest"
)

func TestMemPassesTheSuite(t *testing.T) {
	objstoretest.Run(t, func(*testing.T) objstore.Store { return objstore.NewMem(time.Now) })
}

func TestFaultWithoutFaultsPassesTheSuite(t *testing.T) {
	objstoretest.Run(t, func(*testing.T) objstore.Store {
		return &objstore.Fault{Store: objstore.NewMem(time.Now)}
	})
}

// fakeS3 answers the few requests that retries are tested with. Every request
// passes meddle first, which may answer itself (true) or wreck the reply.
type fakeS3 struct {
	mu      sync.Mutex
	objects map[string]string
	n       int
	// attempts is how often the client tries, 0 for the default.
	attempts int
	meddle   func(n int, w http.ResponseWriter, r *http.Request) (answered, lost bool)
}

func (f *fakeS3) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.n++
	var lost bool
	if f.meddle != nil {
		var answered bool
		if answered, lost = f.meddle(f.n, w, r); answered {
			return
		}
	}
	fail := func(code int, name string) {
		w.Header().Set("Content-Type", "application/xml")
		w.WriteHeader(code)
		fmt.Fprintf(w, "<Error><Code>%s</Code><Message>m</Message></Error>", name)
	}
	body, there := f.objects[r.URL.Path]
	switch r.Method {
	case http.MethodPut:
		if there && r.Header.Get("If-None-Match") == "*" {
			fail(http.StatusPreconditionFailed, "PreconditionFailed")
			return
		}
		b, _ := io.ReadAll(r.Body)
		f.objects[r.URL.Path] = string(b)
		if lost {
			panic(http.ErrAbortHandler)
		}
		w.Header().Set("ETag", `"e"`)
	case http.MethodGet, http.MethodHead:
		if !there {
			fail(http.StatusNotFound, "NoSuchKey")
			return
		}
		w.Header().Set("ETag", `"e"`)
		w.Header().Set("Last-Modified", time.Now().UTC().Format(http.TimeFormat))
		w.Header().Set("Content-Length", fmt.Sprint(len(body)))
		io.WriteString(w, body)
	}
}

func openFake(t *testing.T, f *fakeS3) *objstore.S3 {
	t.Helper()
	f.objects = map[string]string{}
	srv := httptest.NewServer(f)
	t.Cleanup(srv.Close)
	s, err := objstore.OpenS3(objstore.Config{
		Endpoint: srv.URL, Bucket: "bucket", Prefix: "pre/fix", AccessKey: "k", SecretKey: "s",
		AttemptTimeout: 30 * time.Second, Attempts: f.attempts, Jitter: func() float64 { return 0 },
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { s.Close() })
	return s
}

// A write whose reply is lost was done; the next attempt meets it and must not
// take it for somebody else's.
func TestS3LostReplyOfAConditionalPutIsSuccess(t *testing.T) {
	f := &fakeS3{}
	s := openFake(t, f)
	f.meddle = func(n int, _ http.ResponseWriter, _ *http.Request) (bool, bool) { return false, n == 1 }
	if err := s.PutIfAbsent(t.Context(), "k", []byte("mine")); err != nil {
		t.Fatal(err)
	}
	if err := s.PutIfAbsent(t.Context(), "k", []byte("mine")); !errors.Is(err, objstore.ErrExists) {
		t.Fatalf("a second write answers %v, want %v", err, objstore.ErrExists)
	}
	if f.objects["/bucket/pre/fix/k"] != "mine" {
		t.Fatalf("stored: %v", f.objects)
	}
}

// A 503 is retried a bounded number of times and then told as unavailable; a
// refusal is not retried.
func TestS3RetriesAreBounded(t *testing.T) {
	f := &fakeS3{}
	s := openFake(t, f)
	f.meddle = func(n int, w http.ResponseWriter, _ *http.Request) (bool, bool) {
		if n < 3 {
			w.WriteHeader(http.StatusServiceUnavailable)
		}
		return n < 3, false
	}
	if err := s.Put(t.Context(), "k", []byte("b")); err != nil {
		t.Fatal(err)
	}
	f.n = 0
	f.meddle = func(_ int, w http.ResponseWriter, _ *http.Request) (bool, bool) {
		w.WriteHeader(http.StatusServiceUnavailable)
		return true, false
	}
	if err := s.Put(t.Context(), "k", []byte("b")); !errors.Is(err, objstore.ErrUnavailable) || f.n != 4 {
		t.Fatalf("after %d attempts: %v", f.n, err)
	}
	f.n = 0
	f.meddle = func(_ int, w http.ResponseWriter, _ *http.Request) (bool, bool) {
		w.WriteHeader(http.StatusForbidden)
		return true, false
	}
	if err := s.Put(t.Context(), "k", []byte("b")); !errors.Is(err, objstore.ErrDenied) || f.n != 1 {
		t.Fatalf("after %d attempts: %v", f.n, err)
	}
	if now, err := s.Now(t.Context()); err != nil || time.Since(now).Abs() > time.Minute {
		t.Fatalf("clock of a store that refuses: %v, %v", now, err)
	}
}

// A body that stops early is a failure, not a short object.
func TestS3ShortBodyIsRetried(t *testing.T) {
	f := &fakeS3{}
	s := openFake(t, f)
	if err := s.Put(t.Context(), "k", []byte("0123456789")); err != nil {
		t.Fatal(err)
	}
	f.n = 0
	f.meddle = func(n int, w http.ResponseWriter, _ *http.Request) (bool, bool) {
		if n == 1 {
			w.Header().Set("Content-Length", "10")
			w.Header().Set("ETag", `"e"`)
			w.Header().Set("Last-Modified", time.Now().UTC().Format(http.TimeFormat))
			io.WriteString(w, "012")
		}
		return n == 1, false
	}
	got, err := s.Get(t.Context(), "k", 0, -1)
	if err != nil || string(got) != "0123456789" {
		t.Fatalf("%q, %v", got, err)
	}
}

// A proxy passes bodies on in chunks, without saying how long they are.
func TestS3BodyWithoutLength(t *testing.T) {
	f := &fakeS3{}
	s := openFake(t, f)
	f.meddle = func(_ int, w http.ResponseWriter, r *http.Request) (bool, bool) {
		w.Header().Set("ETag", `"e"`)
		w.Header().Set("Last-Modified", time.Now().UTC().Format(http.TimeFormat))
		body := "0123456789"
		if r.Header.Get("Range") == "bytes=2-4" {
			w.Header().Set("Content-Range", "bytes 2-4/10")
			w.WriteHeader(http.StatusPartialContent)
			body = "234"
		}
		io.WriteString(w, body[:1])
		w.(http.Flusher).Flush()
		io.WriteString(w, body[1:])
		return true, false
	}
	for _, tt := range []struct {
		offset, length int64
		want           string
	}{{0, -1, "0123456789"}, {2, 3, "234"}} {
		if got, err := s.Get(t.Context(), "k", tt.offset, tt.length); err != nil || string(got) != tt.want {
			t.Errorf("bytes from %d: %q, %v", tt.offset, got, err)
		}
	}
	// Without its range, the object's first bytes are not those asked for.
	for _, length := range []int64{-1, 5, 100} {
		if got, err := s.Get(t.Context(), "k", 3, length); err == nil {
			t.Errorf("a store that ignores ranges gives %q", got)
		}
	}
}

// What answers in place of a store, a page with status 200 or 404, says
// nothing of what is in the bucket.
func TestS3AnswersOfOthers(t *testing.T) {
	for _, answer := range []struct {
		status int
		body   string
	}{
		{http.StatusOK, ""},
		{http.StatusOK, "<html><body>We are back soon</body></html>"},
		{http.StatusOK, "<?xml version=\"1.0\"?><Error><Code>SlowDown</Code><Message>m</Message></Error>"},
		{http.StatusNotFound, "404 page not found\n"},
		{http.StatusNotFound, "<html><body>Not found</body></html>"},
	} {
		f := &fakeS3{attempts: 1}
		s := openFake(t, f)
		f.meddle = func(_ int, w http.ResponseWriter, _ *http.Request) (bool, bool) {
			w.WriteHeader(answer.status)
			io.WriteString(w, answer.body)
			return true, false
		}
		if page, err := s.List(t.Context(), "a", "", 10); !errors.Is(err, objstore.ErrUnavailable) {
			t.Errorf("list, answered %d %q: %v, %v", answer.status, answer.body, page, err)
		}
		if answer.status == http.StatusOK {
			if err := s.PutIfAbsent(t.Context(), "k", []byte("b")); !errors.Is(err, objstore.ErrUnavailable) {
				t.Errorf("write, answered %d %q: %v", answer.status, answer.body, err)
			}
		} else if _, err := s.Get(t.Context(), "k", 0, -1); !errors.Is(err, objstore.ErrUnavailable) {
			t.Errorf("read, answered %d %q: %v", answer.status, answer.body, err)
		}
	}
}

// The reply to a write is lost, and the credentials have ended when it is sent
// again: whether it was carried out is not known, which a refusal would deny.
func TestS3RefusalAfterALostReply(t *testing.T) {
	f := &fakeS3{attempts: 2}
	s := openFake(t, f)
	f.meddle = func(n int, w http.ResponseWriter, _ *http.Request) (bool, bool) {
		if n > 1 {
			w.WriteHeader(http.StatusForbidden)
		}
		return n > 1, n == 1
	}
	if err := s.PutIfAbsent(t.Context(), "k", []byte("mine")); !errors.Is(err, objstore.ErrUnavailable) || errors.Is(err, objstore.ErrDenied) {
		t.Fatalf("a write that happened answers %v", err)
	}
}

// A refusal says whose matter it is: a clock that is wrong passes, keys that
// have ended do not.
func TestS3RefusalsAreToldApart(t *testing.T) {
	for _, refusal := range []struct {
		status int
		code   string
		want   error
	}{
		{http.StatusForbidden, "RequestTimeTooSkewed", objstore.ErrUnavailable},
		{http.StatusBadRequest, "ExpiredToken", objstore.ErrDenied},
		{http.StatusForbidden, "InvalidAccessKeyId", objstore.ErrDenied},
	} {
		f := &fakeS3{attempts: 1}
		s := openFake(t, f)
		f.meddle = func(_ int, w http.ResponseWriter, _ *http.Request) (bool, bool) {
			w.WriteHeader(refusal.status)
			fmt.Fprintf(w, "<Error><Code>%s</Code><Message>m</Message></Error>", refusal.code)
			return true, false
		}
		if _, err := s.List(t.Context(), "", "", 1); !errors.Is(err, refusal.want) {
			t.Errorf("%s is told as %v, want %v", refusal.code, err, refusal.want)
		}
	}
}

// ignoresCondition is a store that takes If-None-Match for a plain write.
type ignoresCondition struct{ *objstore.Mem }

func (s ignoresCondition) PutIfAbsent(ctx context.Context, key string, body []byte) error {
	return s.Put(ctx, key, body)
}

func TestProbeRefusesAStoreThatIgnoresConditions(t *testing.T) {
	err := objstore.Probe(t.Context(), ignoresCondition{objstore.NewMem(time.Now)}, "x")
	if !errors.Is(err, objstore.ErrUnfit) || !strings.Contains(err.Error(), "If-None-Match") {
		t.Fatalf("probe answers %v", err)
	}
}

// Credentials that others write to the AWS file are used from the next request on.
func TestS3CredentialsAreRenewed(t *testing.T) {
	file := filepath.Join(t.TempDir(), "credentials")
	for _, name := range []string{"AWS_ACCESS_KEY_ID", "AWS_ACCESS_KEY", "MINIO_ACCESS_KEY", "MINIO_ROOT_USER", "AWS_PROFILE"} {
		t.Setenv(name, "")
	}
	t.Setenv("AWS_SHARED_CREDENTIALS_FILE", file)
	t.Setenv("AWS_CONFIG_FILE", file+".none")
	key := ""
	renew := func() {
		key += "k"
		if err := os.WriteFile(file, []byte("[default]\naws_access_key_id = "+key+"\naws_secret_access_key = s\naws_session_token = t\n"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	f := &fakeS3{objects: map[string]string{}, meddle: func(_ int, w http.ResponseWriter, r *http.Request) (bool, bool) {
		known := strings.Contains(r.Header.Get("Authorization"), "Credential="+key+"/")
		if !known {
			w.WriteHeader(http.StatusForbidden)
		}
		return !known, false
	}}
	srv := httptest.NewServer(f)
	defer srv.Close()
	s, err := objstore.OpenS3(objstore.Config{Endpoint: srv.URL, Bucket: "bucket"})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	for range 2 {
		renew()
		if err := s.Put(t.Context(), "k", nil); err != nil {
			t.Fatal(err)
		}
	}
}

// ignoresStart is a store whose lists begin with the first key, wherever they
// are asked to begin.
type ignoresStart struct{ *objstore.Mem }

func (s ignoresStart) List(ctx context.Context, prefix, _ string, max int) (objstore.Page, error) {
	return s.Mem.List(ctx, prefix, "", max)
}

// unsorted is a store whose lists are in no order.
type unsorted struct{ *objstore.Mem }

func (s unsorted) List(ctx context.Context, prefix, after string, max int) (objstore.Page, error) {
	page, err := s.Mem.List(ctx, prefix, after, max)
	slices.Reverse(page.Objects)
	return page, err
}

// A store with unsorted lists, such as S3 Express, is refused before it is used: brokers could not
// see which writer owns a manifest.
func TestProbeRefusesListsWithoutOrder(t *testing.T) {
	for _, s := range []objstore.Store{ignoresStart{objstore.NewMem(time.Now)}, unsorted{objstore.NewMem(time.Now)}} {
		err := objstore.Probe(t.Context(), s, "x")
		if !errors.Is(err, objstore.ErrUnfit) || !strings.Contains(err.Error(), "start-after") {
			t.Errorf("probe of %T answers %v", s, err)
		}
	}
}

// Shows that a store which is away in the middle of a probe is taken for away,
// and not for unfit: the bucket is waited for.
func TestProbeOfAStoreThatGoesAway(t *testing.T) {
	for n := int64(1); ; n++ {
		f := &objstore.Fault{Store: objstore.NewMem(time.Now), Rule: func(c objstore.Call) objstore.Effect {
			if c.Seq == n {
				return objstore.Effect{Err: objstore.ErrUnavailable}
			}
			return objstore.Effect{}
		}}
		err := objstore.Probe(t.Context(), f, "x")
		if err == nil && n > 10 {
			return // past its last call
		}
		if !errors.Is(err, objstore.ErrUnavailable) || errors.Is(err, objstore.ErrUnfit) {
			t.Fatalf("without an answer to call %d the probe says %v", n, err)
		}
	}
}

// Each fault does what it says: refusal without effect, effect without reply,
// a list that has not heard of the newest keys, a crash before the effect.
func TestFaultsDoWhatTheySay(t *testing.T) {
	mem := objstore.NewMem(time.Now)
	var effect objstore.Effect
	f := &objstore.Fault{Store: mem, Rule: func(objstore.Call) objstore.Effect { return effect }}
	ctx := t.Context()

	effect = objstore.Effect{Err: objstore.ErrUnavailable}
	if err := f.Put(ctx, "a", nil); !errors.Is(err, objstore.ErrUnavailable) {
		t.Fatal(err)
	}
	if _, err := mem.Head(ctx, "a"); !errors.Is(err, objstore.ErrNotFound) {
		t.Fatalf("a refused write happened: %v", err)
	}
	effect = objstore.Effect{LostReply: true}
	if err := f.PutIfAbsent(ctx, "b", nil); !errors.Is(err, objstore.ErrUnavailable) {
		t.Fatal(err)
	}
	if _, err := mem.Head(ctx, "b"); err != nil {
		t.Fatalf("a write with a lost reply did not happen: %v", err)
	}
	effect = objstore.Effect{StaleBy: 1}
	if err := f.Put(ctx, "c", nil); err != nil {
		t.Fatal(err)
	}
	if p, err := f.List(ctx, "", "", 10); err != nil || len(p.Objects) != 1 {
		t.Fatalf("stale list: %v, %v", p, err)
	}
	effect = objstore.Effect{}
	f.Before = func(c objstore.Call) {
		if c.Write() {
			panic("crash")
		}
	}
	func() {
		defer func() { recover() }()
		f.Put(ctx, "d", nil)
	}()
	if _, err := mem.Head(ctx, "d"); !errors.Is(err, objstore.ErrNotFound) {
		t.Fatalf("a write happened after the crash: %v", err)
	}
}

func TestParseReadsWhatStringGives(t *testing.T) {
	c, err := objstore.Parse("s3://lake/some/dir?endpoint=http://127.0.0.1:9000&region=eu-west-1&style=virtual")
	if err != nil {
		t.Fatal(err)
	}
	if c.Bucket != "lake" || c.Prefix != "some/dir" || c.Endpoint != "http://127.0.0.1:9000" || c.Region != "eu-west-1" || !c.VirtualHost {
		t.Fatalf("%+v", c)
	}
	if d, err := objstore.Parse(c.String()); err != nil || d.String() != c.String() {
		t.Fatalf("%v, %v", d, err)
	}
	for _, bad := range []string{"", "lake", "http://lake", "s3://", "s3://k:s@lake", "s3://lake?colour=red",
		"s3://lake?endpoint=ftp://x", "s3://lake?style=odd"} {
		if _, err := objstore.Parse(bad); err == nil {
			t.Errorf("%q was taken", bad)
		}
	}
}
