package kafka

import (
	"errors"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/security/auth"
)

// SaslAuthenticate (key 36): v0-v2. It carries the tokens of a login.
//
// Behaviour decided:
//   - A failed login is SASL_AUTHENTICATION_FAILED after a pause, and the
//     connection ends. The answer is the same for a wrong password and for a user
//     that does not exist.
//   - A password that was not checked, since too many from the same address were wrong, is not
//     answered: clients stop for good when a login fails, and connect again when a connection ends.
//   - Without a handshake before it, it is ILLEGAL_SASL_STATE.
//
// Versions: v1 how long the session holds, before whose end the client logs in
// again; v2 flexible.
func (c *conn) authenticate(x *exchange, m *kmsg.SASLAuthenticateRequest) kmsg.Response {
	resp := m.ResponseKind().(*kmsg.SASLAuthenticateResponse)
	switch {
	case c.via.Logins == nil:
		resp.ErrorCode, resp.ErrorMessage = c.s.message(&x.request, errNoLogins(c.via.Name))
		return resp
	case c.login.exchange == nil:
		resp.ErrorCode, resp.ErrorMessage = c.s.message(&x.request, refuse(kerr.IllegalSaslState, "send SaslHandshake before SaslAuthenticate"))
		return resp
	}
	answer, err := c.step(m.SASLAuthBytes)
	if err != nil {
		deniedAnswer(resp, err)
		x.failed, x.last, x.hold = true, true, c.login.hold
		x.unanswered = errors.Is(err, auth.ErrTooManyFailures)
		return resp
	}
	resp.SASLAuthBytes = answer
	if c.login.exchange == nil && !c.login.end.IsZero() {
		resp.SessionLifetimeMillis = max(time.Until(c.login.end).Milliseconds(), 1)
	}
	return resp
}
