package gcs

import (
	"fmt"
	"net/http"
	"sync/atomic"

	"cloud.google.com/go/auth"
	"cloud.google.com/go/auth/credentials"
	storage "google.golang.org/api/storage/v1"
)

// login adds a token of the Application Default Credentials to each request. The library renews the
// token in the background before it expires.
type login struct {
	next http.RoundTripper
	// current is nil before the first request and after a failure. The next request then searches
	// the sources again, and so finds a key file that was replaced.
	current atomic.Pointer[auth.Credentials]
}

// RoundTrip implements http.RoundTripper.
func (l *login) RoundTrip(r *http.Request) (*http.Response, error) {
	var token *auth.Token
	creds, err := l.credentials()
	if err == nil {
		token, err = creds.Token(r.Context())
	}
	if err != nil {
		l.current.CompareAndSwap(creds, nil)
		if r.Body != nil {
			r.Body.Close()
		}
		// Not wrapped: a status of the token service says nothing about an object.
		return nil, fmt.Errorf("failed to get credentials; check GOOGLE_APPLICATION_CREDENTIALS or the machine's service account: %v", err)
	}
	r = r.Clone(r.Context())
	r.Header.Set("Authorization", "Bearer "+token.Value)
	resp, err := l.next.RoundTrip(r)
	if err == nil && resp.StatusCode == http.StatusUnauthorized {
		l.current.CompareAndSwap(creds, nil)
	}
	return resp, err
}

func (l *login) credentials() (*auth.Credentials, error) {
	if creds := l.current.Load(); creds != nil {
		return creds, nil
	}
	creds, err := credentials.DetectDefault(&credentials.DetectOptions{Scopes: []string{storage.DevstorageReadWriteScope}})
	if err == nil {
		l.current.Store(creds)
	}
	return creds, err
}
