package main

import (
	"strings"
	"testing"
)

// A role goes through its life with the commands, and the mistakes on the way are named.
func TestRoleCommands(t *testing.T) {
	t.Parallel()
	bs := newBrokers(t, 1, 1)
	bs.keys[0]["authorization"], bs.keys[0]["super-users"] = true, "User:ANONYMOUS"
	bs.keys[0]["rpc-addr"], bs.keys[0]["seeds"] = nil, nil // with ACLs, they would require TLS
	bs.start(0)
	args := func(line string) []string { return append(strings.Fields(line), bs.kafka()) }
	shows := func(line, want string) {
		t.Helper()
		if got := strings.Join(strings.Fields(must(t, "", args(line)...)), " "); got != want {
			t.Errorf("%s prints %q, want %q", line, got, want)
		}
	}
	shows("role create analysts", "")
	refused(t, args("role create analysts"), "exists")
	refused(t, args("role grant analyst --operation read --topic t"), "no role", "role create")
	shows("role grant analysts --operation read --topic-prefix shop. --group g", "")
	shows("role grant analysts --deny --operation all --topic shop.cards", "")
	shows("role add-member analysts alice bob Group:data", "")
	refused(t, args("role add-member analysts carol Role:admins"), "another role")
	refused(t, args("role remove-member analysts alice carol"), "User:carol is not a member")
	shows("role remove-member analysts bob", "")
	shows("role revoke analysts --operation read --group g", "")
	shows("role describe analysts", "Member Group:data User:alice Permission Operation Resource Pattern Name Host "+
		"ALLOW READ TOPIC PREFIXED shop. * DENY ALL TOPIC LITERAL shop.cards *")
	shows("role list --format json", `{"acls":2,"members":2,"role":"analysts"}`)
	shows("acl allow alice --operation read --topic own", "")
	shows("role delete analysts", "")
	shows("acl list", "Principal Permission Operation Resource Pattern Name Host User:alice ALLOW READ TOPIC LITERAL own *")
}
