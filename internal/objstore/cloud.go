package objstore

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"net/http"
	"strings"
	"time"
)

// Client sends the requests of one cloud's API. It tries each request once, its keys include the
// prefix of the Config, and its errors wrap those of this package. It returns ErrNotFound or an
// empty list only if the store itself says so: a proxy's 404 is ErrUnavailable.
type Client interface {
	// Put writes an object. If a read of the body fails, Put creates no object.
	Put(ctx context.Context, key string, body Body, ifAbsent bool) error
	// Get opens a range as Store.Get describes it; length is not 0. The result is nil if the range
	// starts at or past the end.
	Get(ctx context.Context, key string, offset, length int64) (*http.Response, error)
	// Head returns size and age.
	Head(ctx context.Context, key string) (Info, error)
	// List returns up to max objects from the key from on, inclusive. If next is not empty, the same
	// call with it as the token continues the list. Even an empty page may have a next one.
	List(ctx context.Context, prefix, from, token string, max int) (objects []Info, next string, err error)
	// Delete removes an object.
	Delete(ctx context.Context, key string) error
}

// Body is the content of a write.
type Body struct {
	io.Reader
	Size int64
	CRC  uint32 // CRC-32C
}

// Driver returns a Client that sends its requests to the store through web. It makes no request.
type Driver func(cfg Config, web *http.Client) (Client, error)

// drivers is written only at the start of the program.
var drivers = map[string]Driver{}

// Register makes Open use a driver for a scheme. A program calls it before any Open. Only
// programs that need a cloud then compile and link its library.
func Register(scheme string, d Driver) { drivers[scheme] = d }

func openRegistered(cfg Config) (Store, error) {
	connect, ok := drivers[cfg.Scheme]
	if !ok {
		return nil, fmt.Errorf("open bucket %s: this program has no client for %s://; use the program tidewater", cfg, cfg.Scheme)
	}
	s, err := OpenCloud(cfg, connect)
	if err != nil {
		return nil, err
	}
	return s, nil
}

// Cloud is a Store over a Client. It adds what all clouds need: retries, the outcome of writes
// whose reply was lost, and checks of ranges and lists.
type Cloud struct {
	retrier
	client Client
	prefix string // "" or ends in a slash
}

var _ Store = (*Cloud)(nil)

// OpenCloud returns the store that cfg names. It asks the store nothing.
func OpenCloud(cfg Config, connect Driver) (*Cloud, error) {
	cfg.Endpoint = cfg.cloudEndpoint()
	cfg = cfg.withDefaults()
	client, err := connect(cfg, &http.Client{
		Transport: dateTransport{&hedgingTransport{RoundTripper: newTransport()}},
		// The stores never redirect, and a token must not follow to another host.
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	})
	if err != nil {
		return nil, fmt.Errorf("open bucket %s: %w", cfg.Root(), err)
	}
	s := &Cloud{retrier: retrier{cfg: cfg}, client: client}
	if cfg.Prefix != "" {
		s.prefix = cfg.Prefix + "/"
	}
	return s, nil
}

// dateTransport hands the Date header of a reply to the request that has dateKey in its context.
type dateTransport struct{ http.RoundTripper }

// RoundTrip implements http.RoundTripper.
func (d dateTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	resp, err := d.RoundTripper.RoundTrip(r)
	if at, ok := r.Context().Value(dateKey{}).(*string); ok && err == nil {
		*at = resp.Header.Get("Date")
	}
	return resp, err
}

// StatusError returns the error for an HTTP status that means the same in all clouds.
func StatusError(status int, message string) error {
	switch {
	case status == http.StatusPreconditionFailed:
		return ErrExists
	case status == http.StatusUnauthorized, status == http.StatusForbidden:
		return fmt.Errorf("%w: %s", ErrDenied, message)
	case status == http.StatusNotImplemented:
		return fmt.Errorf("%w: %s", errNotImplemented, message)
	case status >= 500, status < 400, status == http.StatusTooManyRequests, status == http.StatusRequestTimeout,
		status == http.StatusConflict, status == http.StatusNotFound:
		return fmt.Errorf("%w: status %d: %s", ErrUnavailable, status, message)
	}
	return fmt.Errorf("store answers %d: %s", status, message)
}

func bodyOf(b []byte) Body {
	return Body{bytes.NewReader(b), int64(len(b)), crc32.Checksum(b, castagnoli)}
}

// Put implements Store.
func (s *Cloud) Put(ctx context.Context, key string, body []byte) error {
	return s.retry(ctx, "put", key, len(body), func(ctx context.Context, _ bool) error {
		return s.client.Put(ctx, s.prefix+key, bodyOf(body), false)
	})
}

// PutIfAbsent implements Store. Lost replies are handled as in S3.PutIfAbsent.
func (s *Cloud) PutIfAbsent(ctx context.Context, key string, body []byte) error {
	put := func(ctx context.Context) error { return s.client.Put(ctx, s.prefix+key, bodyOf(body), true) }
	return s.create(ctx, key, len(body), s.writes.hedgedPut(len(body), put), func(ctx context.Context) (bool, error) {
		there, err := s.getOnce(ctx, key, 0, -1)
		return bytes.Equal(there, body), err
	})
}

