package objstore

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"strings"
	"time"

	"github.com/minio/minio-go/v7/pkg/s3utils"
)

// Config says where a bucket is and how to ask it.
type Config struct {
	// Dir is the absolute path of a directory that is the store. It needs no other field.
	Dir string
	// Scheme is SchemeGCS or SchemeAzure, and empty for S3. Region, SessionToken, VirtualHost, SSE and
	// KMSKey are only for S3.
	Scheme string
	// AccountHost is Azure's ACCOUNT.dfs.core.windows.net. Bucket is then the container, AccessKey the
	// account's name, and SecretKey its key or a SAS token.
	AccountHost string
	// NoOwnTokens forbids sending the Google or Azure tokens of this process to the endpoint.
	NoOwnTokens bool
	// Endpoint is the store's base URL (http://127.0.0.1:9000,
	// https://minio.example). Empty is AWS, or the cloud of Scheme.
	Endpoint string
	// Region is signed into every request. Empty is us-east-1, which stores
	// without regions accept.
	Region string
	Bucket string
	// Prefix is put before every key, with a slash between; empty for none.
	Prefix string
	// AccessKey empty: the environment (AWS_… or MINIO_… variables), the AWS
	// profile, web identity, or the role of the container or machine.
	AccessKey, SecretKey, SessionToken string
	// Sign adds a signature to a request for S3, in place of any key. It may be nil.
	Sign func(*http.Request) error
	// VirtualHost puts the bucket into the host name; default is the path,
	// which works on every store.
	VirtualHost bool
	// SSE is the server-side encryption that each write requests: "s3" or "kms". Empty leaves it to
	// the bucket's default. KMSKey names the key for "kms"; empty is the store's default key.
	SSE, KMSKey string
	// AttemptTimeout bounds one request that moves no data to speak of; one
	// that does gets another second per MiB. 0 is 10 s.
	AttemptTimeout time.Duration
	// Attempts is how often a request is tried in all. 0 is 4.
	Attempts int
	// Jitter returns numbers in [0,1) for the waits between attempts; nil draws
	// from math/rand/v2.
	Jitter func() float64
}

const (
	defaultAttemptTimeout = 10 * time.Second
	defaultAttempts       = 4
	defaultRegion         = "us-east-1"
)

// Parse reads s3://bucket/prefix?endpoint=URL&region=R&style=path|virtual&sse=s3|kms&kms-key=K,
// gs://bucket/prefix, abfss://container@account.dfs.core.windows.net/prefix, or file:///path.
// Keys are no part of it: a URL ends up in logs. For S3 it also reads AWS's usual variables.
func Parse(raw string) (Config, error) {
	u, err := url.Parse(raw)
	if err != nil {
		return Config{}, fmt.Errorf("parse bucket %q: %w", raw, err)
	}
	if u.Scheme == "file" {
		return parseDir(raw)
	}
	if u.Scheme == SchemeGCS || u.Scheme == SchemeAzure {
		return parseCloud(u)
	}
	if u.Scheme != "s3" {
		return Config{}, fmt.Errorf("parse bucket %q: scheme is %q, want %s", raw, u.Scheme, Forms)
	}
	if u.User != nil {
		return Config{}, fmt.Errorf("parse bucket s3://…@%s: keys do not belong in the URL; set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY", u.Host)
	}
	q := u.Query()
	c := Config{Bucket: u.Host, Prefix: strings.Trim(u.Path, "/"), Endpoint: q.Get("endpoint"), Region: q.Get("region")}
	c.SSE, c.KMSKey = q.Get("sse"), q.Get("kms-key")
	switch q.Get("style") {
	case "", "path":
	case "virtual":
		c.VirtualHost = true
	default:
		return Config{}, fmt.Errorf("parse bucket %q: style is %q, want path or virtual", raw, q.Get("style"))
	}
	for k := range q {
		switch k {
		case "endpoint", "region", "style", "sse", "kms-key":
		default:
			return Config{}, fmt.Errorf("parse bucket %q: unknown setting %q; known are endpoint, region, style, sse, kms-key", raw, k)
		}
	}
	if c.Endpoint == "" {
		c.useAWSVariables()
	}
	if c.Endpoint != "" && !strings.Contains(c.Endpoint, "://") {
		c.Endpoint = "https://" + c.Endpoint
	}
	if u, err := url.Parse(c.Endpoint); err == nil && c.Region == "" {
		c.Region = s3utils.GetRegionFromURL(*u) // empty unless it is a regional address of AWS
	}
	return c, c.Validate()
}

