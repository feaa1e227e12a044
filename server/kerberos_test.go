package server

import (
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"tidewater/broker/admin"
	"tidewater/security/auth/oidctest"
	"tidewater/security/kerberos/kerberostest"
	"tidewater/test/testclient"
	"tidewater/transform/api"
)

var brokerKey = kerberostest.NewKey("kafka/broker.example@EXAMPLE.COM", 1)

// withKerberos lets Kafka clients log in with GSSAPI only.
func withKerberos(t *testing.T, c Config) Config {
	c.KafkaSecurity, c.SASLMechanisms, c.SASLKerberosKeytab = "SASL_PLAINTEXT", []string{"GSSAPI"}, filepath.Join(t.TempDir(), "keytab")
	c.Authorization, c.SuperUsers = true, []string{"User:admin"}
	if err := kerberostest.WriteKeytab(c.SASLKerberosKeytab, brokerKey); err != nil {
		t.Fatal(err)
	}
	return c
}

func withTicket(principal string, key kerberostest.Key) kgo.Opt {
	return kgo.SASL(kerberostest.Mechanism(func() *kerberostest.Login { return kerberostest.NewLogin(principal, key, time.Now()) }))
}

// A principal is the user that the rules name: for ACLs, for transforms and in the audit log.
// Failed logins are in the log, the metrics and the audit log.
func TestKerberosPrincipalsAreUsers(t *testing.T) {
	t.Parallel()
	cfg := withKerberos(t, testConfig(t.TempDir()))
	cfg.KafkaProperties = map[string]string{"sasl.kerberos.principal.to.local.rules": `RULE:[1:$1@$0](.*@PARTNER\.ORG)s/@.*/-partner/, DEFAULT`}
	n := openNode(t, cfg)
	root := withTicket("admin/ops@EXAMPLE.COM", brokerKey)
	n.client, n.admin = openClient(t, n.KafkaAddr(), root)
	n.topic("in", 1, nil)
	n.topic("out", 1, nil)
	partner, partnerAdmin := openClient(t, n.KafkaAddr(), withTicket("admin@PARTNER.ORG", brokerKey))
	if err := describes(t.Context(), partnerAdmin, "in"); !errors.Is(err, kerr.TopicAuthorizationFailed) {
		t.Errorf("admin of another realm, without ACLs: %v", err)
	}
	if _, err := n.admin.CreateACLs(t.Context(), kadm.NewACLs().Allow("User:admin-partner").Topics("in").
		ResourcePatternType(kadm.ACLPatternLiteral).Operations(kadm.OpWrite)); err != nil {
		t.Fatal(err)
	}
	until(t, "the ACL applies", func() error { return describes(t.Context(), partnerAdmin, "in") })
	sendTo(t, partner, "in", 0, "a")

	// A transform needs neither a password nor a ticket of its user.
	x := transformsAt(t, n, "upper", root)
	x.deploy(upperScript, "earliest", api.Deployment{})
	x.untilDone()
	if got := committedRecords(t, n, "out", 0, root); len(got) != 1 || string(got[0].Value) != "A" {
		t.Errorf("the transform's output: %v", got)
	}

	for want, login := range map[error]kgo.Opt{
		kerr.SaslAuthenticationFailed: withTicket("admin@OTHER.ORG", brokerKey),
		kerr.UnsupportedSaslMechanism: kgo.SASL(scram.Auth{User: "admin", Pass: "pencil"}.AsSha512Mechanism()),
	} {
		k, _ := openClient(t, n.KafkaAddr(), login, kgo.RequestRetries(0))
		if err := k.Ping(t.Context()); !errors.Is(err, want) || strings.Contains(err.Error(), "EXAMPLE.COM") {
			t.Errorf("got %v, want %v without details", err, want)
		}
	}
	if n.logged.count(`user=admin@OTHER.ORG error="Kerberos: no user for the principal`) == 0 {
		t.Error("the log lacks the failed login")
	}
	until(t, "the metric", n.positive("kerberos_logins_total", "name"))
	testclient.AwaitEvents(t, n.client, "User:admin kafka topic.create topic in success", "User:ANONYMOUS kafka user.login user admin@OTHER.ORG denied")
}

