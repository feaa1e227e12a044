package server

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/oauth"

	"tidewater/broker/kafka"
	"tidewater/security/auth"
	"tidewater/security/auth/oidctest"
	"tidewater/security/roles"
)

// role creates the ACLs of a role, which the builder has without a pattern, and adds members.
func (n *node) role(name string, acls *kadm.ACLBuilder, members ...auth.Principal) {
	n.t.Helper()
	if made, err := n.admin.CreateACLs(n.t.Context(), acls.ResourcePatternType(kadm.ACLPatternLiteral)); err != nil || made[0].Err != nil {
		n.t.Fatalf("grant: %+v, %v", made, err)
	}
	if err := roles.AddMembers(n.t.Context(), n.client, name, members...); err != nil {
		n.t.Fatal(err)
	}
}

// describes returns the error with which a client gets the end of a topic.
func describes(ctx context.Context, admin *kadm.Client, topic string) error {
	ends, err := admin.ListEndOffsets(ctx, topic)
	if err != nil {
		return err
	}
	return ends.Error()
}

// A role opens a topic, its table and the schemas to its members, however they log in. Another
// role's denial wins, and a member who is removed loses the rights on an open connection.
func TestRolesApplyInEveryInterface(t *testing.T) {
	provider := oidctest.New(t)
	n := newSecuredTables(t, func(c *Config) {
		c.RegistryAddr, c.SASLMechanisms = "127.0.0.1:0", append(c.SASLMechanisms, "OAUTHBEARER")
		c.SASLIssuer, c.SASLGroupsClaim = provider.URL, "groups"
	})
	ctx := t.Context()
	n.role("staff", kadm.NewACLs().Allow("Role:staff").Topics("theirs", "_schemas").Operations(kadm.OpRead), "User:alice", "User:carol", "Group:sre")
	n.role("guests", kadm.NewACLs().Deny("Role:guests").Topics("theirs", "_schemas").Operations(kadm.OpAll), "Group:contractors")
	n.password("Role:staff", "pencil")
	delegated, err := n.admin.CreateDelegationToken(ctx, kadm.CreateDelegationToken{Owner: &kadm.Principal{Name: "alice"}})
	if err != nil {
		t.Fatal(err)
	}
	trust := kgo.DialTLSConfig(&tls.Config{RootCAs: n.signer.pool})
	card := kgo.DialTLSConfig(&tls.Config{RootCAs: n.signer.pool, Certificates: []tls.Certificate{n.signer.issue("carol", leaf(7, "carol"))}})
	connect := func(addr string, opts ...kgo.Opt) *kadm.Client {
		_, admin := openClient(t, addr, opts...)
		return admin
	}
	withToken := func(token string) *kadm.Client {
		return connect(n.KafkaAddr(), trust, kgo.SASL(oauth.Auth{Token: token}.AsMechanism()))
	}
	sre, contractor := provider.Sign(oidctest.Person("bob", "sre")), provider.Sign(oidctest.Person("bob", "sre", "contractors"))
	alice := connect(n.KafkaAddr(), n.signer.as("alice", "pencil")...)
	for who, c := range map[string]struct {
		client *kadm.Client
		want   error
	}{
		"SCRAM":                       {alice, nil},
		"a certificate":               {connect(n.kafka.Addrs()[1].String(), card), nil},
		"a member's delegation token": {connect(n.KafkaAddr(), append(byToken(delegated), trust)...), nil},
		"a group":                     {withToken(sre), nil},
		"a denied group":              {withToken(contractor), kerr.TopicAuthorizationFailed},
		"a user named like the role":  {connect(n.KafkaAddr(), n.signer.as("Role:staff", "pencil")...), kerr.TopicAuthorizationFailed},
		"a user named like the group": {withToken(provider.Sign(oidctest.Person("Group:sre", "staff"))), kerr.TopicAuthorizationFailed},
	} {
		if err := describes(ctx, c.client, "theirs"); !errors.Is(err, c.want) {
			t.Errorf("Kafka with %s: %v, want %v", who, err, c.want)
		}
	}
	if _, err := withToken(contractor).CreateDelegationToken(ctx, kadm.CreateDelegationToken{}); !errors.Is(err, kerr.DelegationTokenRequestNotAllowed) {
		t.Errorf("a delegation token that would shed the groups: %v", err)
	}
	if _, err := alice.CreateDelegationToken(ctx, kadm.CreateDelegationToken{Owner: &kadm.Principal{Type: "Role", Name: "staff"}}); err == nil {
		t.Error("a delegation token belongs to a role")
	}
	n.wantHTTP(map[string]int{sre: http.StatusOK, contractor: http.StatusForbidden, "": http.StatusOK, "forged": http.StatusUnauthorized})

	if err := roles.RemoveMembers(ctx, n.client, "staff", "User:alice"); err != nil {
		t.Fatal(err)
	}
	if err := describes(ctx, alice, "theirs"); !errors.Is(err, kerr.TopicAuthorizationFailed) {
		t.Errorf("a removed member: %v", err)
	}
	n.wantHTTP(map[string]int{"": http.StatusForbidden})
	n.logsInAgain(provider)
}

