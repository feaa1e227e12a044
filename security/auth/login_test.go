package auth

import (
	"bytes"
	"crypto/pbkdf2"
	"crypto/rand"
	"crypto/sha256"
	"crypto/subtle"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"encoding/base64"
	"errors"
	"log/slog"
	"net/http"
	"net/netip"
	"strings"
	"testing"
	"time"

	"tidewater/internal/observe/loglimit"
	"tidewater/internal/testalloc"
)

// logins knows alice with her password.
func logins(t testing.TB) *Logins {
	t.Helper()
	known := map[Mechanism]Credential{}
	for _, m := range []Mechanism{ScramSHA256, ScramSHA512} {
		c, err := NewCredential(m, "pencil", IterationsMin, rand.Reader)
		if err != nil {
			t.Fatal(err)
		}
		if err := c.Validate(); err != nil {
			t.Fatal(err)
		}
		known[m] = c
	}
	return &Logins{
		Attempts: NewAttempts(loglimit.New(slog.New(slog.DiscardHandler), time.Now), time.Now), Mechanisms: []Mechanism{Plain, ScramSHA256, ScramSHA512},
		Random: rand.Reader, SaltKey: func() []byte { return []byte("secret") },
		Credential: func(user string, m Mechanism) (Credential, bool) {
			c, ok := known[m]
			return c, ok && user == "alice"
		},
	}
}

// Shows the exchange of RFC 7677 byte for byte: the client's messages, salt, and
// nonce of its example give its answers.
func TestScramAsInTheRFC(t *testing.T) {
	salt, _ := base64.StdEncoding.DecodeString("W22ZaJ0SNY7soEsUEjb6gQ==")
	c := credentialWith(t, ScramSHA256, "pencil", salt)
	l := &Logins{Mechanisms: []Mechanism{ScramSHA256}, Credential: func(string, Mechanism) (Credential, bool) { return c, true }}
	e := &scram{logins: l, mechanism: ScramSHA256, login: &Login{Principal: "User:user"}, credential: c,
		header: "n,,", nonce: "rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0",
		signed: "n=user,r=rOprNGfwEbeRWgbNEkqO,r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096"}
	answer, login, err := e.Step([]byte("c=biws,r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ="))
	if err != nil || login == nil || login.Principal != "User:user" || string(answer) != "v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=" {
		t.Errorf("answer %q, login %v, %v", answer, login, err)
	}
}

// Shows that only a user's own password lets it in, and that a client sees the
// same steps for a user that does not exist.
func TestPasswords(t *testing.T) {
	l := logins(t)
	for said, want := range map[string]bool{"\x00alice\x00pencil": true, "alice\x00alice\x00pencil": true, "\x00alice\x00wrong": false,
		"\x00bob\x00pencil": false, "bob\x00alice\x00pencil": false, "\x00alice\x00": false, "alice": false, "": false} {
		e, err := l.Begin(Plain, netip.Addr{})
		if err != nil {
			t.Fatal(err)
		}
		_, login, err := e.Step([]byte(said))
		if (login != nil) != want || want != (err == nil) || err != nil && !errors.Is(err, ErrDenied) {
			t.Errorf("%q: %v, %v", said, login, err)
		}
	}
	if _, err := l.Begin("GSSAPI", netip.Addr{}); !errors.Is(err, ErrMechanism) {
		t.Errorf("a mechanism that is not served: %v", err)
	}
	said := func(user string) string {
		e, _ := l.Begin(ScramSHA512, netip.Addr{})
		answer, _, err := e.Step([]byte("n,,n=" + user + ",r=abc"))
		if err != nil {
			t.Fatalf("%s: %v", user, err)
		}
		_, salt, _ := strings.Cut(string(answer), ",s=")
		if _, login, err := e.Step([]byte("c=biws,r=" + strings.TrimPrefix(strings.Split(string(answer), ",")[0], "r=") + ",p=" +
			base64.StdEncoding.EncodeToString(make([]byte, 64)))); login != nil || !errors.Is(err, ErrDenied) {
			t.Errorf("%s is let in without a proof: %v", user, err)
		}
		if _, _, err := e.Step(nil); !errors.Is(err, ErrDenied) {
			t.Errorf("an exchange goes on after its end: %v", err)
		}
		return salt
	}
	if a, b := said("bob"), said("bob"); a != b || len(a) != len(said("alice")) {
		t.Errorf("a user that does not exist is seen: %s, %s", a, b)
	}
}

func credentialWith(t *testing.T, m Mechanism, password string, salt []byte) Credential {
	t.Helper()
	salted, err := pbkdf2.Key(m.hash(), password, salt, IterationsMin, m.hash()().Size())
	if err != nil {
		t.Fatal(err)
	}
	return SaltedCredential(m, salt, salted, IterationsMin)
}

