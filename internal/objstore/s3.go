package objstore

import (
	"bytes"
	"context"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
	"sync/atomic"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
	"github.com/minio/minio-go/v7/pkg/encrypt"
)

// S3 is a bucket of any S3-compatible store. Payloads are sent unsigned (the
// cheapest by far); what is stored is checked by the checksums inside our own
// formats when it is read. Every write also has its CRC-32C in the request.
//
// Every request is tried up to Config.Attempts times here and nowhere else. An attempt that is
// late may be hedged (hedge.go).
type S3 struct {
	retrier
	core   *minio.Core
	client *http.Client       // for nothing but closing idle connections
	prefix string             // "" or ends in a slash
	sse    encrypt.ServerSide // nil if writes request no encryption
	// noChecksums is set once the store has rejected a write with a checksum and accepted it without.
	noChecksums atomic.Bool
}

var _ Store = (*S3)(nil)

// OpenS3 makes a client; it asks the store nothing. Close releases its
// connections.
func OpenS3(cfg Config) (*S3, error) { return openS3(cfg, newTransport()) }

// Pool has connections that many stores share. Each idle connection takes 128 KiB.
type Pool struct{ transport *http.Transport }

// NewPool returns a pool without connections.
func NewPool() *Pool { return &Pool{newTransport()} }

// OpenS3 opens a store that uses the pool. The store needs no Close, which would drop the idle
// connections of all. They end after a minute.
func (p *Pool) OpenS3(cfg Config) (*S3, error) { return openS3(cfg, p.transport) }

func openS3(cfg Config, transport *http.Transport) (*S3, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	cfg = cfg.withDefaults()
	u, err := url.Parse(cfg.Endpoint)
	if err != nil {
		return nil, fmt.Errorf("parse endpoint %q: %w", cfg.Endpoint, err)
	}
	sse, err := encryption(cfg)
	if err != nil {
		return nil, fmt.Errorf("open bucket %s: %w", cfg, err)
	}
	lookup := minio.BucketLookupPath
	if cfg.VirtualHost {
		lookup = minio.BucketLookupDNS
	}
	creds, sender := credentialsOf(cfg), http.RoundTripper(&hedgingTransport{RoundTripper: transport})
	if cfg.Sign != nil {
		creds, sender = credentials.NewStaticV4("", "", ""), signingTransport{sender, cfg.Sign}
	}
	core, err := minio.NewCore(u.Host, &minio.Options{
		Creds: creds, Secure: u.Scheme == "https", Region: cfg.Region,
		BucketLookup: lookup, Transport: validatingTransport{keepHost(sender, cfg, *u, creds)}, MaxRetries: 1,
	})
	if err != nil {
		return nil, fmt.Errorf("open bucket %s: %w", cfg, err)
	}
	core.SetAppInfo(UserAgent, "1")
	// The library prefers the dual-stack hosts of AWS. With this, awsHost rarely has to sign twice.
	core.SetS3EnableDualstack(strings.Contains(u.Host, ".dualstack."))
	s := &S3{retrier: retrier{cfg: cfg}, core: core, sse: sse, client: &http.Client{Transport: transport}}
	if cfg.Prefix != "" {
		s.prefix = cfg.Prefix + "/"
	}
	return s, nil
}

// UserAgent names this client in requests.
const UserAgent = "tidewater"

// Close drops idle connections. Calls under way go on.
func (s *S3) Close() error {
	s.client.CloseIdleConnections()
	return nil
}

// Config is the configuration in use, defaults filled in.
func (s *S3) Config() Config { return s.cfg }

func newTransport() *http.Transport {
	return &http.Transport{
		Proxy:                 http.ProxyFromEnvironment,
		DialContext:           (&net.Dialer{Timeout: 5 * time.Second, KeepAlive: 30 * time.Second}).DialContext,
		TLSHandshakeTimeout:   5 * time.Second,
		MaxIdleConns:          256,
		MaxIdleConnsPerHost:   256, // cold reads, reads ahead and uploads together
		IdleConnTimeout:       60 * time.Second,
		ExpectContinueTimeout: time.Second,
		WriteBufferSize:       64 << 10,
		ReadBufferSize:        64 << 10,
		DisableCompression:    true, // ranges are of the stored bytes
	}
}

// Put implements Store.
func (s *S3) Put(ctx context.Context, key string, body []byte) error {
	return s.retry(ctx, "put", key, len(body), func(ctx context.Context, _ bool) error {
		return s.putOnce(ctx, key, body, false)
	})
}

