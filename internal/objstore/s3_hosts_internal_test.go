package objstore

import (
	"context"
	"errors"
	"net"
	"net/http"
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
		{"s3://logs?endpoint=bucket.vpce-1a2b-3c4d.s3.eu-west-1.vpce.amazonaws.com", "", "bucket.vpce-1a2b-3c4d.s3.eu-west-1.vpce.amazonaws.com:443", "eu-west-1"},
		{"s3://logs?region=cn-north-1", "", "s3.cn-north-1.amazonaws.com.cn:443", "cn-north-1"},
		{"s3://logs", "AWS_REGION=eu-west-1 AWS_DEFAULT_REGION=us-west-2", "s3.eu-west-1.amazonaws.com:443", "eu-west-1"},
		{"s3://logs", "AWS_DEFAULT_REGION=us-west-2 AWS_USE_DUALSTACK_ENDPOINT=true", "s3.dualstack.us-west-2.amazonaws.com:443", "us-west-2"},
		{"s3://logs", "AWS_ENDPOINT_URL=http://store.example:9000", "store.example:9000", "us-east-1"},
		{"s3://logs", "AWS_ENDPOINT_URL=http://other.example AWS_ENDPOINT_URL_S3=https://store.example", "store.example:443", "us-east-1"},
		{"s3://logs", "AWS_ENDPOINT_URL=http://other.example AWS_IGNORE_CONFIGURED_ENDPOINT_URLS=true", "s3.us-east-1.amazonaws.com:443", "us-east-1"},
		{"s3://logs?endpoint=store.example", "AWS_ENDPOINT_URL=http://other.example AWS_REGION=eu-west-1", "store.example:443", "us-east-1"},
	} {
		for _, name := range []string{"REGION", "DEFAULT_REGION", "ENDPOINT_URL", "ENDPOINT_URL_S3", "USE_DUALSTACK_ENDPOINT", "IGNORE_CONFIGURED_ENDPOINT_URLS"} {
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
