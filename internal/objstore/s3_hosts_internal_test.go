package objstore

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

// Requests go to the host that the URL or AWS's variables name, and are signed for its region.
func TestS3ConnectsToTheHostThatItWasGiven(t *testing.T) {
	for _, c := range []struct{ url, variables, host, region string }{
		{"s3://logs", "", "s3.us-east-1.amazonaws.com:443", "us-east-1"},
		{"s3://logs?region=eu-west-1", "AWS_REGION=us-west-2", "s3.eu-west-1.amazonaws.com:443", "eu-west-1"},
		{"s3://logs?region=eu-west-1&endpoint=https://s3.eu-west-1.amazonaws.com", "", "s3.eu-west-1.amazonaws.com:443", "eu-west-1"},
		{"s3://logs?endpoint=s3.dualstack.eu-west-1.amazonaws.com&style=virtual", "", "logs.s3.dualstack.eu-west-1.amazonaws.com:443", "eu-west-1"},
		{"s3://logs?endpoint=s3-fips.us-east-2.amazonaws.com", "", "s3-fips.us-east-2.amazonaws.com:443", "us-east-2"},
		{"s3://logs?endpoint=bucket.vpce-1a2b-3c4d.s3.eu-west-1.vpce.amazonaws.com", "",
			"bucket.vpce-1a2b-3c4d.s3.eu-west-1.vpce.amazonaws.com:443", "eu-west-1"},
		{"s3://logs?region=xx-new-1", "", "s3.xx-new-1.amazonaws.com:443", "xx-new-1"},
		{"s3://my.logs?endpoint=s3.dualstack.xx-new-1.amazonaws.com&style=virtual", "", "my.logs.s3.dualstack.xx-new-1.amazonaws.com:443", "xx-new-1"},
		{"s3://logs?endpoint=s3-eu-west-1.amazonaws.com:8443", "", "s3-eu-west-1.amazonaws.com:8443", "eu-west-1"},
		{"s3://logs?endpoint=s3-accelerate.amazonaws.com&region=eu-west-1&style=virtual", "", "logs.s3-accelerate.amazonaws.com:443", "eu-west-1"},
		{"s3://logs?endpoint=s3.amazonaws.com", "", "s3.amazonaws.com:443", "us-east-1"},
		{"s3://logs?endpoint=s3.amazonaws.com&region=eu-west-1", "", "s3.eu-west-1.amazonaws.com:443", "eu-west-1"},
		{"s3://logs?endpoint=s3.amazonaws.com&region=xx-new-1", "", "s3.xx-new-1.amazonaws.com:443", "xx-new-1"},
		{"s3://logs?region=cn-north-1", "", "s3.cn-north-1.amazonaws.com.cn:443", "cn-north-1"},
		{"s3://logs", "AWS_REGION=eu-west-1 AWS_DEFAULT_REGION=us-west-2", "s3.eu-west-1.amazonaws.com:443", "eu-west-1"},
		{"s3://logs", "AWS_DEFAULT_REGION=us-west-2 AWS_USE_DUALSTACK_ENDPOINT=true", "s3.dualstack.us-west-2.amazonaws.com:443", "us-west-2"},
		{"s3://logs", "AWS_ENDPOINT_URL=http://store.example:9000", "store.example:9000", "us-east-1"},
		{"s3://logs", "AWS_ENDPOINT_URL=http://other.example AWS_ENDPOINT_URL_S3=https://store.example", "store.example:443", "us-east-1"},
		{"s3://logs", "AWS_ENDPOINT_URL=http://other.example AWS_IGNORE_CONFIGURED_ENDPOINT_URLS=true", "s3.us-east-1.amazonaws.com:443", "us-east-1"},
		{"s3://logs?endpoint=store.example", "AWS_ENDPOINT_URL=http://other.example AWS_REGION=eu-west-1", "store.example:443", "us-east-1"},
	} {
		for _, name := range []string{"REGION", "DEFAULT_REGION", "ENDPOINT_URL", "ENDPOINT_URL_S3",
			"USE_DUALSTACK_ENDPOINT", "IGNORE_CONFIGURED_ENDPOINT_URLS"} {
			t.Setenv("AWS_"+name, "")
		}
		for pair := range strings.FieldsSeq(c.variables) {
			name, value, _ := strings.Cut(pair, "=")
			t.Setenv(name, value)
		}
		cfg, err := Parse(c.url)
		if err != nil {
			t.Fatal(err)
		}
		cfg.AccessKey, cfg.SecretKey, cfg.Attempts = "key", "secret", 1
		s, err := OpenS3(cfg)
		if err != nil {
			t.Fatal(err)
		}
		dialed := make(chan string, 10)
		transport := s.client.Transport.(*http.Transport)
		transport.Proxy, transport.DialContext = nil, func(_ context.Context, _, addr string) (net.Conn, error) {
			dialed <- addr
			return nil, errors.New("no network")
		}
		_, _ = s.Head(t.Context(), "key")
		if host := <-dialed; host != c.host || s.Config().Region != c.region {
			t.Errorf("%s with %q: host %s and region %s, want %s and %s", c.url, c.variables, host, s.Config().Region, c.host, c.region)
		}
	}
}

// A write to a region that the library does not know has that region's host in its header and in
// its signature.
func TestS3SignsForTheHostThatItUses(t *testing.T) {
	store := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("ETag", `"1"`)
		body, _ := io.ReadAll(r.Body)
		auth, want := r.Header.Get("Authorization"), signatureOf(r, "secret", "xx-new-1")
		if r.Host != "logs.s3.xx-new-1.amazonaws.com" || !strings.HasSuffix(auth, "Signature="+want) || string(body) != "body" {
			t.Errorf("%s got %q with %s, want the signature %s", r.Host, body, auth, want)
		}
	}))
	defer store.Close()
	s, err := OpenS3(Config{Bucket: "logs", Endpoint: "http://s3.xx-new-1.amazonaws.com", Region: "xx-new-1", VirtualHost: true,
		AccessKey: "key", SecretKey: "secret", Attempts: 1})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	transport := s.client.Transport.(*http.Transport)
	transport.Proxy, transport.DialContext = nil, func(ctx context.Context, network, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, store.Listener.Addr().String())
	}
	if err := s.Put(t.Context(), "key", []byte("body")); err != nil {
		t.Fatal(err)
	}
}

// signatureOf computes AWS's Signature Version 4 of a received request that has no query.
func signatureOf(r *http.Request, secret, region string) string {
	_, names, _ := strings.Cut(r.Header.Get("Authorization"), "SignedHeaders=")
	names, _, _ = strings.Cut(names, ",")
	r.Header.Set("Host", r.Host)
	var headers strings.Builder
	for name := range strings.SplitSeq(names, ";") {
		fmt.Fprintf(&headers, "%s:%s\n", name, r.Header.Get(name))
	}
	request := strings.Join([]string{r.Method, r.URL.EscapedPath(), "", headers.String(), names, r.Header.Get("X-Amz-Content-Sha256")}, "\n")
	date := r.Header.Get("X-Amz-Date")
	scope := []string{date[:8], region, "s3", "aws4_request"}
	text := fmt.Sprintf("AWS4-HMAC-SHA256\n%s\n%s\n%x", date, strings.Join(scope, "/"), sha256.Sum256([]byte(request)))
	key := []byte("AWS4" + secret)
	for _, part := range append(scope, text) {
		mac := hmac.New(sha256.New, key)
		mac.Write([]byte(part))
		key = mac.Sum(nil)
	}
	return fmt.Sprintf("%x", key)
}
