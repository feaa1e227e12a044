package server_test

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"runtime"
	"strings"
	"testing"
)

// A request of one megabyte has a schema that is nested 3,000 levels deep. To decode it would take
// minutes.
func TestDeepRequestsAreRefused(t *testing.T) {
	s, _ := setup(t, mem())
	nested := func(depth, size int) string {
		return `{"name":"deep","schema":` + strings.Repeat(`{"type":"struct","fields":[{"id":1,"name":"a","required":false,"type":`, depth) +
			`"int","padding":"\"[{` + strings.Repeat("x", size) + `"` + strings.Repeat("}]}", depth) + "}"
	}
	if status, body, _ := ask(t, s, "POST", "/v1/namespaces/n/tables", nested(3000, 1<<20)); status != 400 || !strings.Contains(body, "levels deep") {
		t.Errorf("%d %.200s", status, body)
	}
	// The broker writes six bytes for each of these characters.
	wantIn(t, expect(t, s, 400, "POST /v1/namespaces/n/tables", strings.ReplaceAll(nested(50, 1<<19), "x", "<")), "levels deep")
	if status, body, _ := ask(t, s, "POST", "/v1/namespaces/n/tables", nested(1, 1<<20)); status != 200 {
		t.Errorf("a large request that is not nested: %d %.200s", status, body)
	}
}

// Each request is within the limits, but all commits would have to encode the sum of their schemas.
func TestCommitsDoNotAddUpDeepSchemas(t *testing.T) {
	s, _ := setup(t, mem())
	addSchema := func(id, docBytes int) string {
		field := fmt.Sprintf(`{"id":%d,"name":"a","required":false,"type":"int"}`, 100*id)
		for i := range docBytes / (10 << 10) {
			field += fmt.Sprintf(`,{"id":%d,"name":"f%[1]d","required":false,"type":"int","doc":"%s"}`, 1000*id+i, strings.Repeat("x", 10<<10))
		}
		for level := 1; level <= 20; level++ {
			field = fmt.Sprintf(`{"id":%d,"name":"a","required":false,"type":{"type":"struct","fields":[%s]}}`, 100*id+level, field)
		}
		return updates(fmt.Sprintf(`{"action":"add-schema","schema":{"type":"struct","schema-id":%d,"fields":[%s]}}`, id, field))
	}
	const commit = "POST /v1/namespaces/n/tables/t"
	wantIn(t, expect(t, s, 400, commit, addSchema(1, 600<<10)), "deeply nested")
	expect(t, s, 200, commit, addSchema(1, 200<<10))
	wantIn(t, expect(t, s, 400, commit, addSchema(2, 500<<10)), "deeply nested")
}

// A client sends many large bodies, each without its last byte. One of them arrives up to there,
// however slowly the others fill the room, and another client's large request is still answered.
func TestUnfinishedBodiesLeaveRoomForOthers(t *testing.T) {
	s, _ := setup(t, mem())
	ctx, stop := context.WithCancel(t.Context())
	const clients = 5
	sent, done := make(chan struct{}, clients), make(chan struct{}, clients)
	for range clients {
		r := httptest.NewRequestWithContext(ctx, "POST", "/v1/namespaces", &unfinished{ctx: ctx, left: 15 << 20, sent: sent})
		r.ContentLength, r.RemoteAddr = 16<<20, "10.0.0.1:1"
		go func() {
			s.ServeHTTP(httptest.NewRecorder(), r)
			done <- struct{}{}
		}()
	}
	<-sent // the others wait for room by now, or soon
	r := httptest.NewRequestWithContext(t.Context(), "POST",
		"/v1/namespaces", strings.NewReader(`{"namespace":["m"],"properties":{"x":"x"`+strings.Repeat(" ", 1<<20)+`}}`))
	r.RemoteAddr = "10.0.0.2:1"
	w := httptest.NewRecorder()
	if s.ServeHTTP(w, r); w.Code != http.StatusOK {
		t.Errorf("another client is answered %d %.200s", w.Code, w.Body)
	}
	stop()
	for range clients {
		<-done
	}
}

// unfinished is a body that stops before its end, until its context ends.
type unfinished struct {
	ctx  context.Context
	left int
	sent chan struct{}
}

func (u *unfinished) Read(p []byte) (int, error) {
	if u.left <= 0 {
		u.sent <- struct{}{}
		<-u.ctx.Done()
		return 0, u.ctx.Err()
	}
	u.left -= len(p)
	runtime.Gosched() // all bodies arrive at the same speed
	return len(p), nil
}
