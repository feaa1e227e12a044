package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/internal/loop"
	"tidewater/security/kerberos/kerberostest"
)

const realm = "@EXAMPLE.COM"

// brokerKey is in the target's keytab. The attacker uses it only as the KDC would: for its own
// tickets, and for those of a trusted realm that no rule names.
var brokerKey = kerberostest.NewKey("kafka/127.0.0.1"+realm, 1)

// kerberos opens one connection, logs in many times, and ends with a login that must fail.
func (a *attack) kerberos(ctx context.Context, r *rand.Rand) {
	c, err := dial(a.Kafka)
	if err != nil {
		_ = loop.Sleep(ctx, 100*time.Millisecond)
		return
	}
	defer c.Close()
	defer context.AfterFunc(ctx, func() { c.Close() })()
	// Times in the future stay longest in the broker's replay cache.
	l := kerberostest.NewLogin(attacker+realm, brokerKey, time.Now().Add(4*time.Minute))
	var last []byte
	for range r.IntN(2) * r.IntN(200) {
		last = kerberostest.Token(l.Request())
		if ok, _ := c.logInWithTicket(last, l.Last()); !ok {
			return
		}
		a.tickets.Add(1)
	}
	what, first := forge(r, l, last)
	switch ok, err := c.logInWithTicket(first, l.Last()); {
	case ok:
		a.intruder.Store(&what)
	case err == nil:
		a.forgeries.Add(1)
	}
}

// forge returns a first message that must be refused, and its description. used is one that the
// broker has accepted, or nil.
func forge(r *rand.Rand, l *kerberostest.Login, used []byte) (what string, first []byte) {
	request := l.Request()
	switch r.IntN(8) {
	case 0:
		what, request.Ticket.EncPart.Cipher = "a short ticket", randomBytes(r, r.IntN(40))
	case 1:
		what, request.EncryptedAuthenticator.Cipher = "a short authenticator", randomBytes(r, r.IntN(40))
	case 2:
		what, request.Ticket.EncPart.Cipher = "a large ticket", randomBytes(r, 1<<(12+r.IntN(7)))
	case 3:
		what, request.Ticket.SName.NameString = "a service with no or many parts", slices.Repeat([]string{"a"}, r.IntN(2)*r.IntN(10_000))
	case 4:
		l.Ticket.CRealm = "PARTNER.ORG"
		what, request = "a realm that the client has chosen", l.Request()
	case 5:
		l.Authenticator.CName.NameString = []string{admin}
		what, request = "a name that the client has chosen", l.Request()
	case 6:
		first = kerberostest.Token(request)
		return "a part of a message", first[:r.IntN(len(first))]
	default:
		return "a replay", used
	}
	return what, kerberostest.Token(request)
}

// logInWithTicket sends the messages of a login, and reports whether the broker has accepted all.
// An error means that it did not answer.
func (c *conn) logInWithTicket(messages ...[]byte) (bool, error) {
	ask := func(r kmsg.Request) ([]byte, error) {
		if err := c.send(r); err != nil {
			return nil, err
		}
		return c.receive()
	}
	if _, err := ask(&kmsg.SASLHandshakeRequest{Version: 1, Mechanism: "GSSAPI"}); err != nil {
		return false, err
	}
	for _, m := range messages {
		var resp kmsg.SASLAuthenticateResponse
		body, err := ask(&kmsg.SASLAuthenticateRequest{SASLAuthBytes: m})
		if err = errors.Join(err, resp.ReadFrom(body)); err != nil || resp.ErrorCode != 0 {
			return false, err
		}
	}
	return true, nil
}

func (a *attack) reportKerberos() error {
	fmt.Printf("attacker: %d Kerberos logins accepted, %d forged ones refused\n", a.tickets.Load(), a.forgeries.Load())
	if what := a.intruder.Load(); what != nil {
		return fmt.Errorf("the broker accepted a Kerberos login with %s", *what)
	}
	if a.tickets.Load() == 0 || a.forgeries.Load() == 0 {
		return errors.New("the Kerberos logins never reached the broker")
	}
	return nil
}

// checkKerberos logs another user in, whose clock is behind.
func (t *target) checkKerberos(ctx context.Context) error {
	client, err := kgo.NewClient(kgo.SeedBrokers(t.Kafka), kgo.SASL(kerberostest.Mechanism(func() *kerberostest.Login {
		return kerberostest.NewLogin(bystand+realm, brokerKey, time.Now().Add(-4*time.Minute))
	})))
	if err != nil {
		return err
	}
	defer client.Close()
	return client.Ping(ctx)
}
