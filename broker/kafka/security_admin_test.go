package kafka

import (
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"tidewater/security/auth"
)

// Shows ACLs made, found and deleted as the Java and Go admin clients do, and the
// answers to senseless ones.
func TestACLsByTheirAPI(t *testing.T) {
	w := open(t, func(c *Config) {
		rules := auth.NewRules(nil)
		c.Authorizer = &auth.Authorizer{SuperUsers: map[auth.Principal]bool{auth.Anonymous: true}, Rules: func() *auth.Rules { return rules }}
	})
	adm := w.admin(t)
	made, err := adm.CreateACLs(within(t),
		kadm.NewACLs().Topics("t").ResourcePatternType(kadm.ACLPatternPrefixed).Allow("User:alice").Operations(kadm.OpRead, kadm.OpWrite))
	if err != nil || len(made) != 2 || made[0].Err != nil {
		t.Fatalf("create: %+v, %v", made, err)
	}
	if bad, err := adm.CreateACLs(within(t), kadm.NewACLs().Topics("t").Allow("User:alice").AllowHosts("example.com").Operations(kadm.OpRead)); err != nil ||
		!errors.Is(bad[0].Err, kerr.InvalidRequest) {
		t.Errorf("a host's name: %+v, %v", bad, err)
	}
	every := func() *kadm.ACLBuilder {
		return kadm.NewACLs().AnyResource().ResourcePatternType(kadm.ACLPatternAny).Allow().AllowHosts().Deny().DenyHosts().Operations()
	}
	if found, err := adm.DescribeACLs(within(t), every()); err != nil || len(found[0].Described) != 2 {
		t.Errorf("describe: %+v, %v", found, err)
	}
	gone, err := adm.DeleteACLs(within(t),
		kadm.NewACLs().Topics("t").ResourcePatternType(kadm.ACLPatternPrefixed).Allow("User:alice").AllowHosts().Operations(kadm.OpRead))
	if err != nil || len(gone) != 1 || len(gone[0].Deleted) != 1 {
		t.Errorf("delete: %+v, %v", gone, err)
	}
	if n := len(w.cluster.Rules().Find(&auth.Filter{Resource: auth.AnyResource, Pattern: auth.AnyPattern,
		Operation: auth.AnyOperation, Permission: auth.AnyPermission})); n != 1 {
		t.Errorf("%d are left", n)
	}
	if found, err := open(t, nil).admin(t).DescribeACLs(within(t), every()); err != nil || !errors.Is(found[0].Err, kerr.SecurityDisabled) {
		t.Errorf("without authorization: %+v, %v", found, err)
	}
}

// Shows users' credentials set, told and removed, and what is refused.
func TestUsersByTheirAPI(t *testing.T) {
	w := open(t, nil)
	adm := w.admin(t)
	done, err := adm.AlterUserSCRAMs(within(t), nil, []kadm.UpsertSCRAM{{User: "alice", Mechanism: kadm.ScramSha512, Iterations: 4096, Password: "pencil"}})
	if err != nil || done["alice"].Err != nil {
		t.Fatalf("%+v, %v", done, err)
	}
	weak := kmsg.NewPtrAlterUserSCRAMCredentialsRequest()
	weak.Upsertions = []kmsg.AlterUserSCRAMCredentialsRequestUpsertion{{Name: "bob", Mechanism: 1,
		Iterations: 100, Salt: []byte("salt"), SaltedPassword: make([]byte, 32)}}
	if resp, err := weak.RequestWith(within(t), w.strictClient(t)); err != nil || resp.Results[0].ErrorCode != kerr.UnacceptableCredential.Code {
		t.Errorf("few iterations: %+v, %v", resp, err)
	}
	c, ok := w.cluster.Credential("alice", auth.ScramSHA512)
	if !ok || !c.Checks("pencil") || c.Checks("pen") {
		t.Errorf("what is kept does not check the password: %v", ok)
	}
	told, err := adm.DescribeUserSCRAMs(within(t))
	if err != nil || len(told) != 1 || told["alice"].CredInfos[0].Iterations != 4096 {
		t.Errorf("described %+v, %v", told, err)
	}
	if one, err := adm.DescribeUserSCRAMs(within(t), "bob"); err != nil || !errors.Is(one["bob"].Err, kerr.ResourceNotFound) {
		t.Errorf("a user that does not exist: %+v, %v", one, err)
	}
	for _, want := range []error{nil, kerr.ResourceNotFound} {
		done, err := adm.AlterUserSCRAMs(within(t), []kadm.DeleteSCRAM{{User: "alice", Mechanism: kadm.ScramSha512}}, nil)
		if err != nil || !errors.Is(done["alice"].Err, want) {
			t.Errorf("delete: %+v, %v; want %v", done, err, want)
		}
	}
}