// wantHTTP checks the status with which catalog and registry answer each token. The empty token
// stands for alice's password.
func (n *securedTables) wantHTTP(statuses map[string]int) {
	n.t.Helper()
	for token, want := range statuses {
		for _, address := range []string{n.CatalogAddr() + "/v1/namespaces/topics/tables/theirs", n.RegistryAddr() + "/subjects"} {
			until(n.t, address, func() error { // the table appears a moment after its topic
				r, _ := http.NewRequestWithContext(n.t.Context(), http.MethodGet, "https://"+address, nil)
				if r.Header.Set("Authorization", "Bearer "+token); token == "" {
					r.SetBasicAuth("alice", "pencil")
				}
				response, err := n.http().Do(r)
				if err != nil {
					return err
				}
				if response.Body.Close(); response.StatusCode != want {
					return errors.New(response.Status)
				}
				return nil
			})
		}
	}
}

// logsInAgain shows that a connection has the groups of its newest token.
func (n *securedTables) logsInAgain(provider *oidctest.Provider) {
	t := n.t
	t.Helper()
	conn, err := tls.Dial("tcp", n.KafkaAddr(), &tls.Config{RootCAs: n.signer.pool})
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	ask := func(request kmsg.Request) kmsg.Response {
		t.Helper()
		_, _ = conn.Write(kmsg.NewRequestFormatter().AppendRequest(nil, request, 1)) // the read fails, too
		message, err := kafka.ReadRelayed(conn)
		response := request.ResponseKind()
		if err != nil || response.ReadFrom(message[8:]) != nil {
			t.Fatalf("request %d: %v", request.Key(), err)
		}
		return response
	}
	for _, c := range []struct {
		group string
		want  error
	}{{"sre", nil}, {"sales", kerr.TopicAuthorizationFailed}} {
		ask(&kmsg.SASLHandshakeRequest{Version: 1, Mechanism: "OAUTHBEARER"})
		ask(&kmsg.SASLAuthenticateRequest{Version: 1,
			SASLAuthBytes: []byte("n,,\x01auth=Bearer " + provider.Sign(oidctest.Person("bob", c.group)) + "\x01\x01")})
		got := ask(&kmsg.MetadataRequest{Version: 4, Topics: []kmsg.MetadataRequestTopic{{Topic: new("theirs")}}}).(*kmsg.MetadataResponse)
		if err := code(got.Topics[0].ErrorCode); !errors.Is(err, c.want) {
			t.Errorf("logged in again with the group %s: %v, want %v", c.group, err, c.want)
		}
	}
}

// The rights and the denials of a role hold after a restart, on a read replica, after its promote,
// and after a restore.
func TestRolesSurvive(t *testing.T) {
	w := newSecretWorld(t)
	keys := w.keys(firstKey)
	cfg := w.config(keys)
	n := w.source(cfg)
	// billing may read t and not other. The role turns that around.
	n.role("flip", kadm.NewACLs().Allow("Role:flip").Topics("other").Operations(kadm.OpRead), "Group:sre")
	n.role("flip", kadm.NewACLs().Deny("Role:flip").Topics("t").Operations(kadm.OpAll), "User:billing")
	want := n.controller.View().Rules().All()
	check := func(when string, n *node) {
		t.Helper()
		until(t, when, func() error {
			if err := billing(t, n.KafkaAddr(), "t"); !errors.Is(err, kerr.TopicAuthorizationFailed) {
				return fmt.Errorf("the denied topic: %v", err)
			}
			return billing(t, n.KafkaAddr(), "other")
		})
		if got := n.authenticator.Authorizer().Rules().All(); !slices.Equal(got, want) {
			t.Errorf("%s: the ACLs are %+v", when, got)
		}
	}
	n.close()
	n = openNode(t, cfg)
	check("after a restart", n)

	following := w.config(keys)
	following.Replica, following.AdminAddr = true, ownAddr()
	replica := openNode(t, following)
	check("on a read replica", replica)
	o := patient()
	o.WithoutTopics = []string{"*"}
	promoted, _ := replica.promote(o)
	check("after a promote", promoted)
	n.close()
	promoted.close()

	restored := w.config(keys)
	if _, err := Restore(t.Context(), restored, takeOver, nil); err != nil {
		t.Fatal(err)
	}
	check("after a restore", openNode(t, restored))
}
