package proxy

import (
	"context"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"tidewater/internal/limit/memory"
	"tidewater/proxy/internal/client"
	"tidewater/proxy/internal/limits"
	"tidewater/security/auth"
)

func TestDocumentHasEveryRoute(t *testing.T) {
	text, err := openAPI()
	var document struct {
		Paths map[string]map[string]json.RawMessage
	}
	if err == nil {
		err = json.Unmarshal(text, &document)
	}
	if err != nil {
		t.Fatal(err)
	}
	var described, served []string
	for path, methods := range document.Paths {
		for method, text := range methods {
			var operation struct{ OperationID string }
			if json.Unmarshal(text, &operation) == nil { // the parameters of a path are an array
				described = append(described, strings.ToUpper(method)+" "+path+" "+operation.OperationID)
			}
		}
	}
	for _, r := range routes() {
		served = append(served, r.method+" "+r.path+" "+r.operation)
	}
	slices.Sort(described)
	if slices.Sort(served); !slices.Equal(described, served) {
		t.Errorf("openapi.yaml has\n%s\nand the proxy serves\n%s", strings.Join(described, "\n"), strings.Join(served, "\n"))
	}
}

// A container gets the requests of a web page on an address that is not loopback.
func TestOpenProxyChecksTheHostOnEveryAddress(t *testing.T) {
	var p Proxy
	p.Open(Config{Memory: memory.New(memory.TotalMin, nil)})
	defer p.Close()
	for url, want := range map[string]int{
		"http://evil.example/": http.StatusForbidden, "http://balancer.example/": http.StatusOK, "https://any.example/": http.StatusOK,
	} {
		w := httptest.NewRecorder()
		p.Handler(ListenerConfig{Hosts: []string{"balancer.example"}}).ServeHTTP(w, httptest.NewRequest(http.MethodGet, url, nil))
		if w.Code != want {
			t.Errorf("%s: status %d, want %d", url, w.Code, want)
		}
	}
}

// Over plain HTTP, the request for an image on another site has neither Origin nor Sec-Fetch-Site.
func TestImageCannotPoll(t *testing.T) {
	var p Proxy
	p.Open(Config{Memory: memory.New(memory.TotalMin, nil), Others: func() []int32 { return nil }})
	defer p.Close()
	for cursor, want := range map[string]int{"": http.StatusForbidden, "start": http.StatusNotFound} {
		w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, "http://10.0.0.1/consumers/g/instances/c/records", nil)
		r.Header.Set("User-Agent", "Mozilla/5.0 (X11; Linux x86_64) AppleWebKit/537.36 (KHTML, like Gecko) Chrome/140.0.0.0 Safari/537.36")
		r.Header.Set(cursorHeader, cursor)
		if p.Handler(ListenerConfig{}).ServeHTTP(w, r); w.Code != want {
			t.Errorf("cursor %q: status %d, want %d", cursor, w.Code, want)
		}
	}
}

// Thousands of empty records fit into a small body, and need far more memory than the body.
func TestSmallBodyWithManyRecordsWaitsForMemory(t *testing.T) {
	var p Proxy
	p.Open(Config{Memory: memory.New(memory.TotalMin, nil)})
	defer p.Close()
	all, err := p.memory.Reserve(t.Context(), &auth.Client{Principal: auth.Anonymous, Host: "192.0.2.1"}, 64<<20)
	if err != nil {
		t.Fatal(err)
	}
	defer all.Release()
	ctx, stop := context.WithCancel(t.Context())
	stop() // a request that has to wait gives up
	for records, want := range map[int]int{10: http.StatusUnprocessableEntity, 5000: http.StatusTooManyRequests} {
		body := strings.NewReader("[" + strings.Repeat("{},", records) + "{}]")
		w, r := httptest.NewRecorder(), httptest.NewRequestWithContext(ctx, http.MethodPost, "http://localhost/topics/t", body)
		r.Header.Set("Content-Type", mediaV2)
		if p.Handler(ListenerConfig{}).ServeHTTP(w, r); w.Code != want {
			t.Errorf("%d records: status %d, want %d", records, w.Code, want)
		}
	}
}

// A broker that stops begins no request, so its client can repeat it without duplicates.
func TestClosedProxyRefusesRequests(t *testing.T) {
	var p Proxy
	p.Open(Config{Memory: memory.New(memory.TotalMin, nil)})
	p.Close()
	w := httptest.NewRecorder()
	if p.Handler(ListenerConfig{}).ServeHTTP(w, httptest.NewRequest(http.MethodGet, "http://localhost/", nil)); w.Code != http.StatusServiceUnavailable {
		t.Errorf("status %d", w.Code)
	}
}

// One request may grow to the limit for encoded records, but not many of one client at once.
func TestGrowthOfRecordsIsCounted(t *testing.T) {
	p := &Proxy{memory: limits.NewMemory(nil)}
	for _, refused := range []bool{false, true} {
		x := &exchange{Proxy: p, kafka: &client.Client{Who: auth.Client{Principal: auth.Anonymous, Host: "192.0.2.1"}}}
		if err := x.holdGrowth(encodedBytesMax); (err != nil) != refused {
			t.Errorf("with %d bytes in use: %v", p.memory.Used(), err)
		}
	}
}
