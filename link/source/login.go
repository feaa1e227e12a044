package source

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"tidewater/internal/guard"
	"tidewater/security/kerberos"
)

// scramIterationsMax is Kafka's own limit. The source chooses the number, and the client computes.
const scramIterationsMax = 16384

// mechanisms has the SASL mechanisms by their names in Kafka.
var mechanisms = map[string]func(entry) sasl.Mechanism{
	"PLAIN":         func(e entry) sasl.Mechanism { return plain.Auth{User: e.User, Pass: e.Password}.AsMechanism() },
	"SCRAM-SHA-256": func(e entry) sasl.Mechanism { return scram.Auth{User: e.User, Pass: e.Password}.AsSha256Mechanism() },
	"SCRAM-SHA-512": func(e entry) sasl.Mechanism { return scram.Auth{User: e.User, Pass: e.Password}.AsSha512Mechanism() },
	"GSSAPI": func(e entry) sasl.Mechanism {
		return kerberos.Client{Service: cmp.Or(e.Service, "kafka"), Principal: e.User, Keytab: e.Keytab}
	},
}

// Name implements sasl.Mechanism.
func (c connector) Name() string { return c.mechanism }

// Authenticate implements sasl.Mechanism.
func (c connector) Authenticate(ctx context.Context, addr string) (sasl.Session, []byte, error) {
	keys, err := c.entryFor(addr)
	if err != nil {
		return nil, nil, err
	}
	session, first, err := mechanisms[c.mechanism](keys).Authenticate(ctx, addr)
	if err != nil {
		return nil, nil, keys.errorf("%v", err)
	}
	return guardedSession{session: session, scram: strings.HasPrefix(c.mechanism, "SCRAM")}, first, nil
}

// guardedSession keeps a challenge of the source from causing a panic or hours of work.
type guardedSession struct {
	session sasl.Session
	scram   bool
}

// Challenge implements sasl.Session.
func (s guardedSession) Challenge(challenge []byte) (done bool, answer []byte, err error) {
	// The first challenge of SCRAM is r=NONCE,s=SALT,i=ITERATIONS.
	if fields := strings.SplitN(string(challenge), ",", 4); s.scram && len(fields) >= 3 {
		if n, err := strconv.Atoi(strings.TrimPrefix(fields[2], "i=")); err == nil && n > scramIterationsMax {
			return false, nil, fmt.Errorf("the source requires %d iterations of SCRAM; give the user a password with at most %d", n, scramIterationsMax)
		}
	}
	err = guard.Call(func() (err error) { done, answer, err = s.session.Challenge(challenge); return err })
	if err != nil {
		// The library's error quotes the challenge, which may repeat the token.
		return false, nil, errors.New("the source refused the login, or sent an invalid challenge; check the entry in link-keys-file")
	}
	return done, answer, nil
}
