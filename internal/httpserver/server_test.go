package httpserver

import (
	"bufio"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"tidewater/internal/limit/connlimit"
	"tidewater/internal/limit/fair"
	"tidewater/internal/limit/handshake/handshaketest"
	"tidewater/internal/observe/loglimit"
	"tidewater/internal/testalloc"
	"tidewater/internal/testwait"
)

// world is a server with few connections, and what it logs.
type world struct {
	t *testing.T
	*Server
	logged testwait.Buffer
}

func serve(t *testing.T, most int, secure *tls.Config, changes ...func(*Server)) *world {
	t.Helper()
	w := &world{t: t}
	log := slog.New(slog.NewTextHandler(&w.logged, nil))
	s, err := Open(Config{Name: "test", Addr: "127.0.0.1:0", TLS: secure, Log: log, Lines: loglimit.New(log, time.Now),
		Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if user := r.Header.Get("User"); user != "" {
				LoggedIn(r, user, false)
			}
			w.WriteHeader(http.StatusNoContent)
		})})
	if err != nil {
		t.Fatal(err)
	}
	s.limit = connlimit.New(connlimit.Config{Max: most, Strangers: most / 4, Trusted: 1})
	s.server.ReadHeaderTimeout = testwait.Max
	for _, change := range changes {
		change(s)
	}
	w.Server = s
	ended := make(chan error, 1)
	go func() { ended <- s.Run() }()
	t.Cleanup(func() {
		if err := s.server.Close(); err != nil {
			t.Error(err)
		}
		if err := <-ended; err != nil {
			t.Error(err)
		}
	})
	return w
}

func (w *world) dial() net.Conn {
	w.t.Helper()
	nc, err := net.Dial("tcp", w.Addr().String())
	if err != nil {
		w.t.Fatal(err)
	}
	w.t.Cleanup(func() { nc.Close() })
	if err := nc.SetDeadline(time.Now().Add(testwait.Max)); err != nil {
		w.t.Fatal(err)
	}
	return nc
}

// asks sends a request, and reports whether it is answered.
func asks(nc net.Conn, user string) bool {
	if _, err := nc.Write([]byte("GET / HTTP/1.1\r\nHost: a\r\nUser: " + user + "\r\n\r\n")); err != nil {
		return false
	}
	resp, err := http.ReadResponse(bufio.NewReader(nc), nil)
	return err == nil && resp.StatusCode == http.StatusNoContent
}

// A client opens far more connections than there are, and some of them are served and log in. A
// client that comes later is answered, from the same address too, and so is one that was there
// before.
func TestGreedyClientKeepsNobodyOut(t *testing.T) {
	const most = 20
	w := serve(t, most, nil)
	early := w.dial()
	if !asks(early, "early") {
		t.Fatal("the first client gets no answer")
	}
	for i := range 3 * most {
		if nc := w.dial(); i%3 > 0 && !asks(nc, []string{"", "greedy"}[i%2]) {
			t.Fatalf("greedy connection %d gets no answer", i)
		}
	}
	if !asks(w.dial(), "late") {
		t.Error("a client that comes later gets no answer")
	}
	if !asks(early, "early") {
		t.Error("a client that was there before gets no answer")
	}
	// The loop of a closed connection writes the line, and no answer waits for that loop.
	for end := time.Now().Add(testwait.Max); !strings.Contains(w.logged.String(), "too many HTTP connections"); time.Sleep(time.Millisecond) {
		if time.Now().After(end) {
			t.Fatalf("the log does not say that connections were closed: %s", &w.logged)
		}
	}
}

// TLS handshakes take turns, so that a client which connects all the time leaves CPU time to
// others. A turn ends before the request is handled.
func TestHandshakesTakeTurns(t *testing.T) {
	cert := handshaketest.Certificate(t)
	gate := handshaketest.Guard(&cert)
	w := serve(t, 100, &tls.Config{Certificates: []tls.Certificate{cert}})
	client := &tls.Config{InsecureSkipVerify: true}
	handshaketest.TakeTurns(t, w.Addr().String(), client, w.cfg.Handshakes, gate)
	for range w.cfg.Handshakes.Max() + 1 { // all stay open
		nc := tls.Client(w.dial(), client)
		for range 2 {
			if !asks(nc, "") {
				t.Fatal("a request with TLS gets no answer")
			}
		}
	}
}

