package peer

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"tidewater/internal/limit/handshake/handshaketest"
	"tidewater/internal/testwait"
)

// A certificate is a broker's if one of its names is expected, whoever signed it.
func TestNamesOfCertificates(t *testing.T) {
	one := func(names ...string) *x509.Certificate { return &x509.Certificate{DNSNames: names} }
	here := &x509.Certificate{IPAddresses: []net.IP{net.IPv4(10, 0, 0, 7)}}
	for _, c := range []struct {
		cert *x509.Certificate
		want string
		ok   bool
	}{
		{one("b1.example"), "b1.example", true},
		{one("reporting.example", "B1.example"), "b1.EXAMPLE", true},
		{one("b1.example"), "b2.example", false},
		{one("b1.example"), "b*.example", true},
		{one("b1.x.example"), "*.example", false},
		{one("*.example"), "b1.example", true},
		{one("*.example"), "*.example", true},
		{here, "10.0.0.7", true},
		{here, "10.0.0.*", true},
		{here, "10.0.0.8", false},
		{one(), "*", false},
	} {
		if err := checkNames(c.cert, []string{"other", c.want}); (err == nil) != c.ok {
			t.Errorf("%v %v for %q: %v", c.cert.DNSNames, c.cert.IPAddresses, c.want, err)
		}
	}
	if CheckName("") == nil || CheckName("[a") == nil || CheckName("b-*.example") != nil {
		t.Error("patterns are judged wrongly")
	}
}

// A Kafka client's certificate from the authority that signs the brokers' opens neither end of a
// connection. The refusal names the certificate and the option, on both ends.
func TestCertificateOfClientIsRefused(t *testing.T) {
	ours := newAuthority(t)
	said := &testwait.Buffer{}
	b := open(t, 2, func(c *Config) {
		c.TLS, c.Brokers, c.Log = always(ours.pair(t)), []string{"127.0.0.1:1"}, slog.New(slog.NewTextHandler(said, nil))
	})
	called := make(chan struct{}, 9)
	b.Handle(1, func(context.Context, int32, []byte) ([]byte, error) { called <- struct{}{}; return nil, nil })
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()

	client := ours.pair(t)
	cert, _, _ := ours.issue(t, "reporting.example")
	client.Client.Certificates = []tls.Certificate{cert}
	attacker := open(t, 3, func(c *Config) { c.TLS = always(client) })
	_, err := attacker.Ask(ctx, b.Addr().String(), 1, nil)
	if no := (*Error)(nil); !errors.As(err, &no) || no.Code != CodeNotBroker || !strings.Contains(no.Text, "reporting.example") ||
		!strings.Contains(no.Text, "rpc-names") {
		t.Fatalf("a client's certificate: %v", err)
	}
	if len(called) > 0 {
		t.Error("a call of a client was served")
	}
	for !strings.Contains(said.String(), "reporting.example") || !strings.Contains(said.String(), "rpc-names") {
		if ctx.Err() != nil {
			t.Fatalf("the log is silent about it: %s", said)
		}
		runtime.Gosched() // the dialer learns it first
	}
	broker := open(t, 4, func(c *Config) { c.TLS = always(ours.pair(t)) })
	if _, err := broker.Ask(ctx, b.Addr().String(), 1, nil); err != nil || len(called) != 1 {
		t.Errorf("a broker's certificate: %v", err)
	}

	// The dialer does not talk to a server whose certificate is not a broker's either.
	picky := open(t, 5, func(c *Config) { c.TLS, c.Names = always(ours.pair(t)), []string{"b*.example"} })
	if _, err := picky.Ask(ctx, b.Addr().String(), 1, nil); !errors.Is(err, errNames) || len(called) != 1 {
		t.Errorf("a server with an unexpected name: %v", err)
	}
}

