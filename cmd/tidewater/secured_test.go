package main

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"go.yaml.in/yaml/v3"

	"tidewater/internal/devenv/s3"
)

// securedConfig is the configuration of broker 1 in docs/security.md.
func securedConfig(t *testing.T) string {
	t.Helper()
	page, err := os.ReadFile("../../docs/security.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, block := range strings.Split(string(page), "```yaml\n")[1:] {
		if text, _, _ := strings.Cut(block, "```"); strings.Contains(text, "node-id: 1\n") {
			return text
		}
	}
	t.Fatal("docs/security.md has no configuration of a broker")
	return ""
}

// Three brokers are set up as docs/security.md says, and nothing else: with its commands for
// certificates and secrets, and its configuration. Only the addresses and folders are others. Then
// no port serves a client without a login, and an administrator can work.
func TestClusterSecuredByTheDocumentation(t *testing.T) {
	t.Parallel()
	store, err := s3.Open(s3.Config{Dir: t.TempDir(), Addr: "127.0.0.1:0", NoSync: true})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = store.Close() })
	bs := newBrokers(t, 3, 3)
	var hosts []string
	for i := range 3 {
		hosts = append(hosts, fmt.Sprintf("%s.%d", bs.host, i+1))
	}
	certificates := filepath.Join(bs.dir, "certificates")
	must(t, "", append([]string{"cert", "--dir", certificates}, hosts...)...)
	file := func(name, text string) string {
		path := filepath.Join(bs.dir, name)
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		return path
	}
	file("users", "admin:correct horse battery\n")
	token := file("admin-token", strings.Repeat("0123456789abcdef", 4)+"\n")
	file("metadata-keys", "MDEyMzQ1Njc4OTAxMjM0NTY3ODkwMTIzNDU2Nzg5MDE=\n")
	password, ca := file("admin.password", "correct horse battery"), filepath.Join(certificates, "ca.pem")

	for i, host := range hosts {
		text := strings.NewReplacer(
			"/etc/tidewater/broker.pem", filepath.Join(certificates, host+".pem"), "/etc/tidewater/broker.key", filepath.Join(certificates, host+".key"),
			"/etc/tidewater/ca.pem", ca, "/etc/tidewater", bs.dir, "/var/lib/tidewater", filepath.Join(bs.dir, host),
			"advertised: broker-1.example", "advertised: "+host, "0.0.0.0", host, "broker-*.example", bs.host+".*",
			":33145", ":9145", "broker-1.example", hosts[0], "broker-2.example", hosts[1], "broker-3.example", hosts[2],
			"node-id: 1", fmt.Sprintf("node-id: %d", i+1), "s3://logs?region=eu-west-1",
			fmt.Sprintf("s3://%s?endpoint=%s&region=%s", s3.Bucket, store.Endpoint(), s3.Region),
		).Replace(securedConfig(t))
		bs.keys[i] = map[string]any{"bucket-access-key": store.AccessKey(), "bucket-secret-key": store.SecretKey(), "memory": "64MiB"}
		if err := yaml.Unmarshal([]byte(text), bs.keys[i]); err != nil {
			t.Fatalf("the configuration in docs/security.md: %v", err)
		}
	}
	bs.start(0, 1, 2)

	client := securedClient{t: t, trust: &tls.Config{RootCAs: x509.NewCertPool()}}
	if pem, err := os.ReadFile(ca); err != nil || !client.trust.RootCAs.AppendCertsFromPEM(pem) {
		t.Fatal("no authority", err)
	}
	for i := range hosts {
		client.findsNothingOpen(bs.keys[i])
	}

	// The administrator logs in as the page says.
	as := func(args ...string) string {
		t.Helper()
		c := command(t.Context(), args...)
		c.Dir = bs.dir
		c.Env = append(c.Env, "TIDEWATER_USER=admin", "TIDEWATER_PASSWORD_FILE="+password, "TIDEWATER_TLS_CA="+ca, "TIDEWATER_ADMIN_TOKEN_FILE="+token)
		var bad bytes.Buffer
		c.Stderr = &bad
		out, err := c.Output()
		if err != nil {
			t.Fatalf("tidewater %s: %v\n%s", strings.Join(args, " "), err, &bad)
		}
		return string(out)
	}
	until(t, "the status has neither problems nor open ports", func() error {
		out := as("cluster", "status", "-b", hosts[0]+":9092")
		if !strings.Contains(out, "Problems    none") || !strings.Contains(out, "Open ports  none") {
			return errors.New(out)
		}
		return nil
	})
	as("user", "set", "billing", "--new-password-file", file("billing.password", "another horse"), "-b", hosts[0]+":9092")
	as("topic", "create", "orders", "-b", hosts[1]+":9092")
	as("acl", "allow", "User:billing", "--operation", "read", "--topic", "orders", "--group", "billing", "-b", hosts[2]+":9092")

	// The audit log has all that.
	until(t, "the audit log has the changes", func() error {
		table := as("audit", "--principal", "admin", "--action", "acl", "-b", hosts[0]+":9092")
		events := as("audit", "--since", "all", "--resource", "user billing", "--format", "json", "-b", hosts[1]+":9092")
		if !strings.Contains(table, "User:billing on group billing") || strings.Contains(table, "topic.create") ||
			!strings.Contains(events, `"action":"user.set-password"`) || strings.Contains(events, "horse") {
			return errors.New(table + events)
		}
		return nil
	})
}

