package server

import (
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"tidewater/broker/cluster"
	"tidewater/security/auth/oidctest"
	"tidewater/security/roles"
	"tidewater/test/testclient"
)

// withProvider lets people log in to a broker's console at a provider. Kafka clients need no login,
// and are super users. The tests use only the path of console-url.
func withProvider(t *testing.T, c *Config, p *oidctest.Provider) {
	c.Authorization, c.SuperUsers = true, []string{"User:ANONYMOUS", "User:admin"}
	c.AdminAddr, c.ConsoleURL, c.SASLUsersFile = "127.0.0.1:0", "http://localhost:9644/", writeToken(t, "admin:pencil\n")
	c.ConsoleOIDC.Issuer, c.ConsoleOIDC.ClientID = p.URL+"/.well-known/openid-configuration", oidctest.ClientID
	c.ConsoleOIDC.ClientSecretFile = writeToken(t, oidctest.ClientSecret+"\n")
}

// callbackOf logs in at the provider, and returns the console's page to which that leads.
func callbackOf(b *testclient.Browser, p *oidctest.Provider, next string, claims oidctest.Claims) string {
	b.T.Helper()
	return p.Authorize(b.Hop("/login/oidc?next="+url.QueryEscape(next)).Header.Get("Location"), claims).RequestURI()
}

func TestConsoleLoginAtAProviderResistsAttacks(t *testing.T) {
	t.Parallel()
	p, cfg := oidctest.New(t), testConfig(t.TempDir())
	withProvider(t, &cfg, p)
	cfg.AllowWithoutACL = true
	n := openNode(t, cfg)
	n.role("staff", kadm.NewACLs().Allow("Role:staff").Clusters().Operations(kadm.OpDescribe), "Group:sre")
	alice, mallory := oidctest.Person("alice@example.com", "sre"), oidctest.Person("mallory@example.com", "sre")
	const account, stale = "/access/account", "began in another browser"

	// Login CSRF: mallory sends alice the answer to her own login, before, during and after alice's.
	victim, attacker := newBrowser(n), newBrowser(n)
	bait := callbackOf(attacker, p, account, mallory)
	victim.Want(bait, "", http.StatusForbidden, stale)
	own := callbackOf(victim, p, account, alice)
	victim.Want(bait, "", http.StatusForbidden, stale)
	// Replay: alice's answer works in no other browser, and in hers only once.
	attacker.Want(own, "", http.StatusForbidden, stale)
	victim.Want(own, "", http.StatusOK, "You act as User:alice@example.com", "Role:staff", "Group:sre")
	victim.Want(bait, "", http.StatusOK, "Log out alice@example.com")
	victim.Want("/access/roles", "", http.StatusOK, "staff 1 member, 1 ACL Group:sre", "allow describe cluster")
	base, _ := url.Parse(victim.Base)
	cookies := victim.Client.Jar.Cookies(base)
	victim.Want("/logout", "x=", http.StatusOK, "log out of 127.0.0.1")
	victim.Want(own, "", http.StatusForbidden, stale)
	victim.Client.Jar.SetCookies(base, cookies)
	victim.Want(account, "", http.StatusOK, "Log in with", "!You act as")
	if got := p.Requests(); got != 1 {
		t.Errorf("the provider got %d requests for a token", got)
	}

	for _, next := range []string{"https://evil.example", "//evil.example", `/\evil.example`, "/\t/evil.example", "/" + strings.Repeat("a", 5000)} {
		b := newBrowser(n)
		if to := b.Hop(callbackOf(b, p, next, alice)).Header.Get("Location"); to != "/" {
			t.Errorf("a login with next=%.30q leads to %.30q", next, to)
		}
	}
	for text, claims := range map[string]oidctest.Claims{
		"User:admin, but that name belongs":          oidctest.Person("admin", "sre"),
		"User:ANONYMOUS, but that name belongs":      oidctest.Person("ANONYMOUS", "sre"),
		"no role or ACL in this cluster. Your group": oidctest.Person("stranger@example.com", "staff"),
		"does not accept":                            {"email": "alice@example.com", "email_verified": true, "groups": "sre", "aud": "other"},
	} {
		b := newBrowser(n)
		b.Want(callbackOf(b, p, "/", claims), "", http.StatusForbidden, text)
		b.Want("/topics", "", http.StatusOK, "Log in with", "!Topics")
	}
	newBrowser(n).LogIn("admin", "pencil")

	// The ID token expires, and the provider does not renew it. Checks allow for 30 s of clock skew.
	brief, b := oidctest.Person("bob@example.com", "sre"), newBrowser(n)
	brief["exp"] = time.Now().Unix() + 1
	p.Renew(brief)
	b.Want(callbackOf(b, p, account, brief), "", http.StatusOK, "You act as User:bob@example.com")
	p.Renew(nil)
	b.Await(account, "Log in with")

	// A session ends with the person's last role.
	b.Want(callbackOf(b, p, account, alice), "", http.StatusOK, "You act as")
	if err := roles.Delete(t.Context(), n.client, "staff"); err != nil {
		t.Fatal(err)
	}
	b.Want(account, "", http.StatusOK, "Log in with")
	if strings.Contains(n.logged.String(), oidctest.ClientSecret) {
		t.Error("the log has the client secret")
	}
}

