package link

import (
	"reflect"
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