// PutIfAbsent implements Store. When an earlier attempt of this call may have
// been stored although its reply was lost, an object with the same bytes
// counts as ours.
func (s *S3) PutIfAbsent(ctx context.Context, key string, body []byte) error {
	put := func(ctx context.Context) error { return s.putOnce(ctx, key, body, true) }
	return s.create(ctx, key, len(body), s.writes.hedgedPut(len(body), put), func(ctx context.Context) (bool, error) {
		there, err := s.getOnce(ctx, key, 0, -1)
		return bytes.Equal(there, body), err
	})
}

// conditionalPut is one attempt to create an object. twice reports that it sent two requests, so
// that an existing object may be its own.
type conditionalPut func(context.Context) (twice bool, _ error)

// create retries the conditional write put. same reports whether the object under the key has the
// bytes that put writes.
func (s *retrier) create(ctx context.Context, key string, size int, put conditionalPut, same func(context.Context) (bool, error)) error {
	return s.retry(ctx, "put", key, size, func(ctx context.Context, again bool) error {
		twice, err := put(ctx)
		if !again && !twice || err == nil {
			return err
		}
		if errors.Is(err, ErrExists) {
			ours, gerr := same(ctx)
			if gerr == nil && ours {
				return nil
			}
			if gerr == nil {
				return err
			}
			err = gerr
		}
		if errors.Is(err, ErrUnavailable) {
			return err
		}
		// A refusal is of this attempt only.
		return fmt.Errorf("%w: an earlier attempt may have been carried out: %v", ErrUnavailable, err)
	})
}

func (s *S3) putOnce(ctx context.Context, key string, body []byte, absent bool) error {
	return s.checked(absent, crc32.Checksum(body, castagnoli), func(opts minio.PutObjectOptions) (bool, error) {
		err := s.send(ctx, key, bytes.NewReader(body), int64(len(body)), opts)
		return unsupported(err), classify(err)
	})
}

// checked makes a write with its checksum. The store can then reject bytes that were damaged on the
// way, and AWS accepts no write without a checksum in a bucket with Object Lock. put sends one
// request, and reports whether the store does not support something in it.
func (s *S3) checked(absent bool, crc uint32, put func(minio.PutObjectOptions) (refused bool, _ error)) error {
	opts := minio.PutObjectOptions{DisableContentSha256: true, ContentType: "application/octet-stream", ServerSideEncryption: s.sse}
	if absent {
		opts.SetMatchETagExcept("*")
	}
	if !s.noChecksums.Load() {
		with := opts
		// The library sends this name as a header, not as metadata.
		with.UserMetadata = map[string]string{
			"x-amz-checksum-crc32c": base64.StdEncoding.EncodeToString(binary.BigEndian.AppendUint32(nil, crc)),
		}
		if refused, err := put(with); !refused {
			return err
		}
	}
	// Not every S3-compatible store accepts the header. If the write is refused without it, too, the
	// header was not the cause, and the next write has it again.
	refused, err := put(opts)
	if refused || err == nil {
		s.noChecksums.Store(!refused)
	}
	return err
}

// unsupported reports whether the store rejected a request for something that it does not support.
func unsupported(err error) bool {
	var resp minio.ErrorResponse
	return errors.As(err, &resp) &&
		(resp.StatusCode == http.StatusNotImplemented || resp.Code == "InvalidArgument" || resp.Code == "InvalidRequest")
}

// encryption returns the server-side encryption that cfg requests, nil for none.
func encryption(cfg Config) (encrypt.ServerSide, error) {
	switch cfg.SSE {
	case "s3":
		return encrypt.NewSSE(), nil
	case "kms":
		return encrypt.NewSSEKMS(cfg.KMSKey, nil)
	}
	return nil, nil
}

// send makes one PUT request. The caller classifies the error.
func (s *S3) send(ctx context.Context, key string, body io.Reader, size int64, opts minio.PutObjectOptions) error {
	info, err := s.core.PutObject(ctx, s.cfg.Bucket, s.prefix+key, body, size, "", "", opts)
	if err == nil && info.ETag == "" {
		return fmt.Errorf("%w: a write was answered without an ETag, as no object store does; what answers at %s?", ErrUnavailable, s.cfg.Endpoint)
	}
	return err
}

// Get implements Store.
func (s *S3) Get(ctx context.Context, key string, offset, length int64) ([]byte, error) {
	if length == 0 {
		_, err := s.Head(ctx, key)
		return nil, err
	}
	var out []byte
	err := s.retry(ctx, "get", key, int(max(length, 0)), func(ctx context.Context, _ bool) (err error) {
		out, err = s.getOnce(ctx, key, offset, length)
		return err
	})
	return out, err
}

