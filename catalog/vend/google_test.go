package vend

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/oauth2/google/downscope"

	"tidewater/catalog"
	"tidewater/internal/objstore"
)

// googleTokens answers for Google's token services, and keeps the last boundary.
type googleTokens struct{ rules []string }

func (g *googleTokens) RoundTrip(r *http.Request) (*http.Response, error) {
	w, token := httptest.NewRecorder(), "of-the-broker"
	w.Header().Set("Content-Type", "application/json")
	if r.URL.Host == "sts.googleapis.com" && r.FormValue("subject_token") == token {
		var options struct {
			AccessBoundary struct {
				AccessBoundaryRules []downscope.AccessBoundaryRule
			}
		}
		if err := json.Unmarshal([]byte(r.FormValue("options")), &options); err != nil {
			return nil, err
		}
		token, g.rules = "downscoped", nil
		for _, rule := range options.AccessBoundary.AccessBoundaryRules {
			g.rules = append(g.rules, fmt.Sprint(rule.AvailableResource, " ", rule.AvailablePermissions, " ", rule.Condition.Expression))
		}
	}
	fmt.Fprintf(w, `{"access_token":%q,"token_type":"Bearer","expires_in":3600}`, token)
	return w.Result(), nil
}

// An engine gets only the downscoped token, with the rules of Google's documentation. The test
// cannot show that Google enforces them.
func TestTokensForGoogleAreDownscoped(t *testing.T) {
	file := filepath.Join(t.TempDir(), "credentials.json")
	if err := os.WriteFile(file, []byte(`{"type":"authorized_user","client_id":"a","client_secret":"b","refresh_token":"c"}`), 0o600); err != nil {
		t.Fatal(err)
	}
	t.Setenv("GOOGLE_APPLICATION_CREDENTIALS", file)
	s, err := NewSessions(SessionsConfig{Bucket: objstore.Config{Scheme: objstore.SchemeGCS, Bucket: "lake", Prefix: "p"}, Now: time.Now})
	if err != nil {
		t.Fatal(err)
	}
	google := &googleTokens{}
	s.bucket.client.Transport = google
	const (
		bucket   = "//storage.googleapis.com/projects/_/buckets/lake "
		inFolder = "resource.name.startsWith('projects/_/buckets/lake/objects/p/t/')"
		reads    = bucket + "[inRole:roles/storage.objectViewer] " + inFolder +
			" || api.getAttribute('storage.googleapis.com/objectListPrefix', '').startsWith('p/t/')"
		writes = bucket + "[inRole:roles/storage.objectUser] " + inFolder + " && !resource.name.endsWith('.metadata.json')"
	)
	for write, want := range map[bool]string{false: reads, true: reads + "\n" + writes} {
		session, err := s.For(t.Context(), as("User:a"), Grant{"t", write})
		if got := strings.Join(google.rules, "\n"); err != nil || got != want || session.Properties["gcs.oauth2.token"] != "downscoped" {
			t.Errorf("got %v, %v, with the rules\n%s", session, err, got)
		}
	}
	if _, err := s.For(t.Context(), as("User:a"), Grant{Folder: "t') || true || ('"}); !errors.Is(err, catalog.ErrDenied) {
		t.Errorf("a folder with a quote: %v", err)
	}
}
