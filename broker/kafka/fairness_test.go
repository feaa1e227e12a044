package kafka

import (
	"context"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"io"
	"math"
	"net"
	"net/netip"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"tidewater/internal/limit/fair"
	"tidewater/internal/limit/handshake/handshaketest"
	"tidewater/internal/record"
	"tidewater/internal/testwait"
	"tidewater/security/auth"
)

// A few clients send requests of 64 KiB and see to it that these are not answered. Shows that
// another client logs in and is answered meanwhile, with small requests and with large ones.
func TestQueuedRequestsKeepNobodyOut(t *testing.T) {
	const clients, behind = 12, 20
	large := kmsg.NewPtrApiVersionsRequest()
	large.Version, large.ClientSoftwareName, large.ClientSoftwareVersion = 3, string(make([]byte, 32_000)), string(make([]byte, 32_000))
	question := frameOf(1, kmsg.NewPtrApiVersionsRequest())
	for name, begin := range map[string]func(*world, rawConn){
		"before the login, since nobody reads the answers before them": func(w *world, c rawConn) {
			until(t, "an answer stands still", func() bool {
				for range 5 { // few, so that the broker reads on behind them
					c.send(question)
				}
				time.Sleep(5 * time.Millisecond)
				return w.standing(c)
			})
		},
		"behind a Fetch that waits for an hour": func(w *world, c rawConn) {
			c.logIn("\x00alice\x00pencil")
			wait := fetchOf(11, "t", record.TopicID{}, 0)
			wait.MaxWaitMillis = math.MaxInt32
			c.send(frameOf(1, wait))
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := guardedWith(t, nil, func(c *Config) {
				c.Memory, c.FetchWaitMax = requestPools(1<<20), time.Hour
				c.HalfTimeout, c.WriteTimeout, c.IdleTimeout = time.Hour, time.Hour, time.Hour
			})
			w.topic(t, "t", 1)
			var sent sync.WaitGroup
			for range clients {
				c := w.dialNarrow(t)
				begin(w, c)
				sent.Go(func() {
					c.SetWriteDeadline(time.Now().Add(time.Second)) // the broker need not read them
					for range behind {
						if _, err := c.Write(frameOf(2, large)); err != nil {
							return
						}
					}
				})
			}
			sent.Wait()
			honest := w.strictClient(t, kgo.SASL(scram.Auth{User: "alice", Pass: "pencil"}.AsSha256Mechanism()), kgo.DefaultProduceTopic("t"))
			for _, size := range []int{10, 60 << 10, 900 << 10} {
				if err := honest.ProduceSync(within(t), kgo.SliceRecord(make([]byte, size))).FirstErr(); err != nil {
					t.Errorf("a record of %d bytes: %v", size, err)
				}
			}
			w.cutAll()
		})
	}
}

