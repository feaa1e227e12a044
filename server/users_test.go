package server

import (
	"errors"
	"fmt"
	"net/netip"
	"regexp"
	"sync"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"tidewater/security/auth"
)

// shown is what a client without a login sees of a user: salt and iterations.
func shown(t *testing.T, n *node, user string) (salt, iterations string) {
	t.Helper()
	x, err := n.authenticator.Logins().Begin(auth.ScramSHA512, netip.Addr{})
	if err != nil {
		t.Fatal(err)
	}
	answer, _, err := x.Step([]byte("n,,n=" + user + ",r=nonce"))
	parts := regexp.MustCompile(`,s=(.*),i=(\d+)$`).FindStringSubmatch(string(answer))
	if err != nil || parts == nil {
		t.Fatalf("%q, %v", answer, err)
	}
	return parts[1], parts[2]
}

// A client without a login cannot tell which users exist: those that do not exist look like those
// of the cluster and of the broker's file, also after a restart.
func TestUnknownUsersLookLikeKnownOnes(t *testing.T) {
	w := newSecretWorld(t)
	cfg := w.config("")
	cfg.Bucket = ""
	n := openNode(t, cfg)
	_, admin := openClient(t, n.KafkaAddr(), loginAs("admin", "admin's")...)
	if done, err := admin.AlterUserSCRAMs(t.Context(), nil, []kadm.UpsertSCRAM{{User: "billing", Mechanism: kadm.ScramSha512,
		Iterations: auth.IterationsDefault, Password: "letmein"}}); err != nil || done["billing"].Err != nil {
		t.Fatalf("create a user: %+v, %v", done, err)
	}
	users := []string{"billing", "admin", "shipping"} // of the cluster, of the file, unknown
	before := map[string]string{}
	for _, user := range users {
		salt, iterations := shown(t, n, user)
		if before[user] = salt; len(salt) != 32 || iterations != "8192" {
			t.Errorf("%s has %s iterations and the salt %s", user, iterations, salt)
		}
	}
	n.close()
	n = openNode(t, cfg)
	for _, user := range users {
		if salt, _ := shown(t, n, user); salt != before[user] {
			t.Errorf("%s has another salt after a restart", user)
		}
	}
}

// Users without any ACL cannot take the delegation tokens of everybody: each gets some, and the
// administrator still gets one.
func TestUsersCannotTakeAllDelegationTokens(t *testing.T) {
	w := newSecretWorld(t)
	cfg := w.config("")
	cfg.Bucket = ""
	n := openNode(t, cfg)
	_, admin := openClient(t, n.KafkaAddr(), loginAs("admin", "admin's")...)
	if done, err := admin.AlterUserSCRAMs(t.Context(), nil,
		[]kadm.UpsertSCRAM{{User: "billing", Mechanism: kadm.ScramSha512, Iterations: 4096, Password: "letmein"}}); err != nil || done["billing"].Err != nil {
		t.Fatalf("create a user: %+v, %v", done, err)
	}
	_, user := openClient(t, n.KafkaAddr(), loginAs("billing", "letmein")...)
	var all sync.WaitGroup
	var mu sync.Mutex
	codes := map[error]int{}
	for range 20 {
		all.Go(func() {
			for range 15 {
				_, err := user.CreateDelegationToken(t.Context(), kadm.CreateDelegationToken{})
				mu.Lock()
				codes[errors.Unwrap(fmt.Errorf("%w", err))]++
				mu.Unlock()
			}
		})
	}
	all.Wait()
	if codes[nil] != 200 || codes[kerr.PolicyViolation] != 100 {
		t.Errorf("a user creates 300 tokens: %v", codes)
	}
	for range 5 {
		if _, err := admin.CreateDelegationToken(t.Context(), kadm.CreateDelegationToken{}); err != nil {
			t.Errorf("the administrator gets no token: %v", err)
		}
	}
}

// An ACL that denies an IPv6 address as Kafka's tools write it has an effect.
func TestDeniedAddress(t *testing.T) {
	w := newSecretWorld(t)
	cfg := w.config("")
	cfg.Bucket, cfg.KafkaListeners = "", []string{"six=SASL_PLAINTEXT://[::1]:0"}
	n := openNode(t, cfg)
	n.client, n.admin = openClient(t, n.KafkaAddr(), loginAs("admin", "admin's")...)
	n.topic("t", 1, nil)
	if done, err := n.admin.AlterUserSCRAMs(t.Context(), nil,
		[]kadm.UpsertSCRAM{{User: "billing", Mechanism: kadm.ScramSha512, Iterations: 4096, Password: "letmein"}}); err != nil || done["billing"].Err != nil {
		t.Fatalf("create a user: %+v, %v", done, err)
	}
	six := n.kafka.Addrs()[1].String()
	acl := func(b *kadm.ACLBuilder) {
		t.Helper()
		if made, err := n.admin.CreateACLs(t.Context(), b.Topics("t").ResourcePatternType(kadm.ACLPatternLiteral)); err != nil || made[0].Err != nil {
			t.Fatalf("create an ACL: %+v, %v", made, err)
		}
	}
	acl(kadm.NewACLs().Allow("User:billing").Operations(kadm.OpRead))
	if err := billing(t, six, "t"); err != nil {
		t.Fatalf("billing reads before the ACL denies it: %v", err)
	}
	acl(kadm.NewACLs().Deny("User:billing").DenyHosts("0:0:0:0:0:0:0:1").Operations(kadm.OpAll))
	if err := billing(t, six, "t"); !errors.Is(err, kerr.TopicAuthorizationFailed) {
		t.Errorf("billing reads from a denied address: %v", err)
	}
}

func TestUsersOfTheFileCannotBeChanged(t *testing.T) {
	cfg := newSecretWorld(t).config("")
	cfg.Bucket = ""
	_, admin := openClient(t, openNode(t, cfg).KafkaAddr(), loginAs("admin", "admin's")...)
	done, err := admin.AlterUserSCRAMs(t.Context(), nil, []kadm.UpsertSCRAM{{User: "admin", Mechanism: kadm.ScramSha512, Iterations: 4096, Password: "new"}})
	if err != nil || !errors.Is(done["admin"].Err, kerr.InvalidRequest) {
		t.Errorf("set: %+v, %v", done, err)
	}
	done, err = admin.AlterUserSCRAMs(t.Context(), []kadm.DeleteSCRAM{{User: "admin", Mechanism: kadm.ScramSha512}}, nil)
	if err != nil || !errors.Is(done["admin"].Err, kerr.InvalidRequest) {
		t.Errorf("delete: %+v, %v", done, err)
	}
}
