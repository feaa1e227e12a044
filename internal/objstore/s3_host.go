package objstore

import (
	"fmt"
	"net/http"
	"net/url"
	"strings"

	"github.com/minio/minio-go/v7/pkg/credentials"
	"github.com/minio/minio-go/v7/pkg/s3utils"
	"github.com/minio/minio-go/v7/pkg/signer"
)

// globalHost is the address of S3 that names no region.
const globalHost = "s3.amazonaws.com"

// awsHost sends requests to the configured host of AWS. The S3 library has no option for that: it
// takes a host from its own table of regions, and that of us-east-1 for a region that the table
// lacks.
type awsHost struct {
	next   http.RoundTripper
	host   string
	prefix string // "bucket." if the host's name has the bucket, else empty
	region string
	creds  *credentials.Credentials
}

// keepHost returns a transport that undoes the library's choice of a host, or next if the library
// makes none.
func keepHost(next http.RoundTripper, cfg Config, endpoint url.URL, creds *credentials.Credentials) http.RoundTripper {
	// The control host of S3 Express serves no objects, so the library must choose the bucket's zone.
	if !s3utils.IsAmazonEndpoint(endpoint) || s3utils.IsAmazonExpressRegionalEndpoint(endpoint) {
		return next
	}
	h := awsHost{next: next, host: endpoint.Host, region: cfg.Region, creds: creds}
	if endpoint.Scheme == "https" {
		h.host = strings.TrimSuffix(h.host, ":443")
	}
	// The global host answers with a redirect for buckets of other regions, or does not serve them.
	if h.host == globalHost && cfg.Region != defaultRegion {
		h.host = strings.TrimPrefix(awsEndpoint("s3", cfg.Region), "https://")
	}
	if cfg.VirtualHost {
		h.prefix = cfg.Bucket + "."
	}
	return h
}

// RoundTrip implements http.RoundTripper.
func (h awsHost) RoundTrip(r *http.Request) (*http.Response, error) {
	// Requests for credentials use this transport, too. They go to other services, and stay as they
	// are.
	chosen := strings.TrimPrefix(r.URL.Host, h.prefix)
	if chosen == h.host || !s3utils.IsAmazonEndpoint(url.URL{Host: chosen}) {
		return h.next.RoundTrip(r)
	}
	host := strings.TrimSuffix(r.URL.Host, chosen) + h.host
	r = r.Clone(r.Context())
	r.URL.Host, r.Host = host, host
	if r.Header.Get("Authorization") == "" {
		return h.next.RoundTrip(r)
	}
	// The signature covers the host. It does not cover the body, so the body stays as it is.
	keys, err := h.creds.GetWithContext(&credentials.CredContext{Client: &http.Client{Transport: h.next}, Context: r.Context()})
	if err != nil {
		if r.Body != nil {
			_ = r.Body.Close() // a transport must close it in any case
		}
		return nil, fmt.Errorf("get credentials for %s: %w", host, err)
	}
	return h.next.RoundTrip(signer.SignV4(*r, keys.AccessKeyID, keys.SecretAccessKey, keys.SessionToken, h.region))
}
