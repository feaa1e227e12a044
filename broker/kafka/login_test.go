package kafka

import (
	"crypto/rand"
	"encoding/binary"
	"errors"
	"log/slog"
	"net/netip"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"tidewater/internal/observe/loglimit"
	"tidewater/security/auth"
)

// guarded is a server that alice may use, with her password.
func guarded(t *testing.T, change func(*auth.Logins)) *world {
	t.Helper()
	return guardedWith(t, change, nil)
}

func guardedWith(t *testing.T, change func(*auth.Logins), more func(*Config)) *world {
	t.Helper()
	known, err := auth.NewCredential(auth.ScramSHA256, "pencil", auth.IterationsMin, rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	logins := &auth.Logins{Attempts: auth.NewAttempts(loglimit.New(slog.New(slog.DiscardHandler), time.Now), time.Now),
		Mechanisms: []auth.Mechanism{auth.ScramSHA256, auth.Plain}, Random: rand.Reader, SaltKey: func() []byte { return nil },
		Credential: func(user string, m auth.Mechanism) (auth.Credential, bool) {
			return known, user == "alice" && m == auth.ScramSHA256
		}}
	if change != nil {
		change(logins)
	}
	return open(t, func(c *Config) {
		c.Listeners[0].Logins = logins
		rules := auth.NewRules([]auth.ACL{{Resource: auth.Topic, Pattern: auth.Literal, Name: "t", Principal: "User:alice",
			Host: "127.0.0.1", Operation: auth.All, Permission: auth.Allow}})
		c.Authorizer = &auth.Authorizer{Rules: func() *auth.Rules { return rules }}
		if more != nil {
			more(c)
		}
	})
}

// Shows that clients log in by each mechanism and are then who they say, and
// that a wrong password and an unknown user are told so, alike.
func TestClientsLogIn(t *testing.T) {
	w := guarded(t, nil)
	w.topic(t, "t", 1)
	for name, c := range map[string]struct {
		by sasl.Mechanism
		ok bool
	}{
		"scram":                 {scram.Auth{User: "alice", Pass: "pencil"}.AsSha256Mechanism(), true},
		"plain":                 {plain.Auth{User: "alice", Pass: "pencil"}.AsMechanism(), true},
		"scram, wrong password": {scram.Auth{User: "alice", Pass: "pen"}.AsSha256Mechanism(), false},
		"scram, unknown user":   {scram.Auth{User: "bob", Pass: "pencil"}.AsSha256Mechanism(), false},
		"plain, wrong password": {plain.Auth{User: "alice", Pass: "pen"}.AsMechanism(), false},
	} {
		cl := w.strictClient(t, kgo.SASL(c.by), kgo.RequestRetries(0), kgo.DefaultProduceTopic("t"))
		if !c.ok {
			if err := cl.Ping(within(t)); !errors.Is(err, kerr.SaslAuthenticationFailed) {
				t.Errorf("%s: %v", name, err)
			}
			continue
		}
		if err := cl.ProduceSync(within(t), kgo.StringRecord("x")).FirstErr(); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
	if n := w.Stats().Denied; n < 3 {
		t.Errorf("%d failures are counted", n)
	}
}

// Many clients stop for good when a login fails. So a password that was not checked, since others
// from the same address were wrong, is not answered: clients connect again after that.
func TestUncheckedPasswordsAreNotAnswered(t *testing.T) {
	now := time.Now()
	w := guarded(t, func(l *auth.Logins) {
		l.Attempts = auth.NewAttempts(loglimit.New(slog.New(slog.DiscardHandler), time.Now), func() time.Time { return now })
		for range 10 {
			_, _ = l.Password("alice", "wrong", netip.MustParseAddr("127.0.0.1")) // refused
		}
	})
	c := w.dial(t)
	shake := kmsg.NewPtrSASLHandshakeRequest()
	shake.Version, shake.Mechanism = 1, "PLAIN"
	c.send(frameOf(1, shake))
	c.answer(1, shake)
	token := kmsg.NewPtrSASLAuthenticateRequest()
	token.Version, token.SASLAuthBytes = 2, []byte("\x00alice\x00pencil")
	c.send(frameOf(2, token))
	c.closed()

	cl := w.strictClient(t, kgo.SASL(scram.Auth{User: "alice", Pass: "pencil"}.AsSha256Mechanism()), kgo.RequestRetries(0))
	if err := cl.Ping(within(t)); err != nil {
		t.Errorf("the right password, by a mechanism that is cheap to check: %v", err)
	}
}

// Shows what is answered before a login: versions, and nothing else.
func TestStrangersGetNothing(t *testing.T) {
	w := guarded(t, nil)
	c := w.dial(t)
	versions := kmsg.NewPtrApiVersionsRequest()
	c.send(frameOf(1, versions))
	if got := c.answer(1, versions).(*kmsg.ApiVersionsResponse); len(got.ApiKeys) < 20 {
		t.Errorf("%d APIs", len(got.ApiKeys))
	}
	c.send(frameOf(2, kmsg.NewPtrMetadataRequest()))
	c.closed()

	c = w.dial(t)
	early := kmsg.NewPtrSASLAuthenticateRequest()
	c.send(frameOf(1, early))
	if got := c.answer(1, early).(*kmsg.SASLAuthenticateResponse); got.ErrorCode != kerr.IllegalSaslState.Code {
		t.Errorf("a token without a handshake: %+v", got)
	}
	other := kmsg.NewPtrSASLHandshakeRequest()
	other.Mechanism = "GSSAPI"
	c.send(frameOf(2, other))
	if got := c.answer(2, other).(*kmsg.SASLHandshakeResponse); got.ErrorCode != kerr.UnsupportedSaslMechanism.Code || len(got.SupportedMechanisms) != 2 {
		t.Errorf("a mechanism that is not served: %+v", got)
	}
	c.closed()

	c = w.dial(t)
	c.send(binary.BigEndian.AppendUint32(nil, loginBytesMax+1))
	c.send([]byte{0, byte(kmsg.ApiVersions), 0, 0})
	c.closed()
}

// logIn says alice's password on a connection.
func (c rawConn) logIn(said string) *kmsg.SASLAuthenticateResponse {
	c.t.Helper()
	shake := kmsg.NewPtrSASLHandshakeRequest()
	shake.Version, shake.Mechanism = 1, "PLAIN"
	c.send(frameOf(1, shake))
	if got := c.answer(1, shake).(*kmsg.SASLHandshakeResponse); got.ErrorCode != 0 {
		c.t.Fatalf("handshake: %+v", got)
	}
	token := kmsg.NewPtrSASLAuthenticateRequest()
	token.Version, token.SASLAuthBytes = 2, []byte(said)
	c.send(frameOf(2, token))
	return c.answer(2, token).(*kmsg.SASLAuthenticateResponse)
}

// Shows that a session has an end, before which the client may log in again as
// itself, and after which nothing else is taken from it.
func TestSessionsEnd(t *testing.T) {
	w := guarded(t, func(l *auth.Logins) { l.SessionMax = time.Hour })
	c := w.dial(t)
	for range 2 {
		if got := c.logIn("\x00alice\x00pencil"); got.ErrorCode != 0 || got.SessionLifetimeMillis < 1000 || got.SessionLifetimeMillis > 3600_000 {
			t.Errorf("login: %+v", got)
		}
	}
	if got := c.logIn("\x00bob\x00pencil"); got.ErrorCode != kerr.SaslAuthenticationFailed.Code {
		t.Errorf("as somebody else: %+v", got)
	}
	c.closed()

	w = guarded(t, func(l *auth.Logins) { l.SessionMax = time.Nanosecond })
	c = w.dial(t)
	for range 2 {
		if got := c.logIn("\x00alice\x00pencil"); got.ErrorCode != 0 {
			t.Errorf("login: %+v", got)
		}
	}
	c.send(frameOf(3, kmsg.NewPtrMetadataRequest()))
	c.closed()
}

// Shows the login of clients that know SaslHandshake v0 alone: tokens follow
// without requests around them.
func TestBareTokens(t *testing.T) {
	w := guarded(t, nil)
	c := w.dial(t)
	shake := kmsg.NewPtrSASLHandshakeRequest()
	shake.Mechanism = "PLAIN"
	c.send(frameOf(1, shake))
	c.answer(1, shake)
	said := "\x00alice\x00pencil"
	c.send(append(binary.BigEndian.AppendUint32(nil, uint32(len(said))), said...))
	if got := c.frame(); len(got) != 0 {
		t.Errorf("answer to a bare token: %q", got)
	}
	all := kmsg.NewPtrMetadataRequest()
	c.send(frameOf(2, all))
	c.answer(2, all)
}

// Shows that a listener without logins says so to who wants one.
func TestNoLogins(t *testing.T) {
	c := open(t, nil).dial(t)
	shake := kmsg.NewPtrSASLHandshakeRequest()
	shake.Mechanism = "PLAIN"
	c.send(frameOf(1, shake))
	if got := c.answer(1, shake).(*kmsg.SASLHandshakeResponse); got.ErrorCode != kerr.IllegalSaslState.Code {
		t.Errorf("%+v", got)
	}
}
