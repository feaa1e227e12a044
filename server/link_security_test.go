package server

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/link/api"
	sourceclient "tidewater/link/source"
	"tidewater/security/auth/oidctest"
	"tidewater/security/kerberos/kerberostest"
)

// linkKeys writes a link-keys-file with the entry "old". DIR stands for the signer's folder.
func (s *signer) linkKeys(fields string) string {
	entry := `- {name: old, addresses: ["127.0.0.1:*"], ` + strings.ReplaceAll(fields, "DIR", s.dir) + "}"
	if err := os.WriteFile(s.path("link-keys"), []byte(entry), 0o600); err != nil {
		s.t.Fatal(err)
	}
	return s.path("link-keys")
}

// Each login makes the link a super user of the source, and fails if one of its parts is wrong.
func TestLinkLogsInAtItsSource(t *testing.T) {
	s, provider := newSigner(t), oidctest.New(t)
	token := provider.Sign(oidctest.Claims{"sub": "admin"})
	tokens := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		_, secret, _ := r.BasicAuth()
		_, _ = fmt.Fprintf(w, `{"access_token":%q}`, strings.Replace(secret, "valid", token, 1))
	}))
	defer tokens.Close()
	user, service := kerberostest.NewKey("admin@EXAMPLE.COM", 2), kerberostest.NewKey("kafka/127.0.0.1@EXAMPLE.COM", 1)
	kerberostest.StartKDC(t, user, service)
	if err := errors.Join(kerberostest.WriteKeytab(s.path("service"), service), kerberostest.WriteKeytab(s.path("current"), user),
		kerberostest.WriteKeytab(s.path("former"), kerberostest.NewKey(user.Principal, 1)),
		os.WriteFile(s.path("token"), []byte(token+"\n"), 0o600)); err != nil {
		t.Fatal(err)
	}
	s.issue("admin", leaf(3, "admin"))
	cfg := s.secureConfig()
	cfg.SASLMechanisms = append(cfg.SASLMechanisms, "PLAIN", "OAUTHBEARER", "GSSAPI")
	cfg.SASLIssuer, cfg.SASLKerberosKeytab = provider.URL, s.path("service")
	source := openNode(t, cfg)
	try := func(listener int, fields string) error {
		from, err := sourceclient.Open(sourceclient.Config{Brokers: []string{source.kafka.Addrs()[listener].String()},
			KeysFile: s.linkKeys(fields), Keys: "old"})
		if err != nil {
			t.Fatal(err)
		}
		defer from.Close()
		resp, err := (&kmsg.DescribeACLsRequest{ResourceType: kmsg.ACLResourceTypeAny, ResourcePatternType: kmsg.ACLResourcePatternTypeAny,
			Operation: kmsg.ACLOperationAny, PermissionType: kmsg.ACLPermissionTypeAny}).RequestWith(t.Context(), from.SeedBrokers()[0])
		if err != nil {
			return err
		}
		return kerr.ErrorForCode(resp.ErrorCode)
	}
	for _, c := range []struct {
		listener            int
		fields, part, wrong string
	}{
		{1, "cert: DIR/admin.pem, key: DIR/admin.key", "admin", "broker"},
		{0, "mechanism: PLAIN, user: admin, password: first secret", "first", "hunter2"},
		{0, "mechanism: SCRAM-SHA-256, user: admin, password: first secret", "first", "hunter2"},
		{0, "mechanism: SCRAM-SHA-512, user: admin, password: first secret", "ca: DIR/ca.pem", "tls: true"},
		{0, `mechanism: OAUTHBEARER, user: link, password: valid, token-url: "` + tokens.URL + `"`, "valid", "hunter2"},
		{0, "mechanism: OAUTHBEARER, token-file: DIR/token", "DIR/token", "hunter2"},
		{0, "mechanism: GSSAPI, user: admin@EXAMPLE.COM, keytab: DIR/current", "current", "former"},
	} {
		fields := "ca: DIR/ca.pem, " + c.fields
		if err := try(c.listener, fields); err != nil {
			t.Errorf("%s: %v", fields, err)
		}
		if err := try(c.listener, strings.ReplaceAll(fields, c.part, c.wrong)); err == nil || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%s, with %s: %v", fields, c.wrong, err)
		}
	}
}

func TestLinkCopiesACLsOnlyForItsTopics(t *testing.T) {
	t.Parallel()
	s := newSigner(t)
	root := s.as("admin", "first secret")
	open := func(cfg Config, topics ...string) *node {
		cfg.LinkKeysFile = s.linkKeys("ca: DIR/ca.pem, mechanism: SCRAM-SHA-512, user: admin, password: first secret")
		n := openNode(t, cfg)
		n.client, n.admin = openClient(t, n.KafkaAddr(), root...)
		for _, topic := range topics {
			n.topic(topic, 1, nil)
		}
		return n
	}
	theirs, ours := s.secureConfig(), s.secureConfig()
	source, n := open(theirs, "open", "denied"), open(ours, "local")
	all := kadm.NewACLs().Allow("User:ada").AllowHosts("*").Topics("*").Operations(kadm.OpRead)
	for _, acls := range []*kadm.ACLBuilder{all, kadm.NewACLs().Deny("User:ada").DenyHosts("*").Topics("denied").Operations(kadm.OpAll)} {
		if made, err := source.admin.CreateACLs(t.Context(), acls.ResourcePatternType(kadm.ACLPatternLiteral)); err != nil || made[0].Err != nil {
			t.Fatalf("%+v, %v", made, err)
		}
	}
	password := kadm.UpsertSCRAM{User: "ada", Mechanism: kadm.ScramSha512, Iterations: 4096, Password: "pw"}
	if _, err := n.admin.AlterUserSCRAMs(t.Context(), nil, []kadm.UpsertSCRAM{password}); err != nil {
		t.Fatal(err)
	}
	ada, _ := openClient(t, n.KafkaAddr(), s.as("ada", "pw")...)
	want := func(acls int, visible string) {
		t.Helper()
		n.mustLink(api.Request{Verb: api.Pause}, root...) // so that the next poll is now
		n.mustLink(api.Request{Verb: api.Resume}, root...)
		until(t, "the ACLs follow", func() error {
			copied := n.controller.View().CopiedACLs("old")
			return unless(len(copied) == acls, fmt.Sprint(copied))
		})
		resp, err := kmsg.NewPtrMetadataRequest().RequestWith(t.Context(), ada.SeedBrokers()[0])
		if err != nil {
			t.Fatal(err)
		}
		got := ""
		for _, topic := range resp.Topics {
			got += *topic.Topic
		}
		if got != visible {
			t.Errorf("ada may describe %q, want %q", got, visible)
		}
	}
	n.mustLink(api.Request{Verb: api.Create, Spec: &api.Spec{Source: []string{source.KafkaAddr()}, Keys: "old", ACLs: true}}, root...)
	until(t, "the mirrors exist", func() error { return unless(len(n.controller.View().Mirrors("old")) == 2, "not yet") })
	want(3, "open")
	if _, err := source.admin.DeleteACLs(t.Context(), all); err != nil {
		t.Fatal(err)
	}
	want(1, "")
}