func TestHostMustNameAHost(t *testing.T) {
	w := serve(t, 8, nil)
	for host, valid := range map[string]bool{
		"": true, "my_broker-1.example.:8082": true, "[fe80::1%25eth0]:1": true, "10.0.0.1": true,
		"&.localhost": false, "a:b": false, strings.Repeat("a", 300): false, "a:" + strings.Repeat("1", 300): false,
	} {
		answer := httptest.NewRecorder()
		if w.server.Handler.ServeHTTP(answer, &http.Request{Host: host}); (answer.Code == http.StatusNoContent) != valid {
			t.Errorf("%q gets status %d", host, answer.Code)
		}
	}
}

func TestTooManyHeadersAreRefused(t *testing.T) {
	w := serve(t, 8, nil)
	for count, want := range map[int]int{headersMax: http.StatusNoContent, headersMax + 1: http.StatusRequestHeaderFieldsTooLarge} {
		answer := httptest.NewRecorder()
		if w.server.Handler.ServeHTTP(answer, &http.Request{Header: http.Header{"A": make([]string, count)}}); answer.Code != want {
			t.Errorf("%d headers get status %d", count, answer.Code)
		}
	}
}

// Each name takes a hundred bytes in a map, for as long as the client keeps its request waiting.
func TestRequestKeepsNoLongListOfNames(t *testing.T) {
	s, err := Open(Config{Addr: "127.0.0.1:0", Log: slog.New(slog.DiscardHandler), Handler: http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
	})})
	if err != nil {
		t.Fatal(err)
	}
	inner, kept := s.server.Handler, make(chan int, 1)
	s.server.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		inner.ServeHTTP(w, r)
		kept <- len(r.Trailer) + len(r.Header)
	})
	go func() { _ = s.Run() }()
	defer s.Close(t.Context())
	for _, c := range []struct {
		query, header, trailer string
		want                   int
	}{
		{header: "Trailer: a,b,c\r\n", want: http.StatusOK},
		{trailer: "a: 1\r\n", want: http.StatusOK},
		{header: strings.Repeat("a:\r\n", headersMax+1), want: http.StatusRequestHeaderFieldsTooLarge},
		{query: strings.Repeat("a&", 1000), want: http.StatusRequestURITooLong},
	} {
		nc, err := net.Dial("tcp", s.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		_, _ = io.WriteString(nc, "POST /?"+c.query+" HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n"+c.header+"\r\n0\r\n"+c.trailer+"\r\n")
		answer, err := http.ReadResponse(bufio.NewReader(nc), nil)
		if err := errors.Join(err, nc.Close()); err != nil {
			t.Fatal(err)
		}
		if names := <-kept; names > 0 || answer.StatusCode != c.want {
			t.Errorf("%.20q: status %d, and %d names are kept", c.query+c.header+c.trailer, answer.StatusCode, names)
		}
	}
}

// Without a deadline, net/http would keep the headers of these requests until their bodies arrive.
func TestOnlyAcceptedRequestsWaitForTheirBody(t *testing.T) {
	w := serve(t, 100, nil)
	send := func(start string) net.Conn {
		nc := w.dial()
		_, _ = io.WriteString(nc, start+"\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n")
		return nc
	}
	slow := send("POST / HTTP/1.1")
	for _, start := range []string{"OPTIONS * HTTP/1.1", "POST / HTTP/1.1\r\nExpect: x"} {
		if _, err := io.Copy(io.Discard, send(start)); err != nil {
			t.Errorf("%q: %v", start, err)
		}
	}
	_, _ = io.WriteString(slow, "0\r\n\r\n")
	if _, err := http.ReadResponse(bufio.NewReader(slow), nil); err != nil {
		t.Errorf("a slow body: %v", err)
	}
}

func TestSmallFormHasFewFields(t *testing.T) {
	for fields, want := range map[int]error{parametersMax: nil, parametersMax + 1: errManyFields} {
		if _, err := io.ReadAll(SmallForm(io.NopCloser(strings.NewReader("a" + strings.Repeat("&a", fields-1))))); !errors.Is(err, want) {
			t.Errorf("%d fields: got %v, want %v", fields, err, want)
		}
	}
}

