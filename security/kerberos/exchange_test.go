package kerberos

import (
	"bytes"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jcmturner/gofork/encoding/asn1"
	"github.com/jcmturner/gokrb5/v8/asn1tools"
	"github.com/jcmturner/gokrb5/v8/crypto"
	"github.com/jcmturner/gokrb5/v8/gssapi"
	"github.com/jcmturner/gokrb5/v8/iana/etypeID"
	"github.com/jcmturner/gokrb5/v8/iana/flags"
	"github.com/jcmturner/gokrb5/v8/iana/keyusage"
	"github.com/jcmturner/gokrb5/v8/messages"
	"github.com/jcmturner/gokrb5/v8/types"

	"tidewater/internal/testalloc"
	"tidewater/security/auth"
	"tidewater/security/kerberos/kerberostest"
)

const alice, broker = "alice@EXAMPLE.COM", "kafka/b1@EXAMPLE.COM"

var (
	noon      = time.Date(2026, 1, 1, 12, 0, 0, 0, time.UTC)
	brokerKey = kerberostest.NewKey(broker, 2)
)

type login = kerberostest.Login

func newLogin() *login { return kerberostest.NewLogin(alice, brokerKey, noon) }

// open returns an acceptor whose clock stands at noon, and its log.
func open(t testing.TB, keys ...kerberostest.Key) (*Acceptor, *bytes.Buffer) {
	t.Helper()
	path, log := filepath.Join(t.TempDir(), "keytab"), &bytes.Buffer{}
	check(t, kerberostest.WriteKeytab(path, keys...))
	a, err := Open(Config{Keytab: path, Service: "kafka"}, slog.New(slog.NewTextHandler(log, nil)))
	check(t, err)
	a.now = func() time.Time { return noon }
	return a, log
}

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// send passes messages to a new exchange, until one fails.
func send(a *Acceptor, messages ...[]byte) (done *auth.Login, err error) {
	e := a.Begin()
	for _, said := range messages {
		if _, done, err = e.Step(said); err != nil {
			return nil, err
		}
	}
	return done, nil
}

func logIn(a *Acceptor, l *login) (*auth.Login, error) {
	return send(a, kerberostest.Token(l.Request()), l.Last())
}

func wantRefusal(t *testing.T, err error, text string) {
	t.Helper()
	if !errors.Is(err, auth.ErrDenied) || !strings.Contains(err.Error(), text) {
		t.Errorf("got %v, want a refusal with %q", err, text)
	}
}

// A client logs in with each kind of AES key, with and without mutual authentication. It is known
// only after its last message.
func TestLogin(t *testing.T) {
	for cipher := range keyBytes {
		key := brokerKey
		key.Cipher = cipher
		a, _ := open(t, key)
		for _, mutual := range []bool{false, true} {
			l, e := kerberostest.NewLogin(alice, key, noon.Add(123*time.Microsecond)), a.Begin()
			if mutual {
				l.RequestMutual()
			}
			answer, early, err := e.Step(kerberostest.Token(l.Request()))
			if check(t, err); mutual && early == nil {
				checkReply(t, l, answer)
				answer, early, err = e.Step(nil)
			}
			var offer gssapi.WrapToken
			check(t, errors.Join(err, offer.Unmarshal(answer, true)))
			signed, _ := offer.Verify(l.SigningKey(), keyusage.GSSAPI_ACCEPTOR_SEAL)
			if early != nil || !signed || string(offer.Payload) != "\x01\x00\x00\x00" || int64(offer.SndSeqNum) != l.Authenticator.SeqNumber {
				t.Errorf("%s: offer %+v, login %v", cipherName(cipher), offer, early)
			}
			if _, done, err := e.Step(l.Last()); err != nil || done.Principal != "User:alice" || done.ByPassword || e.User() != alice {
				t.Errorf("%s: %+v, %v", cipherName(cipher), done, err)
			}
			if _, again, err := e.Step(l.Last()); again != nil || err == nil {
				t.Error("the exchange continues after its end")
			}
		}
	}
}

func checkReply(t *testing.T, l *login, token []byte) {
	t.Helper()
	var reply messages.APRep
	var content messages.EncAPRepPart
	message, _ := unframe("\x02\x00", token)
	check(t, reply.Unmarshal(message))
	plain, err := crypto.DecryptEncPart(reply.EncPart, l.Ticket.Key, keyusage.AP_REP_ENCPART)
	check(t, errors.Join(err, content.Unmarshal(plain)))
	if !content.CTime.Equal(noon) || content.Cusec != 123 || content.SequenceNumber != l.Authenticator.SeqNumber {
		t.Errorf("AP-REP: %+v", content)
	}
}

