package link

import (
	"reflect"
	"slices"
	"testing"

	"tidewater/broker/cluster"
	"tidewater/security/auth"
)

func TestACLsAreNarrowedToMirrorTopics(t *testing.T) {
	read := func(pattern auth.Pattern, name string) auth.ACL {
		return auth.ACL{Resource: auth.Topic, Pattern: pattern, Name: name, Principal: "User:a", Host: "*", Operation: auth.Read, Permission: auth.Allow}
	}
	mirrors := []*cluster.Mirror{{Name: "a.1"}, {Name: "b"}, {Name: "moved", State: cluster.MirrorCutOver}}
	here := []auth.ACL{read(auth.Literal, "b"), read(auth.Literal, "moved"), read(auth.Literal, "local")}
	denial := read(auth.Literal, "*")
	denial.Principal, denial.Permission = "Group:interns", auth.Deny
	onlyB, noOperation := denial, read(auth.Literal, "*")
	onlyB.Name, noOperation.Permission, noOperation.Operation = "b", auth.Deny, 99
	add, remove := cluster.AlterACLs{Add: []auth.ACL{read(auth.Literal, "a.1")}}, cluster.AlterACLs{Remove: here[:1]}
	for _, c := range []struct {
		theirs []auth.ACL
		want   []cluster.AlterACLs
	}{
		{[]auth.ACL{read(auth.Prefixed, "a."), read(auth.Literal, "other")}, []cluster.AlterACLs{add, remove}},
		{[]auth.ACL{read(auth.Literal, "*")}, []cluster.AlterACLs{add}},
		{[]auth.ACL{read(auth.Prefixed, "a."), denial}, []cluster.AlterACLs{remove}},
		{[]auth.ACL{read(auth.Literal, "*"), onlyB}, []cluster.AlterACLs{add, remove}},
		{[]auth.ACL{read(auth.Literal, "*"), noOperation}, []cluster.AlterACLs{add}},
		{here[:1], nil},
	} {
		if plan, err := planACLs(c.theirs, mirrors, here, here[:2]); err != nil || !reflect.DeepEqual(plan.changes, c.want) {
			t.Errorf("%v: got %v, want %v; %v", c.theirs, plan.changes, c.want, err)
		}
	}
}

func TestRightsAreWithdrawnAboveTheLimit(t *testing.T) {
	read := func(who auth.Principal, p auth.Permission) auth.ACL {
		return auth.ACL{Resource: auth.Topic, Pattern: auth.Literal, Name: "topic", Principal: who, Host: "*", Operation: auth.Read, Permission: p}
	}
	copied := []auth.ACL{read("User:kept", auth.Allow), read("User:revoked", auth.Allow)}
	prefix, denial := copied[0], read("User:denied", auth.Deny)
	prefix.Pattern, prefix.Name = auth.Prefixed, "to"
	for many, want := range map[auth.Permission][]cluster.AlterACLs{
		auth.Allow: {{Add: []auth.ACL{denial}}, {Remove: copied[1:]}},
		auth.Deny:  {{Remove: copied}},
	} {
		theirs := append(slices.Repeat([]auth.ACL{read("User:new", many)}, withDenialsMax), prefix, denial)
		if plan, err := planACLs(theirs, []*cluster.Mirror{{Name: "topic"}}, copied, copied); err == nil || !reflect.DeepEqual(plan.changes, want) {
			t.Errorf("%v: got %v, want %v; %v", many, plan.changes, want, err)
		}
	}
}
