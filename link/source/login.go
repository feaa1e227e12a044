package source

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/aws"
	"github.com/twmb/franz-go/pkg/sasl/oauth"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"
	"golang.org/x/oauth2"
	"golang.org/x/oauth2/clientcredentials"

	"tidewater/internal/guard"
	"tidewater/internal/objstore"
	"tidewater/security/kerberos"
)

// scramIterationsMax is Kafka's own limit. The source chooses the number, and the client computes.
const scramIterationsMax = 16384

// mechanisms has the SASL mechanisms by their names in Kafka.
var mechanisms = map[string]func(entry) sasl.Mechanism{
	"PLAIN":         func(e entry) sasl.Mechanism { return plain.Auth{User: e.User, Pass: e.Password}.AsMechanism() },
	"SCRAM-SHA-256": func(e entry) sasl.Mechanism { return scram.Auth{User: e.User, Pass: e.Password}.AsSha256Mechanism() },
	"SCRAM-SHA-512": func(e entry) sasl.Mechanism { return scram.Auth{User: e.User, Pass: e.Password}.AsSha512Mechanism() },
	"OAUTHBEARER":   func(e entry) sasl.Mechanism { return oauth.Oauth(e.token) },
	"AWS_MSK_IAM":   func(e entry) sasl.Mechanism { return aws.ManagedStreamingIAM(e.awsKeys) },
	"GSSAPI": func(e entry) sasl.Mechanism {
		return kerberos.Client{Service: cmp.Or(e.Service, "kafka"), Principal: e.User, Keytab: e.Keytab}
	},
}

// token returns the OAuth token in token-file, or gets one with the client's credentials.
func (e entry) token(ctx context.Context) (oauth.Auth, error) {
	if e.TokenURL == "" {
		text, err := os.ReadFile(e.TokenFile)
		if err != nil {
			return oauth.Auth{}, errors.New("set token-url, or set token-file to the path of a readable file")
		}
		return oauth.Auth{Token: strings.TrimSpace(string(text)), Extensions: e.Extensions}, nil
	}
	client, err := certificates{CA: e.TokenCA}.httpClient()
	if err != nil {
		return oauth.Auth{}, fmt.Errorf("token-%w", err)
	}
	defer client.CloseIdleConnections()
	grant := clientcredentials.Config{ClientID: e.User, ClientSecret: e.Password, TokenURL: e.TokenURL, Scopes: strings.Fields(e.Scope)}
	token, err := grant.Token(context.WithValue(ctx, oauth2.HTTPClient, client))
	if refusal, ok := errors.AsType[*oauth2.RetrieveError](err); ok {
		// The library's error quotes the response, which may repeat the secret.
		err = fmt.Errorf("HTTP status %d; check user, password and scope", refusal.Response.StatusCode)
	}
	if err != nil {
		return oauth.Auth{}, fmt.Errorf("get a token from token-url: %w", err)
	}
	return oauth.Auth{Token: token.AccessToken, Extensions: e.Extensions}, nil
}

// awsKeys returns the entry's keys or, like the client of S3, those of the process or its role.
func (e entry) awsKeys(context.Context) (aws.Auth, error) {
	keys, err := objstore.Config{AccessKey: e.User, SecretKey: e.Password}.WithKeys()
	if err == nil && keys.AccessKey == "" {
		err = errors.New("found no AWS credentials; give the broker a role, or set user and password to an access key and its secret")
	}
	return aws.Auth{AccessKey: keys.AccessKey, SecretKey: keys.SecretKey, SessionToken: keys.SessionToken}, err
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