func TestVariantsOfClientsLogIn(t *testing.T) {
	a, _ := open(t, brokerKey)
	for name, change := range map[string]func(*login){
		"Java's id":                func(l *login) { l.Choice += alice },
		"kafka-python's id":        func(l *login) { l.Choice += "kafka@b1" },
		"rotated, as on Windows":   func(l *login) { l.Rotation = 12 },
		"rotated more than once":   func(l *login) { l.Rotation = 1001 },
		"a host in upper case":     func(l *login) { l.Service.Principal = "kafka/B1@EXAMPLE.COM" },
		"the key, another version": func(l *login) { l.Service.Version = 9 },
		"a clock that is behind":   func(l *login) { l.Authenticator.CTime = noon.Add(-clockSkewMax) },
		"a ticket of 64 KiB": func(l *login) {
			l.Ticket.AuthorizationData = types.AuthorizationData{{ADType: 1, ADData: make([]byte, 64<<10)}}
		},
		"an approved path": func(l *login) {
			l.Ticket.Transited.Contents = []byte("BETWEEN.ORG")
			types.SetFlag(&l.Ticket.Flags, flags.TransitedPolicyChecked)
		},
	} {
		l := newLogin()
		change(l)
		if done, err := logIn(a, l); err != nil || done.Principal != "User:alice" {
			t.Errorf("%s: %+v, %v", name, done, err)
		}
	}
}

// refusals has changes of a valid login, by the text of their error.
var refusals = map[string]func(*login){
	"wrong clock: the client has 2026-01-01T12:06:00Z and the broker 2026-01-01T12:00:00Z": func(l *login) {
		l.Authenticator.CTime = noon.Add(6 * time.Minute)
	},

	"wrong clock: the client has 2026-01-01T11:54":       func(l *login) { l.Authenticator.CTime = noon.Add(-6 * time.Minute) },
	"wrong clock: the client has 9000":                   func(l *login) { l.Authenticator.CTime = noon.AddDate(9000-2026, 0, 0) },
	"check the clock of the KDC":                         func(l *login) { l.Ticket.StartTime = noon.Add(time.Hour) },
	"invalid ticket: it expired at 2026-01-01T11":        func(l *login) { l.Ticket.EndTime = noon.Add(-time.Hour) },
	"invalid ticket: it is postdated":                    func(l *login) { types.SetFlag(&l.Ticket.Flags, flags.Invalid) },
	"invalid ticket: it came through other realms":       func(l *login) { l.Ticket.Transited.Contents = []byte("BETWEEN.ORG") },
	"invalid ticket: the client claims to be admin":      func(l *login) { l.Authenticator.CName.NameString = []string{"admin"} },
	"wrong service name: the ticket is for HTTP/b1":      func(l *login) { l.Service.Principal = "HTTP/b1@EXAMPLE.COM" },
	"kafka/b2@EXAMPLE.COM, and the keytab has " + broker: func(l *login) { l.Service.Principal = "kafka/b2@EXAMPLE.COM" },
	"wrong key: the ticket needs version 3":              func(l *login) { l.Service = kerberostest.NewKey(broker, 3) },
	"the client needs a new ticket":                      func(l *login) { l.Service = kerberostest.NewKey(broker, 1) },
	"wrong key: version 2":                               func(l *login) { l.Service.Secret = "another" },
	"wrong key: the ticket uses aes128":                  func(l *login) { l.Service.Cipher = etypeID.AES128_CTS_HMAC_SHA1_96 },
	"weak encryption: the ticket uses arcfour-hmac":      func(l *login) { l.Service.Cipher = etypeID.RC4_HMAC },
	"weak encryption: the session key":                   func(l *login) { l.Ticket.Key = kerberostest.Key{Cipher: etypeID.RC4_HMAC}.Value() },
	"weak encryption: the client's subkey":               func(l *login) { l.Authenticator.SubKey = kerberostest.Key{Cipher: etypeID.RC4_HMAC}.Value() },
	"no rule of sasl-kerberos-principal-to-local-rules":  func(l *login) { l.Ticket.CRealm, l.Authenticator.CRealm = "PARTNER.ORG", "PARTNER.ORG" },
	`wants to act as "admin"`:                            func(l *login) { l.Choice += "admin" },
	`wants to act as "kafka@EXAMPLE.COM"`:                func(l *login) { l.Choice += "kafka@EXAMPLE.COM" },
	"requires a security layer":                          func(l *login) { l.Choice = "\x04\x00\x10\x00" },
	"the authenticator is not one of GSSAPI":             func(l *login) { l.Authenticator.Cksum.Checksum = []byte{16} },
	"the answer to the AP-REP is not empty":              (*login).RequestMutual,
}

