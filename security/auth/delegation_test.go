package auth

import (
	"encoding/base64"
	"errors"
	"net/netip"
	"reflect"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/sasl"
	client "github.com/twmb/franz-go/pkg/sasl/scram"
)

// Shows that a delegation token lets in as its owner, by either mechanism, and
// nothing else does under its id: no other secret, no password of a user of that
// name, no user of that name with the secret.
func TestDelegationTokens(t *testing.T) {
	token := Delegation{ID: "alice", Owner: "User:owner", ExpiresMs: 1000}.WithSecret([]byte("a secret of some length"))
	l := logins(t)
	l.Delegation = func(id string) *Delegation {
		if id == token.ID {
			return token
		}
		return nil
	}
	password := base64.StdEncoding.EncodeToString(token.Secret)
	good := client.Auth{User: "alice", Pass: password, IsToken: true}
	for _, c := range []struct {
		as   client.Auth
		want *Login
	}{
		{good, &Login{Principal: "User:owner", Until: time.UnixMilli(1000), ByToken: true, TokenID: "alice"}},
		{client.Auth{User: "alice", Pass: "pencil", IsToken: true}, nil},
		{client.Auth{User: "bob", Pass: password, IsToken: true}, nil},
		{client.Auth{User: "alice", Pass: password}, nil},
		{client.Auth{User: "alice", Pass: "pencil"}, &Login{Principal: "User:alice", ByPassword: true}},
	} {
		for _, by := range []sasl.Mechanism{c.as.AsSha256Mechanism(), c.as.AsSha512Mechanism()} {
			got, err := converse(t, l, by)
			if (c.want == nil) != errors.Is(err, ErrDenied) || c.want != nil && (got == nil || !reflect.DeepEqual(got, c.want)) {
				t.Errorf("%+v by %s: %+v, %v; want %+v", c.as, by.Name(), got, err, c.want)
			}
		}
	}
	l.Delegation = nil
	if got, err := converse(t, l, good.AsSha256Mechanism()); !errors.Is(err, ErrDenied) {
		t.Errorf("where tokens are not taken: %+v, %v", got, err)
	}
}

// converse lets a client log in.
func converse(t *testing.T, l *Logins, by sasl.Mechanism) (*Login, error) {
	t.Helper()
	server, err := l.Begin(Mechanism(by.Name()), netip.Addr{})
	if err != nil {
		t.Fatal(err)
	}
	session, said, err := by.Authenticate(t.Context(), "")
	if err != nil {
		t.Fatal(err)
	}
	for {
		answer, login, err := server.Step(said)
		if err != nil {
			return nil, err
		}
		var done bool
		if done, said, err = session.Challenge(answer); err != nil || done != (login != nil) {
			t.Fatalf("the client hears %q: done %v, %v", answer, done, err)
		}
		if done {
			return login, nil
		}
	}
}