// FuzzStep shows that nothing a client says makes an exchange panic or let in who
// does not know the password.
func FuzzStep(f *testing.F) {
	l := logins(f)
	f.Add(byte(0), []byte("\x00alice\x00wrong"), []byte(""))
	f.Add(byte(1), []byte("n,,n=alice,r=abc"), []byte("c=biws,r=abc,p=AAAA"))
	f.Add(byte(2), []byte("y,a=alice,n=alice,r=abc,x=y"), []byte("c=biws,r=abc,x=y,p="))
	f.Fuzz(testalloc.Bounded(func(t *testing.T, which byte, one, two []byte) {
		e, err := l.Begin(l.Mechanisms[int(which)%3], netip.Addr{})
		if err != nil {
			t.Fatal(err)
		}
		for _, said := range [][]byte{one, two} {
			if _, login, _ := e.Step(said); login != nil && !bytes.Contains(said, []byte("pencil")) {
				t.Fatalf("%q then %q let %s in", one, two, login.Principal)
			}
		}
	}))
}

// Shows how a certificate's name becomes a principal, by Kafka's rules.
func TestCertificateNames(t *testing.T) {
	subject, err := asn1.Marshal(pkix.Name{CommonName: "Alice", OrganizationalUnit: []string{"ops"}, Organization: []string{"tide"}}.ToRDNSequence())
	if err != nil {
		t.Fatal(err)
	}
	c := &x509.Certificate{RawSubject: subject}
	for rules, want := range map[string]Principal{
		"":                        "User:CN=Alice,OU=ops,O=tide",
		"DEFAULT":                 "User:CN=Alice,OU=ops,O=tide",
		"RULE:^CN=(.*?),.*$/$1/":  "User:Alice",
		"RULE:^CN=(.*?),.*$/$1/L": "User:alice",
		"RULE:.*/ADM\u0130N/L":    "User:adm\u0130n",
		"RULE:CN=(.*?),OU=(.*?),.*/$1@$2/U , DEFAULT":       "User:ALICE@OPS",
		"RULE:^CN=(.*?),OU=sea.*$/$1/,RULE:^.*O=(.*)$/$1x/": "User:tidex",
		"RULE:^CN=(.*?),OU=sea.*$/$1/L,DEFAULT":             "User:CN=Alice,OU=ops,O=tide",
		`RULE:^CN=(.*?),.*$/a\/$1/`:                         "User:a/Alice",
	} {
		names, err := ParseCertificateNames(rules)
		if err != nil {
			t.Errorf("%q: %v", rules, err)
			continue
		}
		if got := names.Principal(c); got != want {
			t.Errorf("%q: %s, want %s", rules, got, want)
		}
	}
	for _, rules := range []string{"RULE:x", "RULE:(/x/", "RULE:x/y/Z", "alice", "DEFAULTS"} {
		if _, err := ParseCertificateNames(rules); err == nil {
			t.Errorf("%q is taken", rules)
		}
	}
}

// kcat with librdkafka 2.0.2 sends its nonce twice. No other change of the nonce passes.
func TestScramAcceptsARepeatedClientNonce(t *testing.T) {
	l := logins(t)
	c, _ := l.Credential("alice", ScramSHA256)
	salted, _ := pbkdf2.Key(sha256.New, "pencil", c.Salt, int(c.Iterations), sha256.Size)
	for before, want := range map[string]bool{"": true, "abc": true, "xyz": false, "abcabc": false} {
		e, _ := l.Begin(ScramSHA256, netip.Addr{})
		answer, _, _ := e.Step([]byte("n,,n=alice,r=abc"))
		bare := "c=biws,r=" + before + strings.Split(string(answer), ",")[0][len("r="):]
		proof := ScramSHA256.sign(salted, "Client Key")
		subtle.XORBytes(proof, proof, ScramSHA256.sign(c.StoredKey, "n=alice,r=abc,"+string(answer)+","+bare))
		if _, login, err := e.Step([]byte(bare + ",p=" + base64.StdEncoding.EncodeToString(proof))); (login != nil) != want {
			t.Errorf("with %q before the nonce: %v, %v", before, login, err)
		}
	}
}

func TestUnexpectedBearerTokenIsAFailedLogin(t *testing.T) {
	if _, err := logins(t).HTTP("proxy", &http.Request{Header: http.Header{"Authorization": {"Bearer x"}}}); !errors.Is(err, ErrDenied) {
		t.Errorf("got %v", err)
	}
}
