package vend

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/minio/minio-go/v7/pkg/credentials"
	"github.com/minio/minio-go/v7/pkg/s3utils"
	"github.com/minio/minio-go/v7/pkg/signer"

	"tidewater/catalog"
	"tidewater/internal/objstore"
)

const (
	payloadHeader = "X-Amz-Content-Sha256"
	copyHeader    = "X-Amz-Copy-Source"
	// The values of payloadHeader for a body that the signature does not cover.
	unsignedPayload        = "UNSIGNED-PAYLOAD"
	unsignedPayloadTrailer = "STREAMING-UNSIGNED-PAYLOAD-TRAILER"
)

// SignerConfig configures a Signer.
type SignerConfig struct {
	// Bucket has the keys that sign. Without any, those of the process do.
	Bucket objstore.Config
	// Warehouse is that of SessionsConfig.
	Warehouse string
	// Endpoint is where engines reach the bucket, in path style. Empty is the endpoint and the style of
	// Bucket.
	Endpoint string
	Now      func() time.Time
}

// Request is a request to S3 that a client wants to send (RemoteSignRequest of the specification).
type Request struct {
	Method  string              `json:"method"`
	URI     string              `json:"uri"`
	Headers map[string][]string `json:"headers"`
	// Body is needed only to delete several objects.
	Body string `json:"body"`
}

// Writes reports whether a request may change something.
func (r Request) Writes() bool { return r.Method != http.MethodGet && r.Method != http.MethodHead }

// Signed has the URI to use, and the headers to add (RemoteSignResult of the specification).
type Signed struct {
	URI     string      `json:"uri"`
	Headers http.Header `json:"headers"`
}

// Signer signs the requests that a grant allows. A store accepts a signature for 15 minutes. A
// Signer is safe for concurrent use.
type Signer struct {
	bucket bucket
	// addresses are those of the bucket for engines. The first one is what the catalog tells them.
	addresses []address
	probe     *probe
	outcomes  outcomes
}

// address is where requests for a bucket go.
type address struct {
	scheme, host string
	path         string // "/bucket", or "" if the host has the bucket's name
}

func addressOf(endpoint, bucket string, virtual bool) (address, error) {
	u, err := url.Parse(endpoint)
	if err != nil {
		return address{}, fmt.Errorf("parse endpoint: %w", err)
	}
	if virtual {
		return address{u.Scheme, bucket + "." + hostOf(u), ""}, nil
	}
	return address{u.Scheme, hostOf(u), "/" + bucket}, nil
}

// hostOf returns the header Host that clients send for a URL.
func hostOf(u *url.URL) string {
	return strings.TrimSuffix(u.Host, map[string]string{"http": ":80", "https": ":443"}[u.Scheme])
}

// NewSigner returns a Signer for an S3 bucket. It makes no request.
func NewSigner(cfg SignerConfig) (*Signer, error) {
	if cfg.Bucket.Scheme != "" {
		return nil, fmt.Errorf("bucket %s accepts no signatures of S3", cfg.Bucket)
	}
	b, err := openBucket(cfg.Bucket)
	if err != nil {
		return nil, err
	}
	s := &Signer{bucket: b, probe: newProbe(b, cfg.Warehouse, cfg.Now)}
	endpoints := []string{cmp.Or(cfg.Endpoint, b.Endpoint)}
	if cfg.Endpoint == "" && cfg.Bucket.Endpoint == "" {
		endpoints = append(endpoints, "https://s3.amazonaws.com") // some clients use it for us-east-1
	}
	// Only one style is accepted. A store that expects the other would take a part of the key for
	// the name of a bucket.
	for _, endpoint := range endpoints {
		a, err := addressOf(endpoint, b.Bucket, b.VirtualHost && cfg.Endpoint == "")
		if err != nil {
			return nil, err
		}
		s.addresses = append(s.addresses, a)
	}
	return s, nil
}

// Status returns how the calls of Sign have ended.
func (s *Signer) Status() Status { return s.outcomes.status(s.probe) }