// dialNarrow makes a connection whose buffers hold few answers.
func (w *world) dialNarrow(t *testing.T) rawConn {
	t.Helper()
	d := net.Dialer{Control: func(_, _ string, raw syscall.RawConn) error {
		return raw.Control(func(fd uintptr) {
			err := errors.Join(syscall.SetsockoptInt(int(fd), syscall.IPPROTO_TCP, syscall.TCP_MAXSEG, 88),
				syscall.SetsockoptInt(int(fd), syscall.SOL_SOCKET, syscall.SO_RCVBUF, 1<<10))
			if err != nil {
				t.Error(err)
			}
		})
	}}
	c, err := d.Dial("tcp", w.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	c.SetDeadline(time.Now().Add(patience))
	return rawConn{t, c}
}

// standing says whether the broker waits for a client to take an answer.
func (s *Server) standing(client rawConn) bool {
	s.conns.mu.Lock()
	defer s.conns.mu.Unlock()
	for c := range s.conns.all {
		if c.nc.RemoteAddr().String() == client.LocalAddr().String() {
			since := c.writing.Load()
			return since != 0 && time.Now().UnixNano()-since > int64(2*time.Millisecond)
		}
	}
	return false
}

// Shows that connections that do not log in leave room for one that does, although they fill what
// there is for them, and come from the same address.
func TestSilentConnectionsKeepNobodyOut(t *testing.T) {
	w := guardedWith(t, nil, func(c *Config) { c.ConnectionsMax, c.HalfTimeout = 80, time.Hour })
	w.topic(t, "t", 1)
	for range 60 {
		w.dial(t)
	}
	until(t, "all have come", func() bool { return w.Stats().Accepted == 60 })
	// A connection that was closed for a newer one counts until its loops have ended.
	until(t, "few connections without a login are open", func() bool { return w.Stats().Connections <= 80/pendingShare })
	time.Sleep(silentAfter) // so that the client need not try again
	honest := w.strictClient(t, kgo.SASL(scram.Auth{User: "alice", Pass: "pencil"}.AsSha256Mechanism()), kgo.DefaultProduceTopic("t"))
	if err := honest.ProduceSync(within(t), kgo.StringRecord("x")).FirstErr(); err != nil {
		t.Error(err)
	}
}

// After a handshake v0, a connection never counts as silent. Shows that it still gives way.
func TestUnfinishedLoginsKeepNobodyOut(t *testing.T) {
	w := guardedWith(t, nil, func(c *Config) { c.ConnectionsMax, c.HalfTimeout = 80, time.Hour })
	shake := kmsg.NewPtrSASLHandshakeRequest()
	shake.Mechanism = "PLAIN"
	for range 80 / pendingShare {
		c := w.dial(t)
		c.send(frameOf(1, shake))
		c.answer(1, shake)
	}
	c, meta := w.logInPromptly(t), kmsg.NewPtrMetadataRequest()
	c.send(frameOf(1, meta))
	c.answer(1, meta)
}

// One address floods the places for logins, and its closed connections never end. Shows that the
// oldest logins and that of another address stay, and that the closed connections have a limit.
func TestLoginFloodReplacesItsOwnNewerConnections(t *testing.T) {
	const places = 10
	cfg := newWorld(newFakeCluster()).config().withDefaults()
	cfg.ConnectionsMax, cfg.ConnectionsPerIPMax, cfg.Listeners[0].Logins = places*pendingShare, 1000, &auth.Logins{}
	s := newServer(cfg)
	var entered []*conn
	for i := range 100 {
		from := netip.MustParseAddr("10.0.0.1")
		if i == places {
			from = from.Next()
		}
		nc, _ := net.Pipe()
		c := newConn(s, nc, from)
		s.conns.mu.Lock()
		if s.conns.enter(c) {
			entered = append(entered, c)
			t.Cleanup(func() { s.conns.exit(c) })
		}
		s.conns.mu.Unlock()
	}
	if len(entered) != closingFactor*places || s.conns.pending.Used() != places {
		t.Fatalf("%d connections have entered, and %d have a place", len(entered), s.conns.pending.Used())
	}
	for i, c := range entered[:2*places] {
		if stays := c.readerLife.Err() == nil; stays != (i < places/2 || i == places) {
			t.Errorf("connection %d stays: %t", i, stays)
		}
	}
}

// A flood from many addresses turns the newer places over before any login ends.
func TestLoginFromAFamiliarAddressOutlastsAFlood(t *testing.T) {
	const places = 16
	cfg := newWorld(newFakeCluster()).config().withDefaults()
	cfg.ConnectionsMax, cfg.Listeners[0].Logins = places*pendingShare, &auth.Logins{}
	s := newServer(cfg)
	enter := func(from netip.Addr) *conn {
		nc, _ := net.Pipe()
		c := newConn(s, nc, from)
		s.conns.mu.Lock()
		defer s.conns.mu.Unlock()
		if !s.conns.enter(c) {
			t.Fatalf("%s is refused", from)
		}
		t.Cleanup(func() { s.conns.exit(c) })
		return c
	}
	alice, other := netip.MustParseAddr("10.0.0.1"), netip.MustParseAddr("10.1.0.1")
	flood := func() {
		for range places {
			other = other.Next()
			enter(other)
		}
	}
	flood()
	for _, familiar := range []bool{false, true} {
		c := enter(alice)
		if flood(); slices.Contains(s.conns.loggingIn, c) != familiar {
			t.Errorf("the connection stays: %t, want %t", !familiar, familiar)
		}
		s.conns.loggedIn(c)
	}
	if len(s.conns.expected) > 0 {
		t.Error("a place stays taken after the login")
	}
}

// Shows that a client which talks all the time, but does not log in, is closed.
func TestLoginHasADeadline(t *testing.T) {
	w := guardedWith(t, nil, func(c *Config) { c.HalfTimeout = 200 * time.Millisecond })
	c := w.dial(t)
	question := frameOf(1, kmsg.NewPtrApiVersionsRequest())
	until(t, "it is closed", func() bool {
		_, err := c.Write(question)
		return err != nil
	})
	// One that has logged in stays.
	c = w.logInPromptly(t)
	time.Sleep(3 * loginHalves * w.cfg.HalfTimeout / 2)
	meta := kmsg.NewPtrMetadataRequest()
	c.send(frameOf(1, meta))
	c.answer(1, meta)
}

// logInPromptly returns a connection on which alice has logged in within HalfTimeout. On a busy
// machine a login can take longer, and the broker is right to close that connection.
func (w *world) logInPromptly(t *testing.T) (c rawConn) {
	t.Helper()
	shake := kmsg.NewPtrSASLHandshakeRequest()
	shake.Version, shake.Mechanism = 1, "PLAIN"
	token := kmsg.NewPtrSASLAuthenticateRequest()
	token.Version, token.SASLAuthBytes = 2, []byte("\x00alice\x00pencil")
	ask := func(req kmsg.Request) error {
		if _, err := c.Write(frameOf(1, req)); err != nil {
			return err
		}
		var size uint32
		if err := binary.Read(c, binary.BigEndian, &size); err != nil {
			return err
		}
		_, err := io.CopyN(io.Discard, c, int64(size))
		return err
	}
	until(t, "a login within the deadline", func() bool {
		began := time.Now()
		c = w.dial(t)
		err := errors.Join(ask(shake), ask(token))
		if time.Since(began) >= w.cfg.HalfTimeout {
			c.Close()
			return false
		}
		if err != nil {
			t.Fatalf("a login within the deadline: %v", err)
		}
		return true
	})
	return c
}

// A user changes the cluster on as many connections as it can, and the controller is slow. Shows
// that another user's change is carried out at once, and that the broker itself has room left.
func TestChangesOfOneUserKeepNobodyOut(t *testing.T) {
	s := newServer(newWorld(newFakeCluster()).config().withDefaults())
	change := func(user auth.Principal, handle handler) {
		c := newConn(s, nil, netip.Addr{})
		c.who = &auth.Client{Principal: user}
		s.conns.mu.Lock()
		s.conns.enter(c)
		s.conns.mu.Unlock()
		x := &exchange{api: &api{changes: true, handle: handle}, request: request{from: c}}
		x.finish(c, t.Context(), t.Context())
	}
	slow, ended := make(chan struct{}), sync.WaitGroup{}
	var running atomic.Int32
	for range 2 * changesMax {
		ended.Go(func() {
			change("User:greedy", func(context.Context, *request) kmsg.Response {
				running.Add(1)
				<-slow
				return nil
			})
		})
	}
	until(t, "all run or wait", func() bool { return int(running.Load())+s.limits.changes.Waiting() == 2*changesMax })
	if n := running.Load(); n != changesPerUser {
		t.Errorf("%d changes of one user run, %d can", n, changesPerUser)
	}
	done := make(chan struct{})
	go change("User:other", func(context.Context, *request) kmsg.Response {
		close(done)
		return nil
	})
	select {
	case <-done:
	case <-time.After(patience):
		t.Error("another user waits for them")
	}
	close(slow)
	ended.Wait()
}

// Shows how connections are shared out: one address and one user can have most of them and leave
// some for others, and the last ones are for administrators.
func TestConnectionsAreSharedOut(t *testing.T) {
	const most = 320
	cfg := newWorld(newFakeCluster()).config().withDefaults()
	cfg.ConnectionsMax, cfg.ConnectionsPerIPMax = most, most
	cfg.Authorizer = &auth.Authorizer{Rules: func() *auth.Rules { return auth.NewRules(nil) }, SuperUsers: map[auth.Principal]bool{"User:admin": true}}
	s := newServer(cfg)
	enter := func(user auth.Principal, address byte) bool {
		c := newConn(s, nil, netip.AddrFrom4([4]byte{10, 0, 0, address}))
		c.who = &auth.Client{Principal: user}
		s.conns.mu.Lock()
		defer s.conns.mu.Unlock()
		return s.conns.enter(c)
	}
	fill := func(user auth.Principal, address func(int) byte) (n int) {
		for enter(user, address(n)) {
			n++
		}
		return n
	}
	if n := fill("User:greedy", func(n int) byte { return byte(n % 200) }); n < most*8/10 || n > most*31/32 {
		t.Errorf("one user has %d of %d connections", n, most)
	}
	if !enter("User:other", 250) {
		t.Error("another user has none")
	}
	for i := range 250 { // each with a user and an address of its own
		enter(auth.Principal("User:"+string(rune('a'+i))), byte(i))
	}
	if enter("User:late", 251) {
		t.Error("the reserve is used by others")
	}
	if n := fill("User:admin", func(int) byte { return 252 }); n < most/reserveShare {
		t.Errorf("administrators have %d connections", n)
	}
}

// TLS handshakes take turns, so that a client which connects all the time leaves CPU time to
// others.
func TestHandshakesTakeTurns(t *testing.T) {
	cert := handshaketest.Certificate(t)
	gate := handshaketest.Guard(&cert)
	w := open(t, func(c *Config) {
		c.Listeners[0].TLS, c.HalfTimeout = &tls.Config{Certificates: []tls.Certificate{cert}}, testwait.Max
	})
	client := &tls.Config{InsecureSkipVerify: true}
	handshaketest.TakeTurns(t, w.Addr().String(), client, w.cfg.Handshakes, gate)
	if err := w.client(t, kgo.DialTLSConfig(client)).Ping(within(t)); err != nil {
		t.Error(err)
	}
}

func TestUserChangesOnePolicyAtATime(t *testing.T) {
	s := newServer(newWorld(newFakeCluster()).config().withDefaults())
	c := newConn(s, nil, netip.Addr{})
	msg := &kmsg.CreateTopicsRequest{Topics: []kmsg.CreateTopicsRequestTopic{
		{Configs: []kmsg.CreateTopicsRequestTopicConfig{{Name: "tidewater.policy.rules"}}}}}
	s.conns.mu.Lock()
	s.conns.enter(c)
	s.conns.mu.Unlock()
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	waits := false
	handle := func(context.Context, *request) kmsg.Response {
		waits = !s.limits.policies.Do(ended, c.client(), func() {})
		return nil
	}
	c.handle(&exchange{api: &api{changes: true, handle: handle}, request: request{from: c, msg: msg}}, t.Context(), t.Context())
	if !waits || s.limits.policies.Used() != 0 {
		t.Errorf("a second change waits: %v; %d turns are left", waits, s.limits.policies.Used())
	}
}

// Hellos from one address arrive faster than TLS answers them. Shows that a connection which waits
// for its turn counts neither as silent nor as surplus, so that its login can end.
func TestQueuedHandshakesKeepTheirPlaces(t *testing.T) {
	const places = 10
	cert := handshaketest.Certificate(t)
	gate := handshaketest.Guard(&cert)
	w := guardedWith(t, nil, func(c *Config) {
		c.Listeners[0].TLS, c.HalfTimeout = &tls.Config{Certificates: []tls.Certificate{cert}}, testwait.Max
		c.ConnectionsMax = (places + runtime.GOMAXPROCS(0)) * pendingShare
	})
	var clients sync.WaitGroup
	var finished atomic.Int64
	pending := w.conns.pending
	for n := int64(1); w.Stats().Refused == 0; n++ {
		clients.Go(func() {
			if nc, err := tls.Dial("tcp", w.Addr().String(), &tls.Config{InsecureSkipVerify: true}); err == nil {
				finished.Add(1)
				nc.Close()
			}
		})
		until(t, "the hello waits, or is refused", func() bool {
			return w.Stats().Refused > 0 || pending.Used() == n && int64(w.cfg.Handshakes.Waiting()+w.cfg.Handshakes.Max()) >= n
		})
	}
	w.conns.mu.Lock()
	admitted, newest := len(w.conns.loggingIn), w.conns.loggingIn[len(w.conns.loggingIn)-1]
	if surplus := w.conns.surplusLogin(newest.counted.Load().client, time.Now()); surplus != nil || newest.silentFor(time.Now().Add(time.Hour)) != 0 {
		t.Error("a queued handshake would give way")
	}
	w.conns.mu.Unlock()
	gate.Open()
	if clients.Wait(); finished.Load() != int64(admitted) {
		t.Errorf("%d of %d admitted handshakes have ended", finished.Load(), admitted)
	}
}

// A request that has waited for a pool asks for the processors again, and no other one does.
func TestWaitForMemoryEndsTheTurn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		turns := 0
		c := &conn{s: &Server{awaitProcessor: func(context.Context, fair.Client) { turns++ }}}
		c.counted.Store(&limitIdentity{})
		pool, holder := fair.New(fair.Config{Max: 100}), new(fair.Share)
		pool.Join(holder, fair.Client{})
		pool.Join(&c.memory.answers, fair.Client{})
		if c.reserveAnswer(t.Context(), 10, 10); turns != 0 {
			t.Errorf("free memory has cost %d turns", turns)
		}
		holder.Add(1000)
		time.AfterFunc(time.Second, func() { holder.Add(-1000) })
		if c.reserveAnswer(t.Context(), 10, 10); turns != 1 {
			t.Errorf("a wait has cost %d turns, want 1", turns)
		}
	})
}