// A connection logs in again with a ticket for the new key. A lost keytab is a problem of the
// cluster, and stops no login.
func TestKerberosKeyChangesWhileClientsAreConnected(t *testing.T) {
	t.Parallel()
	cfg := withKerberos(t, testConfig(t.TempDir()))
	cfg.SASLSession = time.Hour
	n := openNode(t, cfg)
	next := kerberostest.NewKey(brokerKey.Principal, 2)
	c := dialKerberos(t, n)
	c.logIn("admin@EXAMPLE.COM", brokerKey, nil)
	if err := kerberostest.WriteKeytab(cfg.SASLKerberosKeytab, next); err != nil {
		t.Fatal(err)
	}
	c.logIn("admin@EXAMPLE.COM", next, nil)
	dialKerberos(t, n).logIn("admin@EXAMPLE.COM", brokerKey, kerr.SaslAuthenticationFailed)

	if err := os.Remove(cfg.SASLKerberosKeytab); err != nil {
		t.Fatal(err)
	}
	c.logIn("admin@EXAMPLE.COM", next, nil)
	if p := n.problemsOfKind(admin.ProblemSecurity); len(p) != 1 || !strings.Contains(p[0].Cause, cfg.SASLKerberosKeytab) {
		t.Errorf("problems: %+v", p)
	}
	c.logIn("alice@EXAMPLE.COM", next, kerr.SaslAuthenticationFailed) // a connection keeps its user
}

// After a handshake v0, the last message of GSSAPI has no answer. Clients would take an empty one
// for the response to their next request.
func TestKerberosWithBareTokens(t *testing.T) {
	t.Parallel()
	c := dialKerberos(t, openNode(t, withKerberos(t, testConfig(t.TempDir()))))
	l := kerberostest.NewLogin("admin@EXAMPLE.COM", brokerKey, time.Now())
	l.RequestMutual()
	c.ask(&kmsg.SASLHandshakeRequest{Mechanism: "GSSAPI"})
	for i, token := range [][]byte{kerberostest.Token(l.Request()), nil, l.Last()} {
		if c.write(append(binary.BigEndian.AppendUint32(nil, uint32(len(token))), token...)); i < 2 {
			c.read()
		}
	}
	if got := c.ask(kmsg.NewPtrMetadataRequest()).(*kmsg.MetadataResponse); len(got.Brokers) != 1 {
		t.Errorf("metadata: %+v", got)
	}
}

// kerberosConn sends single requests, in versions without tagged fields.
type kerberosConn struct {
	t *testing.T
	net.Conn
}

func dialKerberos(t *testing.T, n *node) kerberosConn {
	c, err := net.Dial("tcp", n.KafkaAddr())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	_ = c.SetDeadline(time.Now().Add(patience)) // it only shortens a failure
	return kerberosConn{t, c}
}

func (c kerberosConn) write(b []byte) {
	if _, err := c.Write(b); err != nil {
		c.t.Fatal(err)
	}
}

func (c kerberosConn) read() []byte {
	var size uint32
	err := binary.Read(c, binary.BigEndian, &size)
	frame := make([]byte, size)
	if _, short := io.ReadFull(c, frame); err != nil || short != nil || size < 4 {
		c.t.Fatalf("an answer of %d bytes: %v, %v", size, err, short)
	}
	return frame
}

func (c kerberosConn) ask(r kmsg.Request) kmsg.Response {
	c.write(kmsg.NewRequestFormatter().AppendRequest(nil, r, 1))
	resp := r.ResponseKind()
	if err := resp.ReadFrom(c.read()[4:]); err != nil {
		c.t.Fatal(err)
	}
	return resp
}

func (c kerberosConn) logIn(principal string, key kerberostest.Key, want error) {
	c.t.Helper()
	l := kerberostest.NewLogin(principal, key, time.Now())
	c.ask(&kmsg.SASLHandshakeRequest{Version: 1, Mechanism: "GSSAPI"})
	resp := c.ask(&kmsg.SASLAuthenticateRequest{Version: 1, SASLAuthBytes: kerberostest.Token(l.Request())}).(*kmsg.SASLAuthenticateResponse)
	if resp.ErrorCode == 0 {
		resp = c.ask(&kmsg.SASLAuthenticateRequest{Version: 1, SASLAuthBytes: l.Last()}).(*kmsg.SASLAuthenticateResponse)
	}
	if !errors.Is(code(resp.ErrorCode), want) || want == nil && resp.SessionLifetimeMillis == 0 {
		c.t.Fatalf("login of %s with key version %d: %+v, want %v", principal, key.Version, resp, want)
	}
}