// While a cluster changes to TLS, a broker with both talks to those with TLS and to those without,
// whoever dials. Brokers with one of them refuse the other, and say what to set.
func TestBothKindsOfConnections(t *testing.T) {
	ours := newAuthority(t)
	plain := open(t, 1, nil)
	both := open(t, 2, func(c *Config) { c.TLS, c.Plaintext = always(ours.pair(t)), true })
	only := open(t, 3, func(c *Config) { c.TLS, c.Brokers = always(ours.pair(t)), []string{"127.0.0.1:1"} })
	join(plain, both)
	plain.in.until(t, "both up", plain.in.saw("2/201 true"))
	both.in.until(t, "plain up", both.in.saw("1/101 true"))
	if s := both.Stats(); len(s.Plaintext) != 1 || s.Plaintext[0] != 1 {
		t.Errorf("connected without TLS: %v", s.Plaintext)
	}
	join(both, only)
	only.in.until(t, "both up", only.in.saw("2/201 true"))
	both.in.until(t, "only up", both.in.saw("3/301 true"))
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	if _, err := plain.Ask(ctx, only.Addr().String(), 1, nil); err == nil || !strings.Contains(err.Error(), "accepts only connections with TLS") {
		t.Errorf("without TLS to a broker with TLS: %v", err)
	}
	if _, err := only.Ask(ctx, plain.Addr().String(), 1, nil); !onlyPlain(err) {
		t.Errorf("with TLS to a broker without: %v", err)
	}
	if _, err := Open(Config{Boot: 1, Plaintext: true}); err == nil {
		t.Error("it needs no TLS")
	}
}

// Strangers who hold more connections than there are places, and replace those that end, keep no
// broker out.
func TestCrowdKeepsNoBrokerOut(t *testing.T) {
	ours := newAuthority(t)
	b := open(t, 1, func(c *Config) {
		c.TLS, c.Brokers, c.UnknownMax = always(ours.pair(t)), []string{"127.0.0.1:1"}, 20
	})
	full := make(chan struct{})
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	for i := range 30 {
		go func() {
			for n := 0; ctx.Err() == nil; n++ {
				nc, err := net.Dial("tcp", b.Addr().String())
				if err != nil {
					return
				}
				if i == 0 && n == 1 { // the first had to go
					close(full)
				}
				_, _ = nc.Read(make([]byte, 1)) // until it has to go
				_ = nc.Close()
			}
		}()
	}
	select {
	case <-full:
	case <-time.After(patience):
		t.Fatal("there is room for all")
	}
	a := open(t, 2, func(c *Config) { c.TLS, c.Brokers = always(ours.pair(t)), []string{"127.0.0.1:1"} })
	join(a, b)
	a.in.until(t, "b up", a.in.saw("1/101 true"))
	b.in.until(t, "a up", b.in.saw("2/201 true"))
}

// Authenticated connections of others do not take the places of a known broker.
func TestKnownBrokersHaveRoom(t *testing.T) {
	a := open(t, 1, func(c *Config) { c.ConnectionsMax = 2 })
	for range 2 {
		if _, h := dialRaw(t, a, func(h *hello) { h.link = linkAsk }); h.refusal != 0 {
			t.Fatalf("%+v", h)
		}
	}
	if _, h := dialRaw(t, a, func(h *hello) { h.node = 8 }); h.refusal != CodeBusy {
		t.Errorf("an unknown broker finds room: %+v", h)
	}
	b := open(t, 2, nil)
	join(a, b)
	b.linksUp(t)
}

// someConn is a connection from an address.
type someConn struct {
	net.Conn
	from string
}

func (c someConn) RemoteAddr() net.Addr {
	return net.TCPAddrFromAddrPort(netip.MustParseAddrPort(c.from))
}

// Handshakes take turns, so that a client which connects all the time leaves CPU time to others.
func TestHandshakesTakeTurns(t *testing.T) {
	ours := newAuthority(t)
	pair := ours.pair(t)
	gate := handshaketest.Guard(&pair.Server.Certificates[0])
	n := open(t, 1, func(c *Config) { c.TLS, c.helloTimeout = always(pair), testwait.Max })
	handshaketest.TakeTurns(t, n.Addr().String(), ours.pair(t).Client, n.handshakes, gate)
}

