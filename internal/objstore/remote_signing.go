package objstore

import "net/http"

// signingTransport passes each request to Config.Sign before it sends it.
type signingTransport struct {
	next http.RoundTripper
	sign func(*http.Request) error
}

// RoundTrip implements http.RoundTripper.
func (t signingTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	r = r.Clone(r.Context())
	if err := t.sign(r); err != nil {
		if r.Body != nil {
			r.Body.Close()
		}
		return nil, err
	}
	return t.next.RoundTrip(r)
}
