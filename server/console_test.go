package server

import (
	"cmp"
	"fmt"
	"net/http"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"

	"tidewater/test/testclient"
)

// Other sites can neither read the console nor post to it, but may link to it.
func TestConsoleRefusesOtherSites(t *testing.T) {
	t.Parallel()
	cfg := testConfig(t.TempDir())
	cfg.AdminAddr, cfg.ConsoleAllowRemote, cfg.HTTPHosts = "0.0.0.0:0", true, []string{"console.example"}
	n := openNode(t, cfg)
	b := newBrowser(n)
	b.Want("/", "", http.StatusOK, "Everything works", "There are no topics yet")
	link := []string{"Sec-Fetch-Site: cross-site", "Sec-Fetch-Mode: navigate", "Sec-Fetch-Dest: document"}
	for _, c := range []struct {
		path, form string
		headers    []string
		status     int
	}{
		{"/topics", "", []string{"Host: evil.example"}, http.StatusForbidden},
		{"/topics", "", []string{"Host: console.example"}, http.StatusOK},
		{"/health/live", "", []string{"Host: evil.example"}, http.StatusOK},
		{"/metrics", "", []string{"Host: evil.example"}, http.StatusOK},
		{"/topics", "", []string{"Origin: http://evil.example"}, http.StatusForbidden},
		{"/topics", "", []string{"Sec-Fetch-Site: same-site"}, http.StatusForbidden},
		{"/topics", "", link, http.StatusOK},
		{"/create-topic", "name=evil", link, http.StatusForbidden},
		{"/create-topic", "name=evil", []string{"Origin: http://evil.example"}, http.StatusForbidden},
		{"/create-topic", "name=evil&token=guessed", nil, http.StatusForbidden},
		{"/create-topic?name=evil", "", nil, http.StatusOK},
		{"/v1/cluster", "", nil, http.StatusForbidden}, // the option opens only the console
	} {
		if status, page := b.Do(c.path, c.form, c.headers...); status != c.status {
			t.Errorf("%s %q with %q: status %d, want %d: %s", c.path, c.form, c.headers, status, c.status, page)
		}
	}
	if n.controller.View().TopicByName("evil") != nil {
		t.Error("another site has created a topic")
	}
	b.Want("/brokers", "", http.StatusOK, "admin-addr 0.0.0.0:0")
	b.Want("/bucket", "", http.StatusOK, "has no bucket")
	b.Want("/tables", "", http.StatusOK, "writes no tables")
}

// A user sees and changes only what the ACLs allow, until the password changes.
func TestConsoleFollowsACLs(t *testing.T) {
	w := newSecretWorld(t)
	n := w.source(w.config(""))
	n.topic("secret-rows", 1, withTable())
	until(t, "commit", func() error { return n.commitOffset("secret-group", "other", 1) })

	b := newBrowser(n)
	b.Want("/topics", "", http.StatusOK, "Log in", "!Topics")
	b.Want("/topics/t/delete", "confirm=t", http.StatusOK, "Log in")
	b.Want("/login", "user=billing&password=wrong", http.StatusForbidden, "password is wrong")
	b.LogIn("billing", "letmein")
	for _, path := range []string{"/", "/topics", "/groups", "/tables", "/find?q=", "/topics/t/partitions", "/topics/t/groups",
		"/sql?topic=secret-rows&sql=SELECT+*+FROM+%22secret-rows%22"} {
		b.Want(path, "", http.StatusOK, "! other ", "!secret", "!Everything works")
	}
	for _, path := range []string{
		"/topics/other/partitions", "/topics/absent/partitions", "/topics/other/settings", "/topics/secret-rows/table",
		"/topics/secret-rows/table/query?sql=SELECT+*+FROM+t", "/topics/secret-rows/table/files", "/group?id=secret-group",
		"/group/reset?id=secret-group", "/brokers", "/bucket", "/schemas", "/schema?subject=s", "/access", "/access/acls", "/access/quotas",
		"/schema/check?subject=s", "/transactions/producers?topic=other",
	} {
		b.Want(path, "", http.StatusForbidden, "ACL")
	}
	for path, form := range map[string]string{
		"/schema/check?subject=s": "schema=1", "/create-topic": "name=mine", "/topics/t/delete": "confirm=t",
		"/topics/t/trim": "confirm=t", "/topics/t/settings": "property=retention.ms&value=1",
		"/group/reset": "id=secret-group&target=t+0+0",
	} {
		b.Want(path, form, http.StatusForbidden)
	}
	n.mustHold("t", 0, 3)

	root := newBrowser(n)
	root.LogIn("admin", "admin's")
	root.Want("/access/acls", "", http.StatusOK, "User:billing")
	root.Want("/access", "", http.StatusOK, "billing SCRAM-SHA-512", "!Kerberos")
	if _, err := n.admin.AlterUserSCRAMs(t.Context(), nil,
		[]kadm.UpsertSCRAM{{User: "billing", Mechanism: kadm.ScramSha512, Iterations: 4096, Password: "new"}}); err != nil {
		t.Fatal(err)
	}
	b.Await("/topics", "Log in")
}