// The error says what is wrong. Keys for other services and for RC4 are not used, although the
// keytab has them.
func TestRefusalsNameTheCause(t *testing.T) {
	weak := brokerKey
	weak.Cipher = etypeID.RC4_HMAC
	a, _ := open(t, brokerKey, weak, kerberostest.NewKey("HTTP/b1@EXAMPLE.COM", 2))
	for want, change := range refusals {
		l := newLogin()
		change(l)
		_, err := logIn(a, l)
		wantRefusal(t, err, want)
	}
	if a.results[wrongClock].Load() != 4 || a.results[wrongKey].Load() != 4 || a.results[accepted].Load() != 0 {
		t.Errorf("metrics: %v", a.Metrics().Samples("kerberos_logins_total"))
	}
}

// Somebody who has copied a client's messages, and lacks its session key, cannot log in.
func TestCopiedMessagesAreRefused(t *testing.T) {
	a, _ := open(t, brokerKey)
	l := newLogin()
	request := l.Request()
	_, err := send(a, kerberostest.Token(request), l.Last())
	check(t, err)
	_, err = send(a, kerberostest.Token(request), l.Last())
	wantRefusal(t, err, "replay")

	// These fields are not encrypted.
	request.EncryptedAuthenticator.KVNO, request.Ticket.EncPart.KVNO, request.Ticket.SName.NameString[1] = 5, 5, "B1"
	_, err = send(a, kerberostest.Token(request), l.Last())
	wantRefusal(t, err, "replay")

	request.EncryptedAuthenticator = newLogin().Request().EncryptedAuthenticator
	_, err = send(a, kerberostest.Token(request))
	wantRefusal(t, err, "does not have its session key")

	// It takes over a connection after the first message.
	_, err = send(a, kerberostest.Token(l.Request()), newLogin().Last())
	wantRefusal(t, err, "wrong signature")
	e := a.Begin()
	offer, _, err := e.Step(kerberostest.Token(l.Request()))
	check(t, err)
	_, _, err = e.Step(offer)
	wantRefusal(t, err, "malformed")
}

// gokrb5 takes the realm from the authenticator, which the client writes. With that, admin of any
// trusted realm would be the local admin.
func TestClientCannotChooseItsRealm(t *testing.T) {
	a, _ := open(t, brokerKey)
	l := kerberostest.NewLogin("admin@PARTNER.ORG", brokerKey, noon)
	l.Authenticator.CRealm = "EXAMPLE.COM"
	_, err := logIn(a, l)
	wantRefusal(t, err, "the client claims to be admin@EXAMPLE.COM")
}

// The library's parser accepts the "decrypted" part of a ticket from the client.
func TestClientCannotSendTheTicketsContent(t *testing.T) {
	a, _ := open(t, brokerKey)
	ticket := newLogin().Request().Ticket
	ticket.DecryptedEncPart = kerberostest.NewLogin("admin@EXAMPLE.COM", brokerKey, noon).Ticket
	encoded, err := asn1.Marshal(ticket)
	var parsed messages.Ticket
	check(t, errors.Join(err, parsed.Unmarshal(asn1tools.AddASNAppTag(encoded, 1))))
	if content, err := decryptTicket(parsed, a.keys()); err != nil || content.CName.PrincipalNameString() != "alice" {
		t.Errorf("%+v, %v", content, err)
	}
	parsed.EncPart.Cipher[0]++
	_, err = decryptTicket(parsed, a.keys())
	wantRefusal(t, err, "wrong key")
}

// shortened returns a first message whose ticket or authenticator has only n encrypted bytes.
func shortened(ticket bool, n int) []byte {
	request := newLogin().Request()
	if request.EncryptedAuthenticator.Cipher = make([]byte, n); ticket {
		request.Ticket.EncPart.Cipher = make([]byte, n)
	}
	return kerberostest.Token(request)
}

