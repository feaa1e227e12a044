package kafka

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/internal/loop"
	"tidewater/security/auth"
)

// On a listener that requires a login, a connection's reader handles the login before anything
// else. Until the client has logged in, only ApiVersions, SaslHandshake and SaslAuthenticate are
// answered. Any other request ends the connection, as in Kafka.

const (
	// loginBytesMax limits a request before the login, like Kafka's sasl.server.max.receive.size.
	loginBytesMax = 512 << 10
)

// login is the state of a client's login. Only the reader uses it, except for current.
type login struct {
	current   atomic.Pointer[auth.Login] // the last that succeeded
	exchange  auth.Exchange              // nil: no exchange is under way
	mechanism auth.Mechanism
	// bare: the handshake was v0. After it, tokens come without a request header.
	bare bool
	done bool          // at least one login succeeded
	hold time.Duration // delays the answer to a failed login, for the writer
	end  time.Time     // of the session; zero for never
}

// errStranger: a request that needs a login came before it.
var errStranger = errors.New("request before the login")

// admits reports whether a request with this key is allowed now.
func (c *conn) admits(key int16) error {
	switch {
	case c.via.Logins == nil, key == int16(kmsg.SASLHandshake), key == int16(kmsg.SASLAuthenticate):
		return nil
	case !c.login.done && key != int16(kmsg.ApiVersions):
		return fmt.Errorf("%w: %s on listener %s, which requires SASL: set the client's security.protocol", errStranger, apiName(key), c.via.Name)
	case c.login.done && !c.login.end.IsZero() && time.Now().After(c.login.end):
		return fmt.Errorf("%w: the session of %s expired, and the client did not authenticate again", errStranger, c.who.Principal)
	}
	return nil
}

// known reports whether the client has logged in, or needs no login.
func (c *conn) known() bool { return c.via.Logins == nil || c.login.done }

// logIn answers SaslHandshake and SaslAuthenticate.
func (c *conn) logIn(x *exchange) {
	switch m := x.msg.(type) {
	case *kmsg.SASLHandshakeRequest:
		x.made = c.handshake(x, m)
	case *kmsg.SASLAuthenticateRequest:
		x.made = c.authenticate(x, m)
	}
}

// step processes the client's next message. When the exchange is complete, the client is known and
// has a session.
func (c *conn) step(said []byte) (answer []byte, err error) {
	answer, login, err := c.login.exchange.Step(said)
	if err == nil && login != nil && c.login.done && login.Principal != c.who.Principal {
		err = fmt.Errorf("%w: this connection belongs to %s, and cannot change its principal", auth.ErrDenied, c.who.Principal)
	}
	if err != nil {
		c.loginFailed(c.login.exchange.User(), err)
		return nil, err
	}
	if login == nil {
		return answer, nil
	}
	c.login.current.Store(login)
	c.login.exchange, c.login.bare, c.login.end = nil, false, login.Until
	if most := c.via.Logins.SessionMax; most > 0 {
		if end := time.Now().Add(most); c.login.end.IsZero() || end.Before(c.login.end) {
			c.login.end = end
		}
	}
	if !c.login.done || c.who.ByToken != login.ByToken || c.who.ByPassword != login.ByPassword || !slices.Equal(c.who.Groups, login.Groups) {
		c.login.done, c.who = true, new(login.Client(c.who.Host))
	}
	c.recordLogin()
	return answer, nil
}

// CloseRevoked closes each connection for whose login revoked returns true.
func (s *Server) CloseRevoked(revoked func(*auth.Login) bool) {
	s.conns.mu.Lock()
	all := slices.Collect(maps.Keys(s.conns.all))
	s.conns.mu.Unlock()
	for _, c := range all {
		if login := c.login.current.Load(); login != nil && revoked(login) {
			s.lines.Warn(c.ip, "closed a connection whose user or delegation token was deleted", "user", login.Principal)
			c.socket().Close() // without the end message of TLS, which could block
		}
	}
}

// loginFailed logs and counts a failed login.
func (c *conn) loginFailed(user string, err error) {
	c.s.counters.denied.Add(1)
	c.via.Logins.Attempts.Failed(c.via.Name, user, c.ip, err)
	c.login.hold = c.via.Logins.Attempts.Hold(user, c.ip, err)
}

// receiveToken reads a token without a request header, which follows a handshake v0, and processes
// it.
func (c *conn) receiveToken(ctx context.Context) (*exchange, error) {
	c.setReadDeadline(c.s.cfg.HalfTimeout)
	prefix, err := c.br.Peek(4)
	if err != nil {
		return nil, noEOF(err)
	}
	size := int(int32(binary.BigEndian.Uint32(prefix)))
	if size < 0 || size > trustBytesMin {
		return nil, fmt.Errorf("%w: a login's token claims %d bytes", errMalformed, size)
	}
	c.br.Discard(4) // cannot fail: the bytes were peeked
	// The token takes its memory like a request. GSSAPI also has an empty one.
	if err := c.begin(ctx, max(size, 1)); err != nil {
		return nil, err
	}
	token := make([]byte, size)
	c.stepLeft = 0
	if _, err := c.fill(token); err != nil {
		c.reading.release()
		return nil, noEOF(err)
	}
	answer, err := c.step(token)
	c.reading.release()
	if err != nil {
		// Delay the answer to the failed login. It is the last answer of the connection.
		_ = loop.Sleep(ctx, c.login.hold)
		return nil, err // v0 has no error answer, so the connection ends
	}
	if c.login.exchange == nil && c.login.mechanism == auth.GSSAPI {
		return &exchange{token: []byte{}}, nil // as in Kafka, its last message gets no answer, not even an empty one
	}
	return &exchange{token: append(binary.BigEndian.AppendUint32(nil, uint32(len(answer))), answer...)}, nil
}

// deniedAnswer sets the error of a failed login. It does not reveal whether the user exists.
func deniedAnswer(resp *kmsg.SASLAuthenticateResponse, err error) {
	resp.ErrorCode = kerr.SaslAuthenticationFailed.Code
	text := "Authentication failed: " + auth.ErrDenied.Error()
	if !errors.Is(err, auth.ErrDenied) {
		text = "Authentication failed on the broker's side; its log says why"
	}
	resp.ErrorMessage = &text
}
