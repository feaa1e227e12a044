package azure

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"tidewater/internal/objstore"
	"tidewater/internal/objstore/objstoretest"
)

// The conformance suite runs on an emulator, with `make stores`. These tests cover answers that the
// emulator never sends.

func config(secret string) objstore.Config {
	return objstore.Config{Scheme: objstore.SchemeAzure, AccountHost: "acme.dfs.core.windows.net", Bucket: "lake", SecretKey: secret}
}

func open(t *testing.T, secret string, h http.HandlerFunc) objstore.Store {
	return objstoretest.OpenCloud(t, config(secret), connect, func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("X-Ms-Request-Id", "1")
		h(w, r)
	})
}

func TestProxiesAreAnOutage(t *testing.T) { objstoretest.RejectsProxies(t, config("a2V5"), connect) }

// No error shows the SAS token.
func TestErrorsAreClassified(t *testing.T) {
	for _, tt := range []struct {
		status      int
		code        string
		put, delete error
	}{
		{404, "ContainerNotFound", objstore.ErrDenied, objstore.ErrDenied},
		{403, "AuthenticationFailed", objstore.ErrDenied, objstore.ErrDenied},
		{403, "AuthorizationPermissionMismatch", objstore.ErrDenied, objstore.ErrDeleteRefused},
		{409, "BlobImmutableDueToPolicy", objstore.ErrExists, objstore.ErrDeleteRefused},
		{503, "ServerBusy", objstore.ErrUnavailable, objstore.ErrUnavailable},
		{0, "no answer", objstore.ErrUnavailable, objstore.ErrUnavailable},
	} {
		s := open(t, "sv=1&sig=SECRET", func(w http.ResponseWriter, _ *http.Request) {
			if tt.status == 0 {
				panic(http.ErrAbortHandler)
			}
			w.Header().Set("X-Ms-Error-Code", tt.code)
			w.WriteHeader(tt.status)
		})
		put, del := s.PutIfAbsent(t.Context(), "k", nil), s.Delete(t.Context(), "k")
		if !errors.Is(put, tt.put) || !errors.Is(del, tt.delete) || errors.Is(del, objstore.ErrDeleteRefused) != (tt.delete == objstore.ErrDeleteRefused) ||
			strings.Contains(fmt.Sprint(put, del), "SECRET") {
			t.Errorf("%s: put returns %v; delete %v", tt.code, put, del)
		}
	}
}

func TestListsStartAtTheKey(t *testing.T) {
	s := open(t, "a2V5", func(w http.ResponseWriter, r *http.Request) {
		if got := r.URL.Query()["startFrom"]; len(got) != 1 || got[0] != "a b+c&d" {
			t.Errorf("the list starts from %q", got)
		}
		fmt.Fprint(w, `<EnumerationResults><Blobs/><NextMarker/></EnumerationResults>`)
	})
	if page, err := s.List(t.Context(), "a", "a b+c&d", 1); err != nil || len(page.Objects) > 0 || page.More {
		t.Errorf("the list returns %v, %v", page, err)
	}
}

func TestHierarchicalNamespacesAreRefused(t *testing.T) {
	s := open(t, "a2V5", func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprint(w, `<EnumerationResults><Blobs><Blob><Name>k</Name><Properties><Last-Modified>Mon, 05 Jan 2026 10:00:00 GMT</Last-Modified>
			<ResourceType>file</ResourceType><Content-Length>1</Content-Length></Properties></Blob></Blobs><NextMarker/></EnumerationResults>`)
	})
	if _, err := s.List(t.Context(), "", "", 1); !errors.Is(err, objstore.ErrUnfit) || !strings.Contains(err.Error(), "hierarchical namespace") {
		t.Errorf("the list returns %v", err)
	}
}

// An expired token of a managed identity is replaced. If there is no new one, that is an outage,
// and no lack of rights.
func TestTokensAreRenewed(t *testing.T) {
	var issued atomic.Int64
	var down atomic.Bool
	identity := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if down.Load() {
			w.WriteHeader(http.StatusForbidden)
			return
		}
		fmt.Fprintf(w, `{"access_token": "t%d", "expires_on": "%d", "token_type": "Bearer"}`, issued.Add(1), time.Now().Unix()+2)
	}))
	defer identity.Close()
	for name, value := range map[string]string{
		"AZURE_STORAGE_KEY": "", "AZURE_STORAGE_SAS_TOKEN": "", "AZURE_TOKEN_CREDENTIALS": "ManagedIdentityCredential",
		"IDENTITY_ENDPOINT": identity.URL, "IDENTITY_HEADER": "x",
	} {
		t.Setenv(name, value)
	}
	// The store answers with the token that it got.
	s := open(t, "", func(w http.ResponseWriter, r *http.Request) { fmt.Fprint(w, r.Header.Get("Authorization")) })
	down.Store(true)
	if _, err := s.Get(t.Context(), "k", 0, -1); !errors.Is(err, objstore.ErrUnavailable) || !strings.Contains(err.Error(), "failed to get credentials") {
		t.Fatalf("without a token, get returns %v", err)
	}
	down.Store(false)
	for tick := time.Tick(50 * time.Millisecond); ; <-tick {
		token, err := s.Get(t.Context(), "k", 0, -1)
		if err != nil || !strings.HasPrefix(string(token), "Bearer t") {
			t.Fatalf("get returns %q, %v", token, err)
		}
		if string(token) != "Bearer t1" {
			return
		}
	}
}

func TestOwnTokensStayWithAzure(t *testing.T) {
	t.Setenv("AZURE_STORAGE_KEY", "")
	t.Setenv("AZURE_STORAGE_SAS_TOKEN", "sv=1&sig=x")
	cfg := config("")
	cfg.NoOwnTokens = true
	if _, err := objstore.OpenCloud(cfg, connect); err == nil || !strings.Contains(err.Error(), "gets no token") {
		t.Errorf("open returns %v", err)
	}
}