// PutStreamIfAbsent implements Store.
func (s *Cloud) PutStreamIfAbsent(ctx context.Context, key string, body Stream) error {
	put := func(ctx context.Context) error {
		r, err := body.open(ctx)
		if err != nil {
			return err
		}
		err = s.client.Put(ctx, s.prefix+key, Body{r, body.Size, body.CRC}, true)
		unread, failed := r.finish()
		switch {
		case failed != nil:
			return failed // no outage of the store
		case err == nil && unread > 0:
			return fmt.Errorf("%w: the store confirmed a write before its last %d bytes were sent", ErrUnavailable, unread)
		}
		return err
	}
	once := func(ctx context.Context) (bool, error) { return false, put(ctx) }
	return s.create(ctx, key, int(body.Size), once, func(ctx context.Context) (bool, error) {
		return body.Matches(ctx, func(offset, length int64) ([]byte, error) { return s.getOnce(ctx, key, offset, length) })
	})
}

// Get implements Store.
func (s *Cloud) Get(ctx context.Context, key string, offset, length int64) (out []byte, err error) {
	if length == 0 {
		_, err := s.Head(ctx, key)
		return nil, err
	}
	err = s.retry(ctx, "get", key, int(max(length, 0)), func(ctx context.Context, _ bool) (err error) {
		out, err = s.getOnce(ctx, key, offset, length)
		return err
	})
	return out, err
}

func (s *Cloud) getOnce(ctx context.Context, key string, offset, length int64) ([]byte, error) {
	resp, err := s.client.Get(ctx, s.prefix+key, offset, length)
	if err != nil || resp == nil {
		return nil, err
	}
	defer resp.Body.Close()
	if at := rangeStart(resp.Header); at != offset {
		return nil, fmt.Errorf("%w: the store ignores ranges: it returns bytes from %d instead of %d", ErrUnfit, at, offset)
	}
	out, err := readBody(ctx, key, offset, resp.Body, resp.ContentLength)
	if err != nil {
		return nil, fmt.Errorf("%w: body is cut short: %w", ErrUnavailable, err)
	}
	if length > 0 && int64(len(out)) > length {
		return nil, fmt.Errorf("%w: the store ignores ranges: it returns %d bytes instead of %d", ErrUnfit, len(out), length)
	}
	return out, nil
}

// Head implements Store.
func (s *Cloud) Head(ctx context.Context, key string) (info Info, err error) {
	err = s.retry(ctx, "head", key, 0, func(ctx context.Context, _ bool) (err error) {
		info, err = s.client.Head(ctx, s.prefix+key)
		return err
	})
	if err != nil {
		return Info{}, err
	}
	info.Key = key
	return info, nil
}

// List implements Store.
func (s *Cloud) List(ctx context.Context, prefix, after string, max int) (page Page, err error) {
	switch {
	case after < prefix:
		after = ""
	case !strings.HasPrefix(after, prefix):
		return Page{}, nil // all keys with the prefix are smaller
	}
	err = s.retry(ctx, "list", prefix, 0, func(ctx context.Context, _ bool) (err error) {
		page, err = s.listOnce(ctx, s.prefix+prefix, after, min(pageSize(max), pageKeysMax-2))
		return err
	})
	return page, err
}

// listOnce follows the store's pages until it has one key more than max, or the list ends. The
// timeout of the attempt bounds a series of empty pages.
func (s *Cloud) listOnce(ctx context.Context, prefix, after string, max int) (page Page, _ error) {
	var from, last, token string
	if after != "" {
		from = s.prefix + after
	}
	for {
		// The first key may be from itself, and one more shows whether more remain.
		objects, next, err := s.client.List(ctx, prefix, from, token, max+2)
		if err != nil {
			return Page{}, err
		}
		for _, o := range objects {
			// Fencing rests on the order. Skipping smaller keys instead would read the whole list.
			if o.Key < from || o.Key <= last || !strings.HasPrefix(o.Key, prefix) {
				return Page{}, fmt.Errorf("%w: a list from %q returns %q after %q; the store's lists are not sorted, or ignore start-after",
					ErrUnfit, from, o.Key, last)
			}
			if last = o.Key; o.Key == from {
				continue
			}
			if len(page.Objects) == max {
				page.More = true
				return page, nil
			}
			o.Key = strings.TrimPrefix(o.Key, s.prefix)
			page.Objects = append(page.Objects, o)
		}
		if token = next; token == "" {
			return page, nil
		}
	}
}

// Delete implements Store.
func (s *Cloud) Delete(ctx context.Context, keys ...string) error {
	for _, key := range keys {
		err := s.retry(ctx, "delete", key, 0, func(ctx context.Context, _ bool) error { return s.client.Delete(ctx, s.prefix+key) })
		if err != nil && !errors.Is(err, ErrNotFound) {
			return err
		}
	}
	return nil
}

// Now implements Store: the Date header of a request for an object's metadata.
func (s *Cloud) Now(ctx context.Context) (time.Time, error) {
	var date string
	_, err := s.Head(context.WithValue(ctx, dateKey{}, &date), clockKey)
	if err != nil && !errors.Is(err, ErrNotFound) && !errors.Is(err, ErrDenied) {
		return time.Time{}, err
	}
	t, err := http.ParseTime(date)
	if err != nil {
		return time.Time{}, fmt.Errorf("read clock of bucket %s: Date header is %q: %w", s.cfg.Bucket, date, ErrUnavailable)
	}
	return t, nil
}
