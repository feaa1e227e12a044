package vend

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"tidewater/catalog"
	"tidewater/internal/limit/fair"
)

func as(user string) fair.Client { return fair.Client{User: user} }

// fakeStore is a store with STS that keeps writers in their folder, and has MinIO's limits. Its
// tests run in a synctest bubble.
type fakeStore struct {
	calls       atomic.Int64 // of STS
	hangs, down atomic.Bool
	takes       time.Duration
}

func (f *fakeStore) RoundTrip(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	time.Sleep(f.takes)
	switch {
	case f.hangs.Load():
		<-r.Context().Done()
		return nil, r.Context().Err()
	case f.down.Load():
		w.WriteHeader(http.StatusServiceUnavailable)
		fmt.Fprintf(w, `<Error><Code>Wrong</Code><Message>your request had %s</Message></Error>`, r.Header.Get("X-Amz-Security-Token"))
	case len(r.URL.Path[strings.LastIndexByte(r.URL.Path, '/'):]) > 256, r.URL.Path == "/" && len(r.FormValue("Policy")) > 2048:
		w.WriteHeader(http.StatusBadRequest)
	case r.URL.Path == "/":
		fmt.Fprintf(w, `<AssumeRoleResponse xmlns="https://sts.amazonaws.com/doc/2011-06-15/"><AssumeRoleResult><Credentials>`+
			`<SessionToken>%d</SessionToken><Expiration>%s</Expiration></Credentials></AssumeRoleResult></AssumeRoleResponse>`,
			f.calls.Add(1), time.Now().Add(time.Hour).Format(time.RFC3339))
	case r.Method == http.MethodHead:
		w.WriteHeader(http.StatusNotFound)
	}
	return w.Result(), nil
}

func (f *fakeStore) sessions(t *testing.T) *Sessions {
	bucket := lake("http://store.example")
	bucket.SessionToken = "token-of-the-broker"
	s, err := NewSessions(SessionsConfig{Bucket: bucket, Life: time.Hour, Now: time.Now, Flawed: func(flaw string) { t.Error("the store", flaw) }})
	if err != nil {
		t.Fatal(err)
	}
	s.bucket.client.Transport = f
	return s
}

// A user chooses the name of a folder. No name makes other users lose the right to write, or looks
// like a failure of STS.
func TestLongFolderHarmsNobodyElse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := (&fakeStore{}).sessions(t)
		for _, tt := range []struct {
			letters int
			want    string
		}{{240, "read"}, {catalog.LevelBytesMax - 20, "write"}, {1, "write"}, {900, "nothing"}} {
			session, err := s.For(t.Context(), as("User:a"), Grant{folder + strings.Repeat("x", tt.letters), true})
			got := map[bool]string{false: "read", true: "write"}[session.Write]
			if errors.Is(err, catalog.ErrDenied) {
				got, err = "nothing", nil
			}
			if status := s.Status(); got != tt.want || err != nil || status.Failure != nil {
				t.Errorf("%d more letters open %s, want %s: %v, %+v", tt.letters, got, tt.want, err, status)
			}
		}
	})
}

// The suite `stores` shows on a real MinIO what a session can do without this denial.
func TestSessionsOutsideAWSDenyAdministration(t *testing.T) {
	for _, write := range []bool{false, true} {
		if policy := (&fakeStore{}).sessions(t).policy("folder/", write); !strings.Contains(policy, `{"Effect":"Deny","Action":["admin:*"]}`) {
			t.Errorf("the policy is %s", policy)
		}
	}
}

// While STS hangs, readers and writers keep their sessions, and few requests wait. The status has
// the failure until STS works again.
func TestSessionsOutlastAnSTSThatHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &fakeStore{}
		s := f.sessions(t)
		load := func(g Grant) (token string, took time.Duration, _ error) {
			began := time.Now()
			session, err := s.For(t.Context(), as("User:a"), g)
			return session.Properties["s3.session-token"], time.Since(began), err
		}
		for _, g := range []Grant{{folder, false}, {folder, true}} {
			first, _, _ := load(g)
			f.hangs.Store(true)
			time.Sleep(31 * time.Minute)
			for _, waitMax := range []time.Duration{requestTimeout + renewWait, 0, 0} {
				if token, took, err := load(g); token != first || took > waitMax || err != nil {
					t.Errorf("%v: token %q after %s, %v; want %q", g, token, took, err, first)
				}
			}
			if s.Status().Failure == nil {
				t.Error("the status has no failure")
			}
			time.Sleep(29 * time.Minute)
			if _, _, err := load(g); !errors.Is(err, catalog.ErrUnavailable) {
				t.Errorf("%v, at the end of the session: %v", g, err)
			}
			f.hangs.Store(false)
			if token, _, err := load(g); token == first || err != nil || s.Status().Failure != nil {
				t.Errorf("%v, when STS is back: token %q, %v, %+v", g, token, err, s.Status())
			}
		}
	})
}

func TestErrorOfSTSHasNoTokenOfTheBroker(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &fakeStore{}
		f.down.Store(true)
		s := f.sessions(t)
		if _, err := s.For(t.Context(), as("User:a"), Grant{Folder: folder}); err == nil || !strings.Contains(err.Error(), "your request had [hidden]") {
			t.Errorf("got %v", err)
		}
		if time.Sleep(reportedFor); s.Status().Failure != nil || s.Status().Failed != 1 {
			t.Errorf("long after the failure: %+v", s.Status())
		}
	})
}

// One user names new folders without end. That takes neither the sessions of others nor their calls
// of STS, and its own calls have a rate.
func TestOneUserCannotTakeAllSessions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &fakeStore{takes: 100 * time.Millisecond}
		s := f.sessions(t)
		own := Grant{Folder: folder}
		first, _ := s.For(t.Context(), as("User:b"), own)
		var folders, refused atomic.Int64
		flood := func(requests int) (wait func()) {
			var running sync.WaitGroup
			for range requests {
				running.Go(func() {
					if _, err := s.For(t.Context(), as("User:a"), Grant{Folder: fmt.Sprint(folder, folders.Add(1))}); errors.Is(err, ErrTooMany) {
						refused.Add(1)
					}
				})
			}
			return running.Wait
		}
		wait := flood(500)
		synctest.Wait()
		began := time.Now()
		if _, err := s.For(t.Context(), as("User:c"), own); err != nil || time.Since(began) > 2*f.takes {
			t.Errorf("another user waits %s: %v", time.Since(began), err)
		}
		wait()
		for f.takes = 0; refused.Load() == 0 && folders.Load() < sessionsMax; {
			flood(10)()
		}
		if calls := f.calls.Load(); calls > 2100 || s.Status().Refused == 0 {
			t.Errorf("%d calls of STS at once: %+v", calls, s.Status())
		}

		for i := range sessionsMax {
			s.shares.put("User:a", Grant{Folder: fmt.Sprint(i)}, Session{Expires: time.Now().Add(time.Hour)})
		}
		if again, _ := s.For(t.Context(), as("User:b"), own); !again.renewAt.Equal(first.renewAt) || s.shares.count != sessionsMax {
			t.Errorf("the cache has %d sessions, and not that of another user", s.shares.count)
		}
	})
}