// Headers that never end fill the memory. The next large one is refused, and usual ones are served.
func TestUnfinishedHeadersShareALimit(t *testing.T) {
	w := serve(t, 100, nil)
	var greedy []net.Conn
	for range 2 * headerMemoryMax / (20_000 * headerLineBytes) {
		greedy = append(greedy, w.dial())
	}
	closed := make(chan error, len(greedy))
	for _, nc := range greedy {
		_, _ = io.WriteString(nc, "GET / HTTP/1.1\r\n"+strings.Repeat("a:\n", 20_000))
		go func() {
			_, err := io.Copy(io.Discard, nc)
			closed <- err
		}()
	}
	for range len(greedy) / 2 {
		if err := <-closed; errors.Is(err, os.ErrDeadlineExceeded) {
			t.Fatal("the server keeps all unfinished headers")
		}
	}
	usual := w.dial()
	for range 3 {
		if !asks(usual, strings.Repeat("u", 12_000)) {
			t.Fatal("a header with a large token gets no answer")
		}
	}
	for _, nc := range greedy {
		nc.Close()
	}
	for end := time.Now().Add(testwait.Max); w.headers.Used() != 0; time.Sleep(time.Millisecond) {
		if time.Now().After(end) {
			t.Fatalf("headers still hold %d bytes", w.headers.Used())
		}
	}
}

// A header behind another request once came from the buffer of net/http, where nothing counted it.
func TestPipelinedHeaderCounts(t *testing.T) {
	const lines = 1000
	w := serve(t, 8, nil)
	nc := w.dial()
	defer nc.Close()
	_, _ = io.WriteString(nc, "OPTIONS * HTTP/1.1\r\nHost: a\r\n\r\nGET / HTTP/1.1\r\n"+strings.Repeat("ab:\n", lines))
	for end := time.Now().Add(testwait.Max); w.headers.Used() < lines*headerLineBytes*3/4; time.Sleep(time.Millisecond) {
		if time.Now().After(end) {
			t.Fatalf("the header counts %d bytes", w.headers.Used())
		}
	}
}

func TestTrailerOfAnUnreadBodyCounts(t *testing.T) {
	const lines = 1000
	w := serve(t, 8, nil)
	_, _ = io.WriteString(w.dial(), "POST / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n"+strings.Repeat("ab:\n", lines))
	for end := time.Now().Add(testwait.Max); w.headers.Used() < lines*headerLineBytes*3/4; time.Sleep(time.Millisecond) {
		if time.Now().After(end) {
			t.Fatalf("the trailer counts %d bytes", w.headers.Used())
		}
	}
}

func TestPlainRequestToTLSIsExplained(t *testing.T) {
	w := serve(t, 8, &tls.Config{Certificates: []tls.Certificate{handshaketest.Certificate(t)}})
	nc := w.dial()
	_, _ = io.WriteString(nc, "GET / HTTP/1.1\r\n\r\n")
	if answer, _ := io.ReadAll(nc); !strings.Contains(string(answer), "HTTPS server") {
		t.Errorf("the answer is %q", answer)
	}
}

func TestIdleConnectionKeepsNoLongRequestLine(t *testing.T) {
	for size, want := range map[int]string{100: "", keptLineBytesMax: "close"} {
		w := httptest.NewRecorder()
		checkHeaders(http.NotFoundHandler()).ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/"+strings.Repeat("a", size), nil))
		if got := w.Header().Get("Connection"); got != want || w.Code != http.StatusNotFound {
			t.Errorf("a path of %d bytes: status %d, Connection %q", size, w.Code, got)
		}
	}
}

func TestPanicsAreLogged(t *testing.T) {
	w := serve(t, 8, nil)
	request := func(value any) {
		defer func() {
			if err, _ := recover().(error); !errors.Is(err, http.ErrAbortHandler) {
				t.Errorf("the request ends with %v", err)
			}
		}()
		w.guarded(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { panic(value) })).ServeHTTP(nil, &http.Request{})
	}
	if request(http.ErrAbortHandler); w.logged.String() != "" {
		t.Errorf("an abort is logged: %s", w.logged.String())
	}
	request("broken")
	for _, want := range []string{"level=ERROR", "panic=broken", "server_test.go"} {
		if !strings.Contains(w.logged.String(), want) {
			t.Errorf("the log lacks %q: %s", want, w.logged.String())
		}
	}
}

func TestRequestsTakeTurnsAtProcessors(t *testing.T) {
	admitted := make(chan fair.Client, 2)
	w := serve(t, 20, nil, func(s *Server) { s.admit = func(_ context.Context, c fair.Client) { admitted <- c } })
	nc := w.dial()
	for _, users := range [][]string{{"", "eve"}, {"eve"}} {
		if !asks(nc, "eve") || len(admitted) != len(users) {
			t.Fatalf("the request had no answer, or not the turns of %q", users)
		}
		for _, want := range users {
			if c := <-admitted; c.User != want || !c.Address.IsLoopback() {
				t.Errorf("the turn was that of %+v, want user %q", c, want)
			}
		}
	}
	if n := w.open.UsedBy(fair.Client{User: "eve"}); n != 1 {
		t.Errorf("the user has %d connections", n)
	}
}