// A console shows and changes what other brokers lead, and names a broker that is down.
func TestConsoleOfThreeBrokers(t *testing.T) {
	t.Parallel()
	cfgs := threeOf(t, testConfig)
	for i := range cfgs {
		cfgs[i].Authorization, cfgs[i].AllowWithoutACL, cfgs[i].SuperUsers = true, true, []string{"User:ANONYMOUS"}
	}
	newSigner(t).between(cfgs)
	cfgs[0].AdminAddr, cfgs[0].SASLUsersFile = "127.0.0.1:0", writeToken(t, "alice:pencil\n")
	ns := openNodes(t, cfgs)
	first := ns.all[0]
	ns.topic(0, "t", 3, nil)
	for p := range int32(3) {
		first.fill("t", p, 0, 10)
	}
	// With one replica on each broker, one of these partitions loses its leader for good.
	if _, err := first.admin.CreateTopic(t.Context(), 3, 1, nil, "lone"); err != nil {
		t.Fatal(err)
	}
	until(t, "commit", func() error {
		return cmp.Or(first.commitOffset("g", "t", 1, 2, 3), first.commitOffset("g", "lone", 0, 0, 0))
	})
	b := newBrowser(first)
	b.LogIn("alice", "pencil")
	b.Await("/group?id=g", "a lag of 24 records", "!does not answer")
	until(t, "all leaders trim", func() error {
		status, page := b.Do("/topics/t/trim", "confirm=t")
		return testclient.Shows(status, page, http.StatusOK, "were deleted")
	})
	b.Await("/topics/t/partitions", "Offsets 0", "!No leader")

	// The other brokers apply alice's ACLs, not those of a client without a login.
	if _, err := first.admin.CreateACLs(t.Context(),
		kadm.NewACLs().Allow("User:alice").Topics("lone").ResourcePatternType(kadm.ACLPatternLiteral).Operations(kadm.OpDescribe)); err != nil {
		t.Fatal(err)
	}
	until(t, "all brokers have the ACL", func() error {
		for _, n := range ns.all {
			if len(n.controller.View().Rules().All()) == 0 {
				return fmt.Errorf("broker %d lacks it", n.cfg.NodeID)
			}
		}
		return nil
	})
	b.Want("/topics/lone/trim", "confirm=lone", http.StatusForbidden, "deleted in 0 of 3 partitions")

	ns.all[2].close()
	b.Await("/", "Some data is not available", "Broker 3 is down", "Broker 3 does not answer")
	b.Await("/group?id=g", "of lone cannot be read because it has no leader", "up to date")
	b.Await("/topics/lone/partitions", "of lone cannot be written or read because it lacks broker 3")
	b.Await("/groups", " g ≥ 0 unknown")
	b.Await("/topics", "no leader", "replica missing")
	b.Await("/brokers", "offline")
}
