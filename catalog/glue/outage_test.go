package glue

import (
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

type answer struct {
	status int
	body   string
}

func (a answer) RoundTrip(r *http.Request) (*http.Response, error) {
	if a.status == 0 {
		<-r.Context().Done()
		return nil, r.Context().Err()
	}
	return &http.Response{StatusCode: a.status, Body: io.NopCloser(strings.NewReader(a.body))}, nil
}

// An answer about one table must not pause the publications of the others.
func TestOnlyAnOutagePausesRequests(t *testing.T) {
	for a, away := range map[answer]bool{
		{}: true, {502, "no upstream"}: true, {400, `{"__type": "ThrottlingException"}`}: true,
		{400, `{"__type": "AccessDeniedException"}`}: false, {400, `{"__type": "EntityNotFoundException"}`}: false, {200, "{}"}: false,
	} {
		synctest.Test(t, func(t *testing.T) {
			c := New(Config{Region: "r", HTTP: &http.Client{Transport: a}, Keys: testKeys})
			if _, err := c.Get(t.Context(), Name{"topics", "t"}); (c.Away() != nil) != away {
				t.Errorf("%v: after the error %v, Away returns %v", a, err, c.Away())
			}
			if time.Sleep(outagePause); c.Away() != nil {
				t.Errorf("%v: the pause does not end", a)
			}
		})
	}
}
