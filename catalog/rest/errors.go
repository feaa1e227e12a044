package rest

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"

	"tidewater/catalog"
)

// errTokenRefused: a new token may help.
var errTokenRefused = fmt.Errorf("%w: the token was refused", catalog.ErrDenied)

// ErrAway is also wrapped by those errors catalog.ErrUnavailable that concern the whole catalog and
// not one table: it does not answer, is overloaded, or asks for a pause.
var ErrAway = errors.New("the catalog is away")

type unavailableError struct {
	error
	retryAfter time.Duration
}

func (a unavailableError) Unwrap() []error { return []error{a.error, ErrAway} }

// RetryAfter returns the pause for which the catalog has asked with an error, or 0.
func RetryAfter(err error) time.Duration {
	a, _ := errors.AsType[unavailableError](err)
	return a.retryAfter
}

// retryAfter reads the header of RFC 9110, section 10.2.3.
func retryAfter(h http.Header, now time.Time) time.Duration {
	if seconds, err := strconv.ParseUint(h.Get("Retry-After"), 10, 31); err == nil {
		return time.Duration(seconds) * time.Second
	}
	if at, err := http.ParseTime(h.Get("Retry-After")); err == nil {
		return max(at.Sub(now), 0)
	}
	return 0
}

// refused turns an error answer into the catalog's kinds.
func refused(r request, got *http.Response, body []byte, now time.Time) error {
	var answer struct {
		Error struct {
			Message string `json:"message"`
			Type    string `json:"type"`
		} `json:"error"`
	}
	_ = json.Unmarshal(body, &answer) // a proxy may answer something else
	status := got.StatusCode
	what := fmt.Errorf("%s %s: %d %s: %.2000s", r.method, r.path, status, answer.Error.Type, answer.Error.Message)
	if answer.Error.Type == "" && answer.Error.Message == "" {
		what = fmt.Errorf("%s %s: %d %s: %.300q", r.method, r.path, status, http.StatusText(status), bytes.TrimSpace(body))
	}
	err := fmt.Errorf("%w: %w", kindOf(r, status, answer.Error.Type), what)
	// A gateway gives these answers for a catalog that is down. It may have passed a change on before.
	gateway := !r.changes && (status == http.StatusBadGateway || status == http.StatusGatewayTimeout)
	if gateway || status == http.StatusTooManyRequests || status == http.StatusServiceUnavailable {
		return unavailableError{err, retryAfter(got.Header, now)}
	}
	return err
}

func kindOf(r request, status int, kind string) error {
	switch status {
	case http.StatusUnauthorized, 419:
		return errTokenRefused
	case http.StatusForbidden:
		return catalog.ErrDenied
	case http.StatusNotFound:
		if strings.Contains(kind, "Namespace") {
			return catalog.ErrNoNamespace
		}
		if strings.Contains(kind, "Table") || strings.Contains(r.path, "/tables/") {
			return catalog.ErrNoTable
		}
		if strings.HasPrefix(r.path, "namespaces/") {
			return catalog.ErrNoNamespace
		}
		return catalog.ErrInvalid
	case http.StatusConflict:
		switch {
		case strings.Contains(kind, "NotEmpty"):
			return catalog.ErrNotEmpty
		case strings.Contains(kind, "AlreadyExists"):
			return catalog.ErrExists
		case r.changes && strings.Contains(r.path, "/tables/"):
			return catalog.ErrConflict
		}
		return catalog.ErrExists
	case http.StatusTooManyRequests, http.StatusServiceUnavailable:
		return catalog.ErrUnavailable // the specification: not done, wait and retry
	}
	if status >= http.StatusInternalServerError {
		if r.changes {
			return catalog.ErrUnknown
		}
		return catalog.ErrUnavailable
	}
	return catalog.ErrInvalid
}