// With only GSSAPI on the Kafka port, each HTTP port requires a password or a token.
func TestKerberosLeavesNoHTTPPortOpen(t *testing.T) {
	cfg := withKerberos(t, newWorld(t).config())
	provider := oidctest.New(t)
	cfg.RegistryAddr, cfg.CatalogAddr, cfg.AdminTokenFile = "127.0.0.1:0", "127.0.0.1:0", writeToken(t, "0123456789abcdef")
	cfg.SASLIssuer, cfg.SASLUsersFile = provider.URL, writeToken(t, "admin:pencil\n")
	cfg.SASLClaim, cfg.ProxyAddr = "email", "127.0.0.1:0"
	n := openNode(t, cfg)
	for _, address := range []string{n.RegistryAddr() + "/subjects", n.ProxyAddr() + "/topics", n.CatalogAddr() + "/v1/namespaces"} {
		for header, want := range map[string]int{
			"": http.StatusUnauthorized, "Negotiate YAA=": http.StatusUnauthorized, "Basic YWRtaW46": http.StatusUnauthorized, // admin:
			"Basic YWRtaW46cGVuY2ls": http.StatusOK, "Bearer " + provider.Sign(oidctest.Person("admin")): http.StatusOK, // admin:pencil
		} {
			r, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+address, nil)
			r.Header.Set("Authorization", header)
			resp, err := http.DefaultClient.Do(r)
			if err != nil {
				t.Fatal(err)
			}
			if resp.Body.Close(); resp.StatusCode != want {
				t.Errorf("%s with %.30q: %s", address, header, resp.Status)
			}
		}
	}
	n.wantStatus(http.MethodPut, "/v1/brokers/1/maintenance", "", http.StatusUnauthorized, "token")
	b := newBrowser(n)
	b.LogIn("admin", "pencil")
	b.Want("/access/account", "", http.StatusOK, "You act as User:admin")
	b.Want("/access", "", http.StatusOK, "log in with Kerberos")
	b.Want("/brokers", "", http.StatusOK, "produce and consume at http://"+n.ProxyAddr())
}

func TestKerberosClosesALoopbackAdminAddressWithoutAToken(t *testing.T) {
	n := openNode(t, withKerberos(t, newWorld(t).config()))
	n.wantStatus(http.MethodGet, "/v1/cluster", "", http.StatusForbidden, "set admin-token-file")
	n.wantStatus(http.MethodGet, "/debug/pprof/", "", http.StatusForbidden, "set admin-token-file")
	n.wantStatus(http.MethodGet, "/health/live", "", http.StatusOK, "")
}

// The HTTP ports take client certificates if kafka-addr does, and Kerberos is on another listener.
func TestKerberosNextToClientCertificates(t *testing.T) {
	t.Parallel()
	s := newSigner(t)
	cfg := withKerberos(t, s.secureConfig())
	cfg.KafkaSecurity, cfg.KafkaListeners, cfg.RegistryAddr = "SSL", []string{"people=SASL_SSL://127.0.0.1:0"}, "127.0.0.1:0"
	n := openNode(t, cfg)
	get := func(certificates ...tls.Certificate) int {
		transport := &http.Transport{TLSClientConfig: &tls.Config{RootCAs: s.pool, Certificates: certificates}, DisableKeepAlives: true}
		resp, err := (&http.Client{Transport: transport}).Get("https://" + n.RegistryAddr() + "/subjects")
		if err != nil {
			return 0
		}
		resp.Body.Close()
		return resp.StatusCode
	}
	if with, without := get(s.issue("admin", leaf(3, "admin"))), get(); with != http.StatusOK || without != 0 {
		t.Errorf("the registry answers %d with a certificate, and %d without", with, without)
	}
	people := n.controller.View().Broker(cfg.NodeID).Listeners[1]
	k, _ := openClient(t, net.JoinHostPort(people.Host, fmt.Sprint(people.Port)),
		kgo.DialTLSConfig(&tls.Config{RootCAs: s.pool}), withTicket("admin@EXAMPLE.COM", brokerKey))
	if err := k.Ping(t.Context()); err != nil {
		t.Errorf("log in with a ticket: %v", err)
	}
}

func TestKerberosSettingsAreValidated(t *testing.T) {
	for want, change := range map[string]func(*Config){
		"sasl-kerberos-keytab: GSSAPI requires a keytab": func(c *Config) { c.SASLKerberosKeytab = "" },
		"sasl-kerberos-keytab: open ":                    func(c *Config) { c.SASLKerberosKeytab += ".missing" },
		"no effect without GSSAPI":                       func(c *Config) { c.SASLMechanisms = []string{"PLAIN"} },
		"want only the first part":                       func(c *Config) { c.SASLKerberosService = "kafka/broker.example" },
		"no AES key of a principal stream/HOST":          func(c *Config) { c.KafkaProperties = map[string]string{"sasl.kerberos.service.name": "stream"} },
		`to-local-rules: "RULE:x": want DEFAULT or`:      func(c *Config) { c.SASLKerberosRules = []string{"RULE:x"} },
		`sasl-issuer: "provider": want https`:            func(c *Config) { c.SASLIssuer = "provider" },
	} {
		c := withKerberos(t, Default())
		change(&c)
		if err := c.Validate(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("want %q: %v", want, err)
		}
	}
}