// Sign signs a request. The error wraps catalog.ErrDenied if the grant does not allow the request.
func (s *Signer) Sign(ctx context.Context, g Grant, r Request) (_ Signed, err error) {
	defer func() { s.outcomes.count(s.probe.now(), err) }()
	prefix, err := s.bucket.prefixOf(g)
	if err != nil {
		return Signed{}, err
	}
	op, err := s.parse(r)
	if err == nil {
		err = rules{bucket: s.bucket.Bucket, prefix: prefix, write: g.Write, kmsKey: s.bucket.KMSKey}.check(op)
	}
	if err != nil {
		return Signed{}, fmt.Errorf("%w: the catalog does not sign %.10s %.300s: %w", catalog.ErrDenied, r.Method, r.URI, err)
	}
	if r.Writes() {
		flaw, err := s.probe.flaw(ctx, s.bucket.changeSigned)
		if err == nil && flaw != "" {
			err = fmt.Errorf("%w: the catalog signs no writes for this store, because it %s: "+
				"use catalog-credentials=sts, or give the engine a key of its own", catalog.ErrDenied, flaw)
		}
		if err != nil {
			return Signed{}, err
		}
	}
	keys, err := s.bucket.ownKeys(ctx)
	if err != nil {
		return Signed{}, err
	}
	signed := s.bucket.sign(keys, op)
	// Some clients add what they get to what they have, so return only what is new.
	for name, values := range op.headers {
		if signed.Header.Get(name) == values[0] {
			signed.Header.Del(name)
		}
	}
	return Signed{signed.URL.String(), signed.Header}, nil
}

// operation is a request to the bucket. The signature is made from these fields, and not from the
// client's text. So it covers exactly what was checked.
type operation struct {
	at     address
	method string
	key    string // empty for the bucket itself
	query  url.Values
	// headers are those that begin with x-amz-, each with one value. The others are not signed.
	headers http.Header
	body    string
}

func (s *Signer) parse(r Request) (operation, error) {
	op := operation{method: r.Method, headers: http.Header{}, body: r.Body}
	if len(r.URI) > uriBytesMax {
		return op, fmt.Errorf("its URI has more than %d bytes; use shorter names", uriBytesMax)
	}
	u, err := url.Parse(r.URI)
	if err != nil {
		return op, fmt.Errorf("its URI is malformed: %w", err)
	}
	for _, a := range s.addresses {
		if key, ok := strings.CutPrefix(u.Path, a.path); ok && u.Scheme == a.scheme && hostOf(u) == a.host && (key == "" || key[0] == '/') {
			op.at, op.key = a, strings.TrimPrefix(key, "/")
		}
	}
	if want := s.addresses[0]; op.at.host == "" {
		return op, fmt.Errorf("the bucket is at %s://%s%s; use the endpoint and the style that the catalog names", want.scheme, want.host, want.path)
	}
	if op.query, err = url.ParseQuery(u.RawQuery); err != nil {
		return op, fmt.Errorf("its query is malformed: %w", err)
	}
	for name, values := range r.Headers {
		if !strings.HasPrefix(strings.ToLower(name), "x-amz-") {
			continue
		}
		// A line break would let one header stand for two in the text that is signed.
		if len(values) != 1 || op.headers.Values(name) != nil || hasControl(name+values[0]) || strings.ContainsAny(name, ":; ") {
			return op, fmt.Errorf("the header %.100q must have one value, without control characters", name)
		}
		op.headers.Set(name, values[0])
	}
	return op, nil
}

// sign returns an operation as a signed request without a body.
func (b bucket) sign(keys credentials.Value, op operation) *http.Request {
	u := &url.URL{Scheme: op.at.scheme, Host: op.at.host, Path: cmp.Or(op.at.path, "/")}
	if op.key != "" {
		u.Path = op.at.path + "/" + op.key
	}
	u.RawPath, u.RawQuery = s3utils.EncodePath(u.Path), s3utils.QueryEncode(op.query)
	r := http.Request{Method: op.method, URL: u, Header: http.Header{}}
	maps.Copy(r.Header, op.headers)
	switch {
	case op.query.Has("delete"):
		// The body names the objects. Without its hash, the signature would delete any.
		sum := sha256.Sum256([]byte(op.body))
		r.Header.Set(payloadHeader, hex.EncodeToString(sum[:]))
	case r.Header.Get(payloadHeader) != "":
	case r.Header.Get("X-Amz-Trailer") != "":
		r.Header.Set(payloadHeader, unsignedPayloadTrailer)
	default:
		r.Header.Set(payloadHeader, unsignedPayload)
	}
	return signer.SignV4(r, keys.AccessKeyID, keys.SecretAccessKey, keys.SessionToken, b.Region)
}
