package connect

import (
	"bytes"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"slices"
	"sync/atomic"
	"time"

	"tidewater/internal/phrase"
)

const (
	// requestsMax limits the requests to one cluster at once, and with that their memory.
	requestsMax = 4
	// readTimeout limits a GET, and changeTimeout any other request. Both include the wait for a turn.
	readTimeout, changeTimeout = 5 * time.Second, 15 * time.Second
	// dialTimeout leaves time to try another worker.
	dialTimeout = 2 * time.Second
	// answerBytesMax limits the body of a response. The list of connectors has all stack traces.
	answerBytesMax = 8 << 20
	// answerValuesMax limits the JSON values in it: "{}," is 3 bytes, and decodes to about 100.
	answerValuesMax = 200_000
	// headerBytesMax limits the headers of a response, and messageBytesMax the text of an error.
	headerBytesMax, messageBytesMax = 64 << 10, 2000
)

// Client calls the workers of one Connect cluster. It is safe for concurrent use.
type Client struct {
	name     string
	workers  []string // URLs without a slash at the end
	keysFile string
	requests chan struct{} // has an element for each request in progress
	current  atomic.Int32  // index of the worker to try first
	// getTimeout is readTimeout, except in tests.
	getTimeout time.Duration
}

// Name returns the name that the configuration gives the cluster.
func (c *Client) Name() string { return c.name }

// Workers returns the configured URLs. They contain no login.
func (c *Client) Workers() []string { return slices.Clone(c.workers) }

// Error is the only type of error that requests return.
type Error struct {
	// Status is the HTTP status with which Connect refused, or 0 if there was no such answer.
	Status int
	// Message says what failed and what to do, in whole sentences.
	Message string
}

func (e *Error) Error() string { return e.Message }

// IsNotFound reports whether Connect answered that a connector or a plugin does not exist.
func IsNotFound(err error) bool {
	var e *Error
	return errors.As(err, &e) && e.Status == http.StatusNotFound
}

// request is one call of the REST API.
type request struct {
	method, path string
	body         any      // is sent as JSON, unless it is nil
	secrets      []string // are removed from errors
}

// do sends a request, and decodes the response into answer unless that is nil.
func (c *Client) do(ctx context.Context, r request, answer any) error {
	timeout := changeTimeout
	if r.method == http.MethodGet {
		timeout = c.getTimeout
	}
	ctx, stop := context.WithTimeout(ctx, timeout)
	defer stop()
	select {
	case c.requests <- struct{}{}:
		defer func() { <-c.requests }()
	case <-ctx.Done():
		return unreachable(r, ctx.Err())
	}
	k, err := c.keys()
	if err != nil {
		return &Error{Message: fmt.Sprintf("The broker cannot use its option %v.", err)}
	}
	failure := c.exchange(ctx, k, r, answer)
	if failure == nil {
		return nil
	}
	// A worker, or a proxy in front of it, may quote the request.
	login := base64.StdEncoding.EncodeToString([]byte(k.User + ":" + k.Password))
	failure.Message = phrase.Shorten(newScrubber(append([]string{k.Password, login}, r.secrets...)).scrub(failure.Message), messageBytesMax)
	return failure
}

func (c *Client) exchange(ctx context.Context, k keys, r request, answer any) *Error {
	response, err := c.send(ctx, k, r)
	if err != nil {
		return unreachable(r, err)
	}
	defer response.Body.Close()
	body, err := io.ReadAll(io.LimitReader(response.Body, answerBytesMax+1))
	switch {
	case err != nil:
		return unreachable(r, err)
	case len(body) > answerBytesMax || bytes.Count(body, []byte(",")) > answerValuesMax:
		return &Error{Message: fmt.Sprintf("The worker's answer is too large: the console reads at most %d MiB and %d values. Use the worker's REST API.",
			answerBytesMax>>20, answerValuesMax)}
	case response.StatusCode/100 != 2:
		return refusal(response.StatusCode, body)
	case answer != nil && json.Unmarshal(body, answer) != nil:
		return &Error{Message: "The answer is not one of Kafka Connect. Check that connect-clusters has the URL of a worker's REST API."}
	}
	return nil
}

// send tries the workers in turn until one accepts the connection. A request that a worker may have
// received is not repeated.
func (c *Client) send(ctx context.Context, k keys, r request) (*http.Response, error) {
	secure, err := k.tls()
	if err != nil {
		return nil, err
	}
	client := &http.Client{
		// A redirect could lead the broker, with its login, to any address that it can reach.
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
		Transport: &http.Transport{
			DialContext: (&net.Dialer{Timeout: dialTimeout}).DialContext, TLSClientConfig: secure, TLSHandshakeTimeout: readTimeout,
			DisableKeepAlives: true, DisableCompression: true, MaxResponseHeaderBytes: headerBytesMax,
		},
	}
	var body []byte
	if r.body != nil {
		body, _ = json.Marshal(r.body) // maps of strings cannot fail
	}
	first := int(c.current.Load())
	for tried := 1; ; tried++ {
		worker := (first + tried - 1) % len(c.workers)
		out, err := http.NewRequestWithContext(ctx, r.method, c.workers[worker]+r.path, bytes.NewReader(body))
		if err != nil {
			return nil, err
		}
		out.Header.Set("Accept", "application/json")
		out.Header.Set("Content-Type", "application/json")
		if k.User != "" {
			out.SetBasicAuth(k.User, k.Password)
		}
		response, err := client.Do(out)
		if err == nil {
			return response, nil
		}
		// Later requests begin with the next worker, also if this one only hangs. A browser that
		// went away says nothing about the worker.
		if !errors.Is(err, context.Canceled) {
			c.current.Store(int32((worker + 1) % len(c.workers)))
		}
		var op *net.OpError
		if tried == len(c.workers) || !errors.As(err, &op) || op.Op != "dial" {
			return nil, err
		}
	}
}

// unreachable explains a request without a complete response.
func unreachable(r request, err error) *Error {
	if withURL := (*url.Error)(nil); errors.As(err, &withURL) {
		err = withURL.Err
	}
	text := fmt.Sprintf("The request to the worker failed: %v. Check that the worker runs, and the options connect-clusters and connect-keys-file.", err)
	if errors.Is(err, context.DeadlineExceeded) {
		text = "The worker did not answer in time. Check its log and its load."
	}
	if r.method != http.MethodGet {
		text += " If you made a change, check whether it took effect."
	}
	return &Error{Message: text}
}

// refusal explains a response that is no success.
func refusal(status int, body []byte) *Error {
	var answer struct{ Message string }
	_ = json.Unmarshal(body, &answer) // a proxy's error page has no message
	switch {
	case status/100 == 3:
		return &Error{Message: "The worker answered with a redirect, which the console does not follow. Put the final URL into connect-clusters."}
	case status == http.StatusUnauthorized, status == http.StatusForbidden && answer.Message == "":
		return &Error{Message: "The worker refused the broker's login. Check the user and password in connect-keys-file."}
	case answer.Message == "":
		return &Error{Message: fmt.Sprintf("The worker answered with the HTTP status %d. Check its log, and the URL in connect-clusters.", status)}
	}
	return &Error{Status: status, Message: "Kafka Connect answered: " + answer.Message}
}