// useAWSVariables fills in what a URL without an endpoint leaves open, as AWS's own tools do. A URL
// with an endpoint ignores the variables: they may be meant for another store.
func (c *Config) useAWSVariables() {
	isTrue := func(name string) bool { return strings.EqualFold(os.Getenv(name), "true") }
	c.Region = cmp.Or(c.Region, os.Getenv("AWS_REGION"), os.Getenv("AWS_DEFAULT_REGION"))
	if !isTrue("AWS_IGNORE_CONFIGURED_ENDPOINT_URLS") {
		c.Endpoint = cmp.Or(os.Getenv("AWS_ENDPOINT_URL_S3"), os.Getenv("AWS_ENDPOINT_URL"))
	}
	if c.Endpoint == "" && isTrue("AWS_USE_DUALSTACK_ENDPOINT") {
		c.Endpoint = awsEndpoint("s3.dualstack", cmp.Or(c.Region, defaultRegion))
	}
}

// awsEndpoint returns the address of a service in a region of AWS.
func awsEndpoint(service, region string) string {
	if strings.HasPrefix(region, "cn-") {
		return "https://" + service + "." + region + ".amazonaws.com.cn"
	}
	return "https://" + service + "." + region + ".amazonaws.com"
}

// String is the bucket as Parse reads it; it holds no keys.
func (c Config) String() string {
	if c.Dir != "" {
		return c.Root()
	}
	u := url.URL{Scheme: cmp.Or(c.Scheme, "s3"), Host: c.Bucket}
	if c.Scheme == SchemeAzure {
		u.User, u.Host = url.User(c.Bucket), c.AccountHost
	}
	if c.Prefix != "" {
		u.Path = "/" + c.Prefix
	}
	q := url.Values{}
	if c.Endpoint != "" {
		q.Set("endpoint", c.Endpoint)
	}
	if c.Region != "" {
		q.Set("region", c.Region)
	}
	if c.VirtualHost {
		q.Set("style", "virtual")
	}
	if c.SSE != "" {
		q.Set("sse", c.SSE)
	}
	if c.KMSKey != "" {
		q.Set("kms-key", c.KMSKey)
	}
	u.RawQuery = q.Encode()
	return u.String()
}

// Validate collects everything wrong with c.
func (c Config) Validate() error {
	faults := []error{c.validateCloud()}
	if c.Bucket == "" && c.Dir == "" {
		faults = append(faults, errors.New("bucket name is empty"))
	}
	if c.Endpoint != "" {
		u, err := url.Parse(c.Endpoint)
		switch {
		case err != nil:
			faults = append(faults, fmt.Errorf("endpoint: %w", err))
		// An emulator of Azure has the account in the path.
		case u.Scheme != "http" && u.Scheme != "https", u.Host == "", strings.Trim(u.Path, "/") != "" && c.Scheme != SchemeAzure:
			faults = append(faults, fmt.Errorf("endpoint %q is not http(s)://host:port", c.Endpoint))
		}
	}
	if c.SSE != "" && c.SSE != "s3" && c.SSE != "kms" {
		faults = append(faults, fmt.Errorf("sse is %q, want s3 or kms", c.SSE))
	}
	if c.KMSKey != "" && c.SSE != "kms" {
		faults = append(faults, errors.New("kms-key requires sse=kms"))
	}
	if (c.AccessKey == "") != (c.SecretKey == "") {
		faults = append(faults, errors.New("access key and secret key go together"))
	}
	if c.Attempts < 0 || c.AttemptTimeout < 0 {
		faults = append(faults, errors.New("attempts and timeout are not negative"))
	}
	if err := errors.Join(faults...); err != nil {
		return fmt.Errorf("bucket configuration: %w", err)
	}
	return nil
}

func (c Config) withDefaults() Config {
	if c.AttemptTimeout == 0 {
		c.AttemptTimeout = defaultAttemptTimeout
	}
	if c.Attempts == 0 {
		c.Attempts = defaultAttempts
	}
	if c.Region == "" {
		c.Region = defaultRegion
	}
	if c.Endpoint == "" {
		c.Endpoint = awsEndpoint("s3", c.Region)
	}
	c.Prefix = strings.Trim(c.Prefix, "/")
	return c
}
