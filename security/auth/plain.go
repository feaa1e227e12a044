package auth

import (
	"bytes"
	"fmt"
	"net/netip"
)

// plain is the mechanism PLAIN (RFC 4616): the client sends the password itself, in one step. It is
// checked against the user's SCRAM credential, so users need only one kind of credential.
type plain struct {
	logins *Logins
	from   netip.Addr
	user   string
}

// User implements Exchange.
func (p *plain) User() string { return p.user }

// Step implements Exchange.
func (p *plain) Step(said []byte) ([]byte, *Login, error) {
	fields := bytes.SplitN(said, []byte{0}, 4)
	if len(fields) != 3 || len(fields[1]) == 0 || len(fields[2]) == 0 {
		return nil, nil, fmt.Errorf("%w: want authorization id, user and password, with a zero byte between them", ErrDenied)
	}
	as, password := string(fields[0]), string(fields[2])
	p.user = string(fields[1])
	if as != "" && as != p.user {
		return nil, nil, fmt.Errorf("%w: the authorization id must be empty or the user's own name", ErrDenied)
	}
	login, err := p.logins.Password(p.user, password, p.from)
	return nil, login, err
}