// A request of about 100 bytes, whose ticket has one encrypted byte, makes gokrb5 panic. The
// lengths are checked before, so the exchange does not have to recover.
func TestShortCiphertextsAreRefused(t *testing.T) {
	a, _ := open(t, brokerKey)
	var request messages.APReq
	message, _ := unframe(requestKind, shortened(true, 1))
	check(t, request.Unmarshal(message))
	if err := recovered(func() error { return request.Ticket.Decrypt(brokerKey.Value()) }); !errors.Is(err, errPanic) {
		t.Errorf("the library does not panic on this request, so the test proves nothing: %v", err)
	}
	for n := range 40 {
		for _, ticket := range []bool{true, false} {
			_, err := send(a, shortened(ticket, n))
			if wantRefusal(t, err, "Kerberos: "); strings.Contains(err.Error(), errPanic.Error()) {
				t.Errorf("%d bytes: the library panics", n)
			}
		}
	}
}

// The library takes 10 ms for a name with 60,000 parts, which anybody can send. Such a message
// never reaches it.
func TestMessagesWithManyElementsAreNotParsed(t *testing.T) {
	a, _ := open(t, brokerKey)
	request := newLogin().Request()
	request.Ticket.SName.NameString = make([]string, 60_000)
	token := kerberostest.Token(request)
	// The library also parses a ticket whose tag says that it has no elements.
	disguised := bytes.Replace(token, []byte{0xa3, 0x83}, []byte{0x83, 0x83}, 1)
	if bytes.Equal(token, disguised) {
		t.Fatal("the message lacks the tag of its ticket")
	}
	for _, said := range [][]byte{token, disguised} {
		_, err := send(a, said)
		wantRefusal(t, err, "not a Kerberos 5 AP-REQ")
	}
}

func TestPanicsAndHugeMessagesAreRefusals(t *testing.T) {
	a, _ := open(t, brokerKey)
	e := &exchange{acceptor: a, next: func(said []byte) ([]byte, error) { return said[:1], nil }}
	_, _, err := e.Step(nil)
	wantRefusal(t, err, errPanic.Error())
	_, err = send(a, make([]byte, messageBytesMax+1))
	wantRefusal(t, err, "the limit")
}

// Many clients of one principal log in with one ticket in the same microsecond, and none counts as
// a replay. Of two copies of a login, exactly one is accepted.
func TestManyLoginsOfOnePrincipal(t *testing.T) {
	a, _ := open(t, brokerKey)
	l := newLogin()
	var all sync.WaitGroup
	for range 200 {
		first, last := kerberostest.Token(l.Request()), l.Last()
		for range 2 {
			all.Go(func() { _, _ = send(a, first, last) }) // the acceptor counts the results
		}
	}
	all.Wait()
	if a.results[accepted].Load() != 200 || a.results[replayed].Load() != 200 {
		t.Errorf("metrics: %v", a.Metrics().Samples("kerberos_logins_total"))
	}
}

// The next login uses a changed keytab. A damaged one leaves the old keys in use, is a problem, and
// does not get into the log.
func TestKeytabChanges(t *testing.T) {
	a, log := open(t, brokerKey)
	path, next := a.cfg.Keytab, kerberostest.NewKey(broker, 300)
	works := func(key kerberostest.Key, want bool) {
		t.Helper()
		if _, err := logIn(a, kerberostest.NewLogin(alice, key, noon)); (err == nil) != want {
			t.Errorf("key version %d: %v", key.Version, err)
		}
	}
	works(next, false)
	check(t, kerberostest.WriteKeytab(path, brokerKey, next))
	works(next, true)
	works(brokerKey, true)

	whole, err := os.ReadFile(path)
	check(t, errors.Join(err, os.WriteFile(path, whole[:len(whole)-1], 0o600)))
	works(next, true)
	a.Refresh()
	if p := a.Problems(); len(p) != 1 || !strings.HasPrefix(p[0].Cause, "sasl-kerberos-keytab cannot be used: "+path+" is not a keytab, or is incomplete.") {
		t.Errorf("problems: %q", p)
	}

	check(t, kerberostest.WriteKeytab(path, next))
	works(brokerKey, false)
	if len(a.Problems()) > 0 || strings.Count(log.String(), "level=ERROR") != 1 || strings.Count(log.String(), "loaded the changed") != 2 {
		t.Errorf("problems: %q; log:\n%s", a.Problems(), log)
	}
}