// At the limit, an older connection goes: of the address that has the most, silent ones first.
// Nobody takes the places of known brokers' addresses.
func TestWhoHasToGo(t *testing.T) {
	e := newHandshakeLimiter(4)
	gone, n := "", 0
	enter := func(from, want string) *pendingConn {
		t.Helper()
		gone = ""
		n++
		v := e.enter(closedConn{someConn{from: fmt.Sprintf("%s:%d", from, n)}, &gone})
		if gone != want {
			t.Errorf("connection %d: %q has to go, want %q", n, gone, want)
		}
		return v
	}
	enter("1.1.1.1", "").place.SetBusy(true)
	enter("1.1.1.1", "")
	enter("1.1.1.1", "")
	enter("2.2.2.2", "")
	enter("3.3.3.3", "1.1.1.1:2") // of the address with the most, the oldest silent one
	e.reserve(someConn{from: "4.4.4.4:1"})
	enter("4.4.4.4", "1.1.1.1:3") // a known broker's
	last := enter("4.4.4.4", "2.2.2.2:4")
	enter("5.5.5.5", "3.3.3.3:5") // not the broker's, although that address has more
	enter("4.4.4.4", "4.4.4.4:6") // nor do brokers take the places of others
	if last.place.Leave() {
		t.Error("a connection that left had to go")
	}
	enter("6.6.6.6", "")
	if a, b := clientOf(someConn{from: "[2001:db8::1]:1"}), clientOf(someConn{from: "[2001:db8::2]:1"}); a != b {
		t.Error("a machine has many addresses")
	}
}

// closedConn writes its address when it is closed.
type closedConn struct {
	someConn
	gone *string
}

func (c closedConn) Close() error { *c.gone += c.from; return nil }

// Refusals are logged at a limited rate, without an end. Strangers without a certificate, however
// many there are, do not hide a certificate that is refused.
func TestCrowdHidesNoRefusal(t *testing.T) {
	said := &testwait.Buffer{}
	a := open(t, 1, func(c *Config) { c.Log = slog.New(slog.NewTextHandler(said, nil)) })
	for i := range 1000 {
		a.blame(someConn{from: fmt.Sprintf("10.0.%d.%d:1", i/250, i%250)}, fmt.Errorf("reason %d", i))
	}
	few := strings.Count(said.String(), "reason")
	a.blame(someConn{from: "10.0.0.1:1"}, fmt.Errorf("%w: reporting", errNames))
	if few == 0 || few > 100 || !strings.Contains(said.String(), "reporting") {
		t.Errorf("%d lines, and then %s", few, said)
	}
}

// When certificates expire, open connections go on. New ones fail, and the error says why.
func TestCertificateExpiresWhileBrokersRun(t *testing.T) {
	var ahead atomic.Int64
	certs := newAuthority(t).pair(t)
	certs.Server.Time = func() time.Time { return time.Now().Add(time.Duration(ahead.Load())) }
	certs.Client.Time = certs.Server.Time
	secure := func(c *Config) { c.TLS = always(certs) }
	a, b := open(t, 1, secure), open(t, 2, secure)
	b.Handle(1, func(context.Context, int32, []byte) ([]byte, error) { return nil, nil })
	join(a, b)
	a.in.until(t, "b up", a.in.saw("2/201 true"))
	a.linksUp(t)
	b.linksUp(t)
	ahead.Store(int64(2 * time.Hour))
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	if _, err := a.Ask(ctx, b.Addr().String(), 1, nil); err == nil || !strings.Contains(err.Error(), "certificate has expired") {
		t.Errorf("a new connection: %v", err)
	}
	if _, err := a.Call(ctx, 2, 1, nil); err != nil {
		t.Errorf("an open connection: %v", err)
	}
}
