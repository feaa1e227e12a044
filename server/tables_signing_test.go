package server

import (
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"

	"tidewater/test/testclient"
)

// signing returns the request that signs a method on a file of a table, and its body.
func (u catalogUser) signing(table, method string) (request, body string) {
	u.t.Helper()
	var loaded struct {
		Metadata struct{ Location string }
		Config   map[string]string
	}
	path := "namespaces/topics/tables/" + table
	if err := json.Unmarshal([]byte(u.want("GET "+path, "", 200, "")), &loaded); err != nil {
		u.t.Fatal(err)
	}
	file := strings.Replace(loaded.Metadata.Location, "s3:/", loaded.Config["s3.endpoint"], 1) + "/data/x"
	return "POST " + path + "/sign", fmt.Sprintf(`{"method":%q,"uri":%q}`, method, file)
}

// The ACLs of a topic decide which requests for the files of its table are signed.
func TestSigningFollowsTheACLs(t *testing.T) {
	n := newSecuredTables(t, func(c *Config) { c.CatalogCredentials = []string{"sign"} })
	admin, alice := n.catalogUser("admin", "first secret"), n.catalogUser("alice", "pencil")
	hers, read := alice.signing("hers", "GET")
	_, write := alice.signing("hers", "PUT")
	theirs, readTheirs := admin.signing("theirs", "GET")
	alice.want(hers, read, 200, "Signature=")
	n.allow("hers", kadm.OpWrite)
	alice.want(hers, write, 403, "may only read")
	alice.want(hers, readTheirs, 403, "not in the table's folder")
	alice.want(theirs, readTheirs, 403, "needs an ACL")
	n.allow("hers", kadm.OpAlter)
	alice.want(hers, write, 200, "Signature=")
	alice.want(hers, read, 200, "Signature=")
	var events []string
	for _, line := range testclient.AuditEvents(t, n.client) {
		if rest, ok := strings.CutPrefix(line, "User:alice catalog table.access table topics."); ok {
			events = append(events, regexp.MustCompile(`folder=\S+/topics/hers-\w+ `).ReplaceAllString(rest, ""))
		}
	}
	const way = "method=remote-signing"
	if want := []string{"hers success " + way + " write=false", "hers denied " + way + " Forbidden", "hers denied " + way + " Forbidden",
		"theirs denied " + way + " Forbidden", "hers success " + way + " write=true"}; !slices.Equal(events, want) {
		t.Errorf("the audit log has %q, want %q", events, want)
	}
	if got := fmt.Sprint(n.tables.Metrics().Samples("catalog_signatures_total")); got != "[{3 [granted]} {2 [refused]} {0 [failed]}]" {
		t.Errorf("the metric has %s", got)
	}
	n.password("alice", "another")
	alice.want(hers, read, 401, "")
}

// A read replica signs reads, and no writes, although its key may write.
func TestReplicaSignsOnlyReads(t *testing.T) {
	w := newWorld(t)
	source := openNode(t, w.config())
	source.topic("t", 1, withTable())
	source.fill("t", 0, 0, 1)
	source.freshen("t")
	source.untilMetadataHas("t")
	cfg := w.replicaConfig()
	cfg.CatalogCredentials = []string{"sign"}
	engine := openNode(t, cfg).catalogUser()
	request, read := engine.signing("t", "GET")
	_, write := engine.signing("t", "PUT")
	engine.want(request, read, 200, "Signature=")
	engine.want(request, write, 403, "may only read")
}

// The development store has no STS. The status of a source and of its replica says so.
func TestFailingSTSIsAProblem(t *testing.T) {
	w := newWorld(t)
	cfg, replica := w.config(), w.replicaConfig()
	cfg.CatalogCredentials, replica.CatalogCredentials = []string{"sts"}, []string{"sts"}
	source := openNode(t, cfg)
	source.topic("t", 1, withTable())
	source.fill("t", 0, 0, 1)
	source.freshen("t")
	source.untilMetadataHas("t")
	for _, n := range []*node{source, openNode(t, replica)} {
		n.catalogUser().want("GET namespaces/topics/tables/t/credentials", "", 503, "STS at")
		n.wantTableProblem("engines get no new keys for tables")
	}
}