// Shows who may make, see, renew and end delegation tokens, and who may not.
func TestDelegationTokensByTheirAPI(t *testing.T) {
	w := guarded(t, nil) // alice has no right but to a topic
	adm := func(o ...kgo.Opt) *kadm.Client { return kadm.NewClient(w.strictClient(t, o...)) }
	alice := adm(kgo.SASL(plain.Auth{User: "alice", Pass: "pencil"}.AsMechanism()))
	own, err := alice.CreateDelegationToken(within(t),
		kadm.CreateDelegationToken{Renewers: []kadm.Principal{{Type: "User", Name: "bob"}}, MaxLifetime: time.Hour})
	if err != nil || own.Owner.Name != "alice" || own.TokenRequesterPrincipal.Name != "alice" {
		t.Fatalf("a token for herself: %+v, %v", own, err)
	}
	if _, err := alice.CreateDelegationToken(within(t), kadm.CreateDelegationToken{Owner: &kadm.Principal{Type: "User", Name: "bob"}}); !errors.Is(err,
		kerr.DelegationTokenAuthorizationFailed) {
		t.Errorf("a token for bob: %v", err)
	}
	if _, err := alice.CreateDelegationToken(within(t), kadm.CreateDelegationToken{Renewers: []kadm.Principal{{Type: "Group", Name: "bob"}}}); !errors.Is(err,
		kerr.InvalidPrincipalType) {
		t.Errorf("a renewer that is no user: %v", err)
	}
	bobs, _ := w.cluster.Delegate(t.Context(), auth.Delegation{Owner: "User:bob", Requester: "User:bob"}, time.Hour)
	w.cluster.Delegate(t.Context(), auth.Delegation{Owner: "User:alice"}, -time.Hour)
	if found, err := alice.DescribeDelegationTokens(within(t)); err != nil || len(found) != 1 || found[0].TokenID != own.TokenID ||
		found[0].HMAC == nil || len(found[0].Renewers) != 1 {
		t.Errorf("she sees %+v, %v", found, err)
	}
	for owner, want := range map[string]int{"alice": 1, "bob": 1, "carol": 0} {
		if found, err := alice.DescribeDelegationTokens(within(t), kadm.Principal{Type: "User", Name: owner}); err != nil || len(found) != want {
			t.Errorf("of %s she sees %+v, %v", owner, found, err)
		}
	}
	for what, change := range map[string]func([]byte) error{
		"renew": func(secret []byte) error {
			_, err := alice.RenewDelegationToken(within(t), secret, time.Minute)
			return err
		},
		"end": func(secret []byte) error {
			_, err := alice.ExpireDelegationToken(within(t), secret, time.Minute)
			return err
		},
	} {
		for _, c := range []struct {
			secret []byte
			want   error
		}{{own.HMAC, nil}, {bobs.Secret, kerr.DelegationTokenOwnerMismatch}, {[]byte("x"), kerr.DelegationTokenNotFound}} {
			if err := change(c.secret); !errors.Is(err, c.want) {
				t.Errorf("%s %q: %v, want %v", what, c.secret, err, c.want)
			}
		}
	}
}

// Shows that tokens are not for who has not said who it is.
func TestStrangersGetNoDelegationTokens(t *testing.T) {
	adm := open(t, nil).admin(t)
	_, made := adm.CreateDelegationToken(within(t), kadm.CreateDelegationToken{})
	_, seen := adm.DescribeDelegationTokens(within(t))
	_, renewed := adm.RenewDelegationToken(within(t), []byte("x"), 0)
	_, ended := adm.ExpireDelegationToken(within(t), []byte("x"), 0)
	for _, err := range []error{made, seen, renewed, ended} {
		if !errors.Is(err, kerr.DelegationTokenRequestNotAllowed) {
			t.Error(err)
		}
	}
}

// Shows that who owns many tokens, and asks for those of very many, gets an answer in time.
func TestDelegationTokensOfMany(t *testing.T) {
	w := guarded(t, nil)
	alice := kadm.NewClient(w.strictClient(t, kgo.SASL(plain.Auth{User: "alice", Pass: "pencil"}.AsMechanism())))
	for range 500 {
		w.cluster.Delegate(t.Context(), auth.Delegation{Owner: "User:alice", Requester: "User:alice"}, time.Hour)
	}
	owners := make([]kadm.Principal, 100_000)
	if found, err := alice.DescribeDelegationTokens(within(t), owners...); err != nil || len(found) != 0 {
		t.Errorf("%d tokens, %v", len(found), err)
	}
}

// Shows that a user who was removed makes no token on a connection that is left, by
// which it would log in again.
func TestRemovedUsersMakeNoDelegationTokens(t *testing.T) {
	var gone atomic.Bool
	w := guarded(t, func(l *auth.Logins) {
		known := l.Credential
		l.Credential = func(user string, m auth.Mechanism) (auth.Credential, bool) {
			c, ok := known(user, m)
			return c, ok && !gone.Load()
		}
	})
	alice := kadm.NewClient(w.strictClient(t, kgo.SASL(plain.Auth{User: "alice", Pass: "pencil"}.AsMechanism())))
	if _, err := alice.CreateDelegationToken(within(t), kadm.CreateDelegationToken{}); err != nil {
		t.Fatal(err)
	}
	gone.Store(true)
	if _, err := alice.CreateDelegationToken(within(t), kadm.CreateDelegationToken{}); !errors.Is(err, kerr.DelegationTokenRequestNotAllowed) {
		t.Errorf("after it was removed: %v", err)
	}
}