// securedClient trusts the cluster's authority, and has neither login nor certificate.
type securedClient struct {
	t     *testing.T
	trust *tls.Config
}

// findsNothingOpen tries each port of a broker, with TLS and without.
func (c *securedClient) findsNothingOpen(keys map[string]any) {
	c.t.Helper()
	addr := func(key string) string { return keys[key].(string) }
	for name, opts := range map[string][]kgo.Opt{"TLS": {kgo.DialTLSConfig(c.trust)}, "plaintext": nil} {
		client, err := kgo.NewClient(append(opts, kgo.SeedBrokers(addr("kafka-addr")), kgo.RequestRetries(0), kgo.RetryTimeout(time.Second))...)
		if err != nil {
			c.t.Fatal(err)
		}
		if err := client.Ping(c.t.Context()); err == nil {
			c.t.Errorf("kafka-addr serves a client without a login, with %s", name)
		}
		client.Close()
	}
	https := http.Client{Transport: &http.Transport{TLSClientConfig: c.trust}}
	defer https.CloseIdleConnections()
	for _, r := range []struct {
		key, path string
		status    int
	}{
		{"registry-addr", "/subjects", http.StatusUnauthorized},
		{"proxy-addr", "/topics", http.StatusUnauthorized},
		{"catalog-addr", "/v1/config", http.StatusUnauthorized},
		{"catalog-addr", "/v1/namespaces", http.StatusUnauthorized},
		{"admin-addr", "/v1/cluster", http.StatusUnauthorized},
		{"admin-addr", "/debug/pprof/heap", http.StatusUnauthorized},
		{"admin-addr", "/health/live", http.StatusOK}, // the two that are open on purpose
		{"admin-addr", "/metrics", http.StatusOK},
	} {
		res, err := https.Get("https://" + addr(r.key) + r.path)
		if err != nil {
			c.t.Errorf("%s: %v", r.key, err)
			continue
		}
		_, _ = io.Copy(io.Discard, res.Body)
		res.Body.Close()
		if res.StatusCode != r.status {
			c.t.Errorf("%s of %s without a login: %d, want %d", r.path, r.key, res.StatusCode, r.status)
		}
		if res, err := http.Get("http://" + addr(r.key) + r.path); err == nil { // net/http says 400 in plaintext
			if res.Body.Close(); res.StatusCode != http.StatusBadRequest {
				c.t.Errorf("%s of %s answers %d without TLS", r.path, r.key, res.StatusCode)
			}
		}
	}
	// The port between brokers ends the connection of a client without a broker's certificate.
	conn, err := tls.Dial("tcp", addr("rpc-addr"), c.trust)
	if err != nil {
		return
	}
	defer conn.Close()
	_ = conn.SetReadDeadline(time.Now().Add(patience))
	if n, err := conn.Read(make([]byte, 1)); n != 0 || err == nil || errors.Is(err, os.ErrDeadlineExceeded) {
		c.t.Errorf("rpc-addr keeps a client without a certificate: %d bytes, %v", n, err)
	}
}