// The audit log has failed logins at the provider, and the changes of roles. A group's role opens
// the audit log for reading, but never for writing.
func TestAuditLogHasRolesAndProviderLogins(t *testing.T) {
	t.Parallel()
	p, cfg := oidctest.New(t), testConfig(t.TempDir())
	withProvider(t, &cfg, p)
	n, ctx := openNode(t, cfg), t.Context()
	if err := roles.Create(ctx, n.client, "auditors"); err != nil {
		t.Fatal(err)
	}
	n.role("auditors", kadm.NewACLs().Allow("Role:auditors").Topics(cluster.AuditLogTopic).Operations(kadm.OpAll), "Group:sre")
	b := newBrowser(n)
	b.Want(callbackOf(b, p, "/", oidctest.Person("eve", "guests")), "", http.StatusForbidden, "no role or ACL")
	b.Want(callbackOf(b, p, "/topics", oidctest.Person("alice", "sre")), "", http.StatusOK, "Log out alice")
	b.Await("/audit?action=role", "role.add-member", "member=Group:sre")
	b.Want("/topics/__audit_log/messages/new", "value=forged", http.StatusBadRequest, "Only Tidewater itself")
	if err := roles.Delete(ctx, n.client, "auditors"); err != nil {
		t.Fatal(err)
	}
	const by = "User:ANONYMOUS kafka "
	testclient.AwaitEvents(t, n.client, "User:ANONYMOUS console user.login user eve denied", "User:alice console topic.produce topic __audit_log failed",
		by+"role.create role auditors success", by+"role.add-member role auditors success member=Group:sre",
		by+"acl.create acl Role:auditors on topic __audit_log success", by+"acl.delete acl Role:auditors on topic __audit_log success",
		by+"role.remove-member role auditors success member=Group:sre", by+"role.delete role auditors success")
}

// Every broker applies the roles of a person's groups: their rights and their denials.
func TestGroupsReachOtherBrokers(t *testing.T) {
	t.Parallel()
	p, cfgs := oidctest.New(t), threeOf(t, testConfig)
	for i := range cfgs {
		withProvider(t, &cfgs[i], p)
	}
	newSigner(t).between(cfgs)
	ns := openNodes(t, cfgs)
	first := ns.all[0]
	// Each broker has one partition, so two of them are not the console's broker.
	if _, err := first.admin.CreateTopic(t.Context(), 3, 1, nil, "t"); err != nil {
		t.Fatal(err)
	}
	first.role("staff", kadm.NewACLs().Allow("Role:staff").Topics("t").Operations(kadm.OpAll), "Group:sre")
	first.role("guests", kadm.NewACLs().Deny("Role:guests").Topics("t").Operations(kadm.OpDelete), "Group:contractors")
	first.role("own", kadm.NewACLs().Allow("User:bob").Topics("t").Operations(kadm.OpAll), "User:bob")
	until(t, "all brokers have the roles", func() error {
		for _, n := range ns.all {
			if len(n.controller.View().Rules().Roles()) < 3 {
				return fmt.Errorf("broker %d lacks some", n.cfg.NodeID)
			}
		}
		return nil
	})
	for partition := range int32(3) {
		first.fill("t", partition, 0, 2)
	}
	bob, alice := newBrowser(first), newBrowser(first)
	bob.Want(callbackOf(bob, p, "/topics", oidctest.Person("bob", "contractors")), "", http.StatusOK, "Log out bob")
	bob.Want("/topics/t/trim", "confirm=t", http.StatusForbidden, "deleted in 0 of 3 partitions")
	alice.Want(callbackOf(alice, p, "/topics", oidctest.Person("alice", "sre")), "", http.StatusOK, "Log out alice")
	alice.Await("/topics/t/messages", value(0, 1), value(1, 1), value(2, 1))
	alice.Want("/topics/t/trim", "confirm=t", http.StatusOK, "were deleted")
}

func TestSettingsOfTheProviderAreValidated(t *testing.T) {
	p := oidctest.New(t)
	for fault, change := range map[string]func(*Config){
		"console-oidc-issuer: \"http":     func(c *Config) { c.ConsoleOIDC.Issuer = "http://id.example" },
		"no effect without it":            func(c *Config) { c.ConsoleOIDC.Issuer = "" },
		"console-oidc-client-id":          func(c *Config) { c.ConsoleOIDC.ClientID = "" },
		"set only one":                    func(c *Config) { c.ConsoleOIDC.ClientSecret = "x" },
		"console-oidc-client-secret-file": func(c *Config) { c.ConsoleOIDC.ClientSecretFile += ".absent" },
		"sends browsers back":             func(c *Config) { c.ConsoleURL = "" },
		"only for loopback":               func(c *Config) { c.ConsoleURL = "http://console.example" },
		"uses the path /topics itself":    func(c *Config) { c.ConsoleURL = "https://console.example/topics" },
		"could do everything":             func(c *Config) { c.Authorization = false },
	} {
		cfg := testConfig(t.TempDir())
		withProvider(t, &cfg, p)
		if change(&cfg); !strings.Contains(fmt.Sprint(cfg.Validate()), fault) {
			t.Errorf("got %v, want %q", cfg.Validate(), fault)
		}
	}
}
