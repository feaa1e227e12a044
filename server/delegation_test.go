package server

import (
	"encoding/base64"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/scram"
)

// byToken logs in with a delegation token.
func byToken(t kadm.DelegationToken) []kgo.Opt {
	return []kgo.Opt{kgo.SASL(scram.Auth{User: t.TokenID, Pass: base64.StdEncoding.EncodeToString(t.HMAC), IsToken: true}.AsSha256Mechanism()),
		kgo.RequestRetries(2)}
}

// Shows delegation tokens in a cluster of three: one that was made on one broker lets
// in on the others at once, as its owner and with no more rights than it has; it makes
// no further tokens; it outlives the controller's leader and a restart of all; and it
// is refused everywhere when it is over, without one.
func TestDelegationTokensInACluster(t *testing.T) {
	t.Parallel()
	s := newSigner(t)
	cfgs := threeOf(t, testConfig)
	for i := range cfgs {
		secure := s.secureConfig()
		cfgs[i].KafkaSecurity, cfgs[i].SASLUsersFile, cfgs[i].Authorization, cfgs[i].SuperUsers = "SASL_PLAINTEXT",
			secure.SASLUsersFile, true, secure.SuperUsers
	}
	s.between(cfgs)
	ns := openNodes(t, cfgs)
	as := kgo.SASL(scram.Auth{User: "admin", Pass: "first secret"}.AsSha512Mechanism())
	_, admin := openClient(t, ns.all[0].KafkaAddr(), as)
	for _, topic := range []string{"hers", "theirs"} {
		if _, err := admin.CreateTopic(t.Context(), 1, 3, nil, topic); err != nil {
			t.Fatal(err)
		}
	}
	if made, err := admin.CreateACLs(t.Context(), kadm.NewACLs().Topics("hers").ResourcePatternType(kadm.ACLPatternLiteral).Allow("User:alice").
		Operations(kadm.OpWrite)); err != nil || made[0].Err != nil {
		t.Fatalf("give rights: %+v, %v", made, err)
	}
	fresh := func() kadm.DelegationToken {
		t.Helper()
		token, err := admin.CreateDelegationToken(t.Context(), kadm.CreateDelegationToken{Owner: &kadm.Principal{Name: "alice"}, MaxLifetime: time.Hour})
		if err != nil {
			t.Fatal(err)
		}
		return token
	}
	works := func(token kadm.DelegationToken) {
		t.Helper()
		for _, n := range ns.all {
			if err := produces(t, n.KafkaAddr(), "hers", byToken(token)...); err != nil {
				t.Errorf("by token on %s: %v", n.KafkaAddr(), err)
			}
		}
	}
	for range 10 {
		works(fresh())
	}
	token := fresh()
	if err := produces(t, ns.all[1].KafkaAddr(), "theirs", byToken(token)...); !errors.Is(err, kerr.TopicAuthorizationFailed) {
		t.Errorf("by token to a topic that alice may not write to: %v", err)
	}
	_, alice := openClient(t, ns.all[2].KafkaAddr(), byToken(token)...)
	if _, err := alice.CreateDelegationToken(t.Context(), kadm.CreateDelegationToken{}); !errors.Is(err, kerr.DelegationTokenRequestNotAllowed) {
		t.Errorf("a token makes another: %v", err)
	}
	for i := range ns.all { // one after the other, so each that leads
		ns.again(i, nil)
		works(token)
	}
	_, admin = openClient(t, ns.all[0].KafkaAddr(), as)
	if _, err := admin.ExpireDelegationToken(t.Context(), token.HMAC, time.Millisecond); err != nil {
		t.Fatal(err)
	}
	for _, n := range ns.all {
		until(t, "the token is refused", func() error {
			if err := produces(t, n.KafkaAddr(), "hers", byToken(token)...); !errors.Is(err, kerr.SaslAuthenticationFailed) {
				return fmt.Errorf("on %s: %v", n.KafkaAddr(), err)
			}
			return nil
		})
	}
}