func TestLateBodyTakesAnotherTurn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for delay, want := range map[time.Duration]int{0: 1, turnLasts: 2} {
			turns := 0
			c := &conn{metered: &meteredConn{}, life: t.Context(), server: &Server{admit: func(context.Context, fair.Client) { turns++ }}}
			c.client.Store(new(fair.Client))
			body, sender := io.Pipe()
			time.AfterFunc(delay, func() { sender.Close() })
			read := http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { _, _ = io.ReadAll(r.Body) })
			r := httptest.NewRequestWithContext(context.WithValue(t.Context(), connKey{}, c), http.MethodPost, "/", body)
			if c.server.inTurns(read).ServeHTTP(httptest.NewRecorder(), r); turns != want {
				t.Errorf("a body that ends after %v takes %d turns, want %d", delay, turns, want)
			}
		}
	})
}

// Requests wait for congested processors while new connections replace theirs.
func TestReplacedConnectionsDoNotPileUp(t *testing.T) {
	const most = 8
	waits := make(chan struct{})
	w := serve(t, most, nil, func(s *Server) {
		s.admit = func(ctx context.Context, _ fair.Client) {
			waits <- struct{}{}
			select {
			case <-ctx.Done():
			case <-t.Context().Done():
			}
		}
	})
	for range 5 * most {
		if _, err := io.WriteString(w.dial(), "GET / HTTP/1.1\r\nHost: a\r\nUser: eve\r\n\r\n"); err != nil {
			t.Fatal(err)
		}
		<-waits
	}
	for end := time.Now().Add(testwait.Max); w.open.Used() != most; time.Sleep(time.Millisecond) {
		if time.Now().After(end) {
			t.Fatalf("%d connections have not ended, want %d", w.open.Used(), most)
		}
	}
}

func TestUnfinishedHandlersLimitNewConnections(t *testing.T) {
	w := serve(t, 8, nil)
	var unfinished fair.Share
	w.open.Join(&unfinished, fair.Client{})
	if unfinished.Add(unfinishedMax); asks(w.dial(), "") {
		t.Error("a connection above the limit was served")
	}
	if asks(w.dial(), ""); strings.Count(w.logged.String(), "refusing new HTTP connections") != 1 {
		t.Errorf("two refusals want one line: %s", &w.logged)
	}
	if unfinished.Leave(); !asks(w.dial(), "") {
		t.Error("a connection below the limit was not served")
	}
}

func TestReplacedConnectionEndsARequestWithAnUnreadBody(t *testing.T) {
	const most = 8
	began, ended := make(chan struct{}), make(chan struct{}, 2*most)
	w := serve(t, most, nil, func(s *Server) {
		s.server.Handler = http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
			began <- struct{}{}
			<-r.Context().Done()
			ended <- struct{}{}
		})
	})
	for range 2 * most {
		if _, err := io.WriteString(w.dial(), "POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 1\r\n\r\n"); err != nil {
			t.Fatal(err)
		}
		<-began
	}
	for range most {
		select {
		case <-ended:
		case <-time.After(testwait.Max):
			t.Fatal("the request of a closed connection still waits")
		}
	}
}

func TestIdleConnectionsKeepNoGrownStacks(t *testing.T) {
	const conns, depth = 20, 9000 // each request takes some MiB of stack
	nested := []byte(strings.Repeat(`{"":`, depth) + "0" + strings.Repeat("}", depth))
	w := serve(t, 2*conns, nil, func(s *Server) {
		s.server.Handler = s.guarded(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			if json.Unmarshal(nested, new(any)) == nil {
				w.WriteHeader(http.StatusNoContent)
			}
		}))
	})
	kept := testalloc.KeptStack(func() {
		for range conns {
			if !asks(w.dial(), "eve") {
				t.Fatal("no answer")
			}
		}
	})
	if kept > conns<<19 {
		t.Errorf("%d idle connections keep %d KiB of stack", conns, kept>>10)
	}
}

func TestAnswerDoesNotWaitForAnUnreadBody(t *testing.T) {
	nc := serve(t, 20, nil).dial()
	if _, err := nc.Write([]byte("POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 100\r\n\r\n{")); err != nil {
		t.Fatal(err)
	}
	if resp, err := http.ReadResponse(bufio.NewReader(nc), nil); err != nil || !resp.Close {
		t.Errorf("want an answer that closes the connection, got %v, %v", resp, err)
	}
}