func (s *S3) getOnce(ctx context.Context, key string, offset, length int64) ([]byte, error) {
	var opts minio.GetObjectOptions
	switch {
	case length > 0:
		if err := opts.SetRange(offset, offset+length-1); err != nil {
			return nil, err
		}
	case offset > 0:
		if err := opts.SetRange(offset, 0); err != nil {
			return nil, err
		}
	}
	body, info, header, err := s.core.GetObject(ctx, s.cfg.Bucket, s.prefix+key, opts)
	if err != nil {
		var resp minio.ErrorResponse
		if errors.As(err, &resp) && (resp.Code == "InvalidRange" || resp.StatusCode == http.StatusRequestedRangeNotSatisfiable) {
			return nil, nil
		}
		return nil, classify(err)
	}
	defer body.Close()
	if at := rangeStart(header); at != offset {
		return nil, fmt.Errorf("store ignores ranges: asked for bytes from %d, got them from %d", offset, at)
	}
	if length > 0 && info.Size > length {
		return nil, fmt.Errorf("store ignores ranges: asked for %d bytes, got %d", length, info.Size)
	}
	out, err := readBody(ctx, key, offset, body, info.Size)
	if err != nil {
		return nil, fmt.Errorf("%w: body is cut short: %w", ErrUnavailable, err)
	}
	if length > 0 && int64(len(out)) > length {
		return nil, fmt.Errorf("store ignores ranges: asked for %d bytes, got %d", length, len(out))
	}
	return out, nil
}

// Head implements Store.
func (s *S3) Head(ctx context.Context, key string) (Info, error) {
	var info minio.ObjectInfo
	err := s.retry(ctx, "head", key, 0, func(ctx context.Context, _ bool) (err error) {
		info, err = s.core.Client.StatObject(ctx, s.cfg.Bucket, s.prefix+key, minio.StatObjectOptions{})
		return classify(err)
	})
	if err != nil {
		return Info{}, err
	}
	return Info{Key: key, Size: info.Size, LastModified: info.LastModified}, nil
}

// List implements Store.
func (s *S3) List(ctx context.Context, prefix, after string, max int) (Page, error) {
	// One key more than wanted tells whether more remain, in one request.
	max = min(pageSize(max), pageKeysMax-1)
	var page Page
	err := s.retry(ctx, "list", prefix, 0, func(ctx context.Context, _ bool) error {
		page = Page{}
		owner := false
		opts := minio.ListObjectsOptions{Prefix: s.prefix + prefix, Recursive: true, MaxKeys: max + 1, FetchOwner: &owner}
		if after != "" {
			opts.StartAfter = s.prefix + after
		}
		for o := range s.core.Client.ListObjectsIter(ctx, s.cfg.Bucket, opts) {
			if o.Err != nil {
				return classify(o.Err)
			}
			if len(page.Objects) == max {
				page.More = true
				break
			}
			page.Objects = append(page.Objects, Info{
				Key: strings.TrimPrefix(o.Key, s.prefix), Size: o.Size, LastModified: o.LastModified,
			})
		}
		return classify(ctx.Err())
	})
	return page, err
}

// Delete implements Store.
func (s *S3) Delete(ctx context.Context, keys ...string) error {
	for _, key := range keys {
		err := s.retry(ctx, "delete", key, 0, func(ctx context.Context, _ bool) error {
			err := s.core.Client.RemoveObject(ctx, s.cfg.Bucket, s.prefix+key, minio.RemoveObjectOptions{})
			// Wrong or expired credentials have other codes.
			if resp := (minio.ErrorResponse{}); errors.As(err, &resp) && resp.Code == "AccessDenied" {
				return fmt.Errorf("%w: %s", ErrDeleteRefused, resp.Message)
			}
			return classify(err)
		})
		if err != nil && !errors.Is(err, ErrNotFound) {
			return err
		}
	}
	return nil
}

// clockKey is asked for by Now; whether it exists makes no difference.
const clockKey = "clock"

// Now implements Store: the Date header of a HEAD request.
func (s *S3) Now(ctx context.Context) (time.Time, error) {
	var date string
	err := s.retry(ctx, "head", clockKey, 0, func(ctx context.Context, _ bool) error {
		ctx = context.WithValue(ctx, dateKey{}, &date)
		_, err := s.core.Client.StatObject(ctx, s.cfg.Bucket, s.prefix+clockKey, minio.StatObjectOptions{})
		return classify(err)
	})
	// A refusal has a date, too; a reader may lack the right to ask for a
	// missing key.
	if err != nil && !errors.Is(err, ErrNotFound) && !errors.Is(err, ErrDenied) {
		return time.Time{}, err
	}
	t, perr := http.ParseTime(date)
	if perr != nil {
		return time.Time{}, fmt.Errorf("read clock of bucket %s: Date header is %q: %w", s.cfg.Bucket, date, ErrUnavailable)
	}
	return t, nil
}
