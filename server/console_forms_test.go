package server

import (
	"net/http"
	"slices"
	"strings"
	"testing"

	"tidewater/test/testclient"
)

// Each form needs its token and the visitor's own rights, makes its change, and is in the audit log
// without its secrets.
func TestConsoleFormsActAsTheVisitor(t *testing.T) {
	w := newSecretWorld(t)
	n := w.source(w.config(""))
	root := newBrowser(n)
	root.LogIn("admin", "admin's")
	// The audit log records only some refusals of one user in a minute, so two users take turns.
	root.Want("/access/set-user", "user=dora&password=letmein&repeated=letmein", http.StatusOK)
	const acl = "principal=User:carol&permission=allow&operation=describe+configs&resource=topic&name=sales&prefixed=on"
	for i, c := range []struct{ path, form, page, shows, action string }{
		{"/access/set-user", "user=carol&password=SECRET&repeated=SECRET", "/access", "carol SCRAM", "user.set-password"},
		{"/access/delete-user", "user=carol", "/access", "!carol", "user.delete-password"},
		{"/access/create-acl", acl, "/access/acls", "User:carol allow describe configs topic that begins with sales", "acl.create"},
		{"/access/delete-acl", acl, "/access/acls", "!carol", "acl.delete"},
		{"/access/set-quota", "user=carol&client-id=%3Cdefault%3E&quota=producer_byte_rate&limit=2000000", "/access/quotas", "each client-id", "quota.alter"},
		{"/access/delete-quota", "entity=user%3Dcarol&entity=client-id&quota=producer_byte_rate", "/access/quotas", "!carol", "quota.alter"},
		{"/topics/t/policy", "tidewater.policy.masks=iban:+remove", "/topics/t/policy", "iban: remove", "topic.alter-configs"},
		{"/schema/new", "subject=a%2Fb&language=AVRO&schema=%22long%22", "/schema/new?subject=a%2Fb", `"long"`, "subject.register-schema"},
		{"/schema/level?subject=a%2Fb", "compatibility=FULL", "/schema?subject=a%2Fb", "compatibility: full", "subject.set-config"},
		{"/schema/delete?subject=a%2Fb", "confirm=a%2Fb", "/schemas", "no schemas yet", "subject.delete"},
	} {
		reader, name := newBrowser(n), []string{"billing", "dora"}[i%2]
		reader.LogIn(name, "letmein")
		reader.Want(c.path, c.form, http.StatusForbidden)
		root.Want(c.path, c.form+"&token=guessed", http.StatusForbidden, "out of date")
		root.Want(c.path, c.form, http.StatusOK)
		root.Await(c.page, c.shows)
		until(t, "the events of "+c.path, func() error {
			events := testclient.AuditEvents(t, n.client)
			has := func(user, outcome string) bool {
				return slices.ContainsFunc(events, func(e string) bool {
					return strings.HasPrefix(e, "User:"+user+" console "+c.action+" ") && strings.Contains(e, outcome)
				})
			}
			return unless(has("admin", " success ") && has(name, " denied "), strings.Join(events, "\n"))
		})
	}

	root.Want("/access/set-user", "user=carol&password=SECRET&repeated=other", http.StatusBadRequest, "same password twice")
	root.Want("/access/delete-acl", "principal=User:billing&permission=any&operation=any&resource=any&name=t", http.StatusBadRequest, "User:billing allow")
	root.Want("/access/delete-acl", acl, http.StatusBadRequest, "no such ACL")
	root.Want("/schema/level?subject=", "compatibility=NONE", http.StatusBadRequest, "Enter a subject")
	root.Want("/schema/new", "subject=s&language=AVRO&schema=%7Btypo", http.StatusUnprocessableEntity, "Schema {typo")
	root.Want("/schema/new", "subject=s&references="+strings.Repeat("x", 200_000), http.StatusBadRequest, "references are too long")
	// A form from before the mask neither removes nor replaces it.
	root.Want("/topics/t/policy", "tidewater.policy.masks=", http.StatusBadRequest, "no change")
	root.Want("/topics/t/policy", "tidewater.policy.masks=pin:+remove", http.StatusBadRequest, "Somebody has changed", "pin: remove")
	root.Want("/topics/t/policy", "", http.StatusOK, "iban: remove")
}