func TestUnusableKeytabsAreExplained(t *testing.T) {
	c := Config{Keytab: filepath.Join(t.TempDir(), "keytab"), Service: "kafka"}
	for want, keys := range map[string][]kerberostest.Key{
		"it has: HTTP/b1@EXAMPLE.COM (aes256":         {kerberostest.NewKey("HTTP/b1@EXAMPLE.COM", 1)},
		"it has: kafka/b1@EXAMPLE.COM (arcfour-hmac)": {{Principal: broker, Cipher: etypeID.RC4_HMAC}},
		"realms EXAMPLE.COM, PARTNER.ORG: set":        {brokerKey, kerberostest.NewKey("kafka/b1@PARTNER.ORG", 1)},
	} {
		check(t, kerberostest.WriteKeytab(c.Keytab, keys...))
		if _, err := c.ReadKeytab(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
	c.Realm = "PARTNER.ORG"
	check(t, kerberostest.WriteKeytab(c.Keytab, brokerKey, kerberostest.NewKey("kafka/b1@PARTNER.ORG", 1)))
	if k, err := c.ReadKeytab(); err != nil || k.Realm != c.Realm {
		t.Errorf("with a realm: %v, %v", k, err)
	}
}

// Client logs in with the ticket from a cache, accepts only a broker that has the key, and says
// when to run kinit.
func TestClientUsesTheTicketCache(t *testing.T) {
	a, _ := open(t, brokerKey)
	a.now = time.Now
	cache, c := filepath.Join(t.TempDir(), "cache"), Client{Service: "kafka"}
	t.Setenv("KRB5CCNAME", "FILE:"+cache)
	t.Setenv("KRB5_CONFIG", os.DevNull)
	needsKinit := func(what string) {
		t.Helper()
		if _, _, err := c.Authenticate(t.Context(), "b1:9092"); err == nil || !strings.Contains(err.Error(), "run kinit") {
			t.Errorf("%s: %v", what, err)
		}
	}
	needsKinit("no cache")
	check(t, os.WriteFile(cache, []byte{5, 4, 0}, 0o600))
	needsKinit("a damaged cache")
	check(t, kerberostest.NewLogin(alice, brokerKey, time.Now().Add(-2*time.Hour)).WriteCache(cache))
	needsKinit("expired tickets")

	check(t, kerberostest.NewLogin(alice, brokerKey, time.Now().Add(-time.Minute)).WriteCache(cache))
	session, first, err := c.Authenticate(t.Context(), "B1:9092")
	check(t, err)
	e := a.Begin()
	offer, _, err := e.Step(first)
	check(t, err)
	forged, err := fromBroker.wrap(newLogin().Ticket.Key, 0, []byte(noLayer))
	if _, _, refused := session.Challenge(forged); err != nil || refused == nil {
		t.Errorf("a broker without the key: %v, %v", err, refused)
	}
	_, last, err := session.Challenge(offer)
	check(t, err)
	if _, done, err := e.Step(last); err != nil || done.Principal != "User:alice" {
		t.Errorf("%+v, %v", done, err)
	}
}

// No messages make the library panic, and none log in as another user than that of the ticket.
// Random bytes do not pass a checksum, so with sealed the fuzzer also writes the authenticator and
// the last message before they are encrypted and signed, as the owner of a ticket can.
func FuzzExchange(f *testing.F) {
	a, _ := open(f, brokerKey)
	valid := newLogin()
	valid.Ticket.Key = kerberostest.NewKey("", 0).Value() // the same in each process of the fuzzer
	add := func(l *login) {
		proof, err := l.Authenticator.Marshal()
		check(f, err)
		f.Add(false, kerberostest.Token(l.Request()), l.Last())
		f.Add(true, proof, []byte(l.Choice))
	}
	add(valid)
	for _, change := range refusals {
		l := newLogin()
		change(l)
		add(l)
	}
	f.Add(false, shortened(true, 1), []byte{})
	f.Add(false, shortened(false, 1), []byte{})
	request := valid.Request()
	f.Fuzz(testalloc.Bounded(func(t *testing.T, sealed bool, first, last []byte) {
		if sealed {
			r, l := request, *valid
			var err error
			r.EncryptedAuthenticator, err = crypto.GetEncryptedData(first, l.Ticket.Key, keyusage.AP_REQ_AUTHENTICATOR, 0)
			check(t, err)
			l.Choice = string(last)
			first, last = kerberostest.Token(r), l.Last()
		}
		for _, said := range [][][]byte{{first, last}, {first, nil, last}} {
			a.replays = newReplayCache(10, 5)
			done, err := send(a, said...)
			refused := errors.Is(err, auth.ErrDenied) && !strings.Contains(err.Error(), errPanic.Error())
			if done != nil && done.Principal != "User:alice" || err != nil && !refused {
				t.Errorf("%+v, %v", done, err)
			}
		}
	}))
}
