package objstore_test

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"tidewater/internal/objstore"
)

// withoutCredentials hides the credentials of the machine from a test.
func withoutCredentials(t *testing.T) {
	for _, v := range os.Environ() {
		if name, _, _ := strings.Cut(v, "="); strings.HasPrefix(name, "AWS_") || strings.HasPrefix(name, "MINIO_") {
			t.Setenv(name, "")
		}
	}
	t.Setenv("AWS_SHARED_CREDENTIALS_FILE", filepath.Join(t.TempDir(), "none"))
	t.Setenv("AWS_CONFIG_FILE", filepath.Join(t.TempDir(), "none"))
}

// signer opens a store without keys. The function writes to it, and returns the access key and the
// session token of the request.
func signer(t *testing.T) func() (string, error) {
	var seen string
	f := &fakeS3{objects: map[string]string{}, meddle: func(_ int, _ http.ResponseWriter, r *http.Request) (bool, bool) {
		_, scope, _ := strings.Cut(r.Header.Get("Authorization"), "Credential=")
		key, _, _ := strings.Cut(scope, "/")
		seen = key + " " + r.Header.Get("X-Amz-Security-Token")
		return false, false
	}}
	srv := httptest.NewServer(f)
	t.Cleanup(srv.Close)
	s, err := objstore.OpenS3(objstore.Config{Endpoint: srv.URL, Bucket: "bucket", Attempts: 1, AttemptTimeout: time.Minute})
	must(t, err)
	t.Cleanup(func() { s.Close() })
	return func() (string, error) {
		err := s.Put(t.Context(), "k", nil)
		f.mu.Lock()
		defer f.mu.Unlock()
		return seen, err
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func wantSigned(t *testing.T, put func() (string, error), want string) {
	t.Helper()
	if got, err := put(); err != nil || got != want {
		t.Fatalf("request has credentials %q (%v), want %q", got, err, want)
	}
}

func TestS3CredentialsComeFromTheEnvironmentBeforeTheProfile(t *testing.T) {
	withoutCredentials(t)
	profiles := "[default]\naws_access_key_id = other\naws_secret_access_key = s\n[lake]\naws_access_key_id = profile\naws_secret_access_key = s\n"
	must(t, os.WriteFile(os.Getenv("AWS_SHARED_CREDENTIALS_FILE"), []byte(profiles), 0o600))
	t.Setenv("AWS_PROFILE", "lake")
	wantSigned(t, signer(t), "profile ")
	t.Setenv("AWS_ACCESS_KEY_ID", "env")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "s")
	t.Setenv("AWS_SESSION_TOKEN", "token")
	wantSigned(t, signer(t), "env token")
}

// issuer is STS and the instance metadata service (IMDSv2). It numbers the credentials that it
// issues.
type issuer struct {
	mu       sync.Mutex
	n        int
	lifetime time.Duration // 0: the service is down
}

func (i *issuer) set(lifetime time.Duration) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.lifetime = lifetime
}

func (i *issuer) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	i.mu.Lock()
	defer i.mu.Unlock()
	const roles = "/latest/meta-data/iam/security-credentials/"
	end := time.Now().Add(i.lifetime).UTC().Format(time.RFC3339)
	switch {
	case i.lifetime == 0:
		w.WriteHeader(http.StatusServiceUnavailable)
	case r.FormValue("WebIdentityToken") == "jwt" && r.FormValue("RoleArn") == "arn:role":
		i.n++
		fmt.Fprintf(w, `<AssumeRoleWithWebIdentityResponse xmlns="https://sts.amazonaws.com/doc/2011-06-15/">
<AssumeRoleWithWebIdentityResult><Credentials><AccessKeyId>key%d</AccessKeyId><SecretAccessKey>s</SecretAccessKey>
<SessionToken>token%[1]d</SessionToken><Expiration>%s</Expiration></Credentials></AssumeRoleWithWebIdentityResult>
</AssumeRoleWithWebIdentityResponse>`, i.n, end)
	case r.Method == http.MethodPut && r.URL.Path == "/latest/api/token":
		fmt.Fprint(w, "session")
	case r.URL.Path == roles:
		fmt.Fprint(w, "broker")
	case r.URL.Path == roles+"broker":
		i.n++
		fmt.Fprintf(w, `{"Code":"Success","AccessKeyId":"key%d","SecretAccessKey":"s","Token":"token%[1]d","Expiration":%q}`, i.n, end)
	default:
		w.WriteHeader(http.StatusForbidden)
	}
}

// Credentials of a role are renewed when they have expired, and only then. If the renewal fails,
// the store counts as unavailable: no unsigned request is sent.
func TestS3CredentialsOfARoleAreRenewed(t *testing.T) {
	for name, configure := range map[string]func(t *testing.T, url string){
		"instance metadata": func(t *testing.T, url string) { t.Setenv("AWS_EC2_METADATA_SERVICE_ENDPOINT", url) },
		"web identity": func(t *testing.T, url string) {
			file := filepath.Join(t.TempDir(), "token")
			must(t, os.WriteFile(file, []byte("jwt"), 0o600))
			t.Setenv("AWS_WEB_IDENTITY_TOKEN_FILE", file)
			t.Setenv("AWS_ROLE_ARN", "arn:role")
			t.Setenv("AWS_ENDPOINT_URL_STS", url)
		},
	} {
		t.Run(name, func(t *testing.T) {
			withoutCredentials(t)
			roles := &issuer{lifetime: -time.Hour}
			srv := httptest.NewServer(roles)
			defer srv.Close()
			configure(t, srv.URL)
			put := signer(t)
			wantSigned(t, put, "key1 token1")
			wantSigned(t, put, "key2 token2")
			roles.set(0)
			if seen, err := put(); !errors.Is(err, objstore.ErrUnavailable) || !strings.Contains(err.Error(), "credentials") || seen != "key2 token2" {
				t.Fatalf("without credentials the write returns %v, and the last request had %q", err, seen)
			}
			roles.set(time.Hour)
			wantSigned(t, put, "key3 token3")
			wantSigned(t, put, "key3 token3")
		})
	}
}
