package objstore

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"strings"
)

// validatingTransport passes on the replies that an object store gave. What stands before
// a store (a load balancer, a proxy, a page that asks to log in) answers in its
// name while the store is away, and its 404 or empty 200 would read as "nothing
// is there": a restore would bring back nothing, and a scrub delete all.
//
// It also hands the Date header of a reply to the request that asked for it by
// dateKey in its context.
type validatingTransport struct{ http.RoundTripper }

type dateKey struct{}

// rootElementBytes is within how many bytes a document names its root element.
const rootElementBytes = 1 << 10

// RoundTrip implements http.RoundTripper.
func (a validatingTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.Method == http.MethodPut && r.Header.Get("If-None-Match") != "" {
		return a.conditional(r)
	}
	resp, err := a.RoundTripper.RoundTrip(r)
	if err != nil {
		return resp, err
	}
	if at, ok := r.Context().Value(dateKey{}).(*string); ok {
		*at = resp.Header.Get("Date")
	}
	if r.Method != http.MethodGet {
		return resp, nil
	}
	switch {
	case resp.StatusCode == http.StatusNotFound:
		err = wantElement(resp, "Error")
	case resp.StatusCode == http.StatusOK && strings.Contains(r.URL.RawQuery, "list-type=2"):
		err = wantElement(resp, "ListBucketResult")
	}
	if err != nil {
		resp.Body.Close()
		return nil, err
	}
	return resp, nil
}

// conditional sends a conditional write, and drops the connection if the condition fails. MinIO
// closes it then, without saying so. The next write on it would fail with an unknown outcome.
func (a validatingTransport) conditional(r *http.Request) (*http.Response, error) {
	var conn net.Conn
	trace := &httptrace.ClientTrace{GotConn: func(got httptrace.GotConnInfo) { conn = got.Conn }}
	resp, err := a.RoundTripper.RoundTrip(r.WithContext(httptrace.WithClientTrace(r.Context(), trace)))
	if err == nil && resp.StatusCode == http.StatusPreconditionFailed {
		// The status says it all. Reading the body to its end would put the connection back in the pool.
		_, _ = conn.Close(), resp.Body.Close()
		resp.Body = http.NoBody
	}
	return resp, err
}

// wantElement looks at the beginning of a reply without taking it.
func wantElement(resp *http.Response, name string) error {
	body := bufio.NewReaderSize(resp.Body, rootElementBytes)
	head, _ := body.Peek(rootElementBytes) // a shorter one ends with an error, which the reader of the body gets again
	if !bytes.Contains(head, []byte(name)) {
		return fmt.Errorf("the answer is not that of an object store: status %d with %.200q", resp.StatusCode, head)
	}
	resp.Body = struct {
		io.Reader
		io.Closer
	}{body, resp.Body}
	return nil
}

// rangeStart is the offset in the object at which a reply's body begins.
func rangeStart(h http.Header) int64 {
	var at int64
	if _, err := fmt.Sscanf(h.Get("Content-Range"), "bytes %d-", &at); err != nil {
		return 0 // the whole object
	}
	return at
}

// readBody reads a body of size bytes; -1 if the reply does not say, as those
// that a proxy passes on in chunks.
func readBody(ctx context.Context, key string, offset int64, body io.Reader, size int64) ([]byte, error) {
	if size < 0 {
		return io.ReadAll(body)
	}
	if d := claim(ctx, key, offset, size); d != nil {
		return d.read(body, int(size))
	}
	out := make([]byte, size)
	_, err := io.ReadFull(body, out)
	return out, err
}
