package auth

import (
	"strings"
	"testing"
)

// acl reads "allow read topic t*|literal alice host": the pattern is prefixed
// when the name ends with "…".
func acl(t *testing.T, text string) ACL {
	t.Helper()
	f := strings.Fields(text)
	a := ACL{Permission: Allow, Pattern: Literal, Name: f[3], Principal: UserPrincipal(f[4]), Host: "*"}
	if f[0] == "deny" {
		a.Permission = Deny
	}
	a.Operation = map[string]Operation{"all": All, "read": Read, "write": Write, "create": Create, "delete": Delete, "alter": Alter, "describe": Describe,
		"alterconfigs": AlterConfigs, "describeconfigs": DescribeConfigs}[f[1]]
	a.Resource = map[string]ResourceType{"topic": Topic, "group": Group, "cluster": Cluster}[f[2]]
	if name, ok := strings.CutSuffix(a.Name, "…"); ok {
		a.Name, a.Pattern = name, Prefixed
	}
	if len(f) > 5 {
		a.Host = f[5]
	}
	if err := a.Validate(); err != nil {
		t.Fatalf("%s: %v", text, err)
	}
	return a
}

// Shows Kafka's rules: a denial wins, what lets somebody act lets them describe,
// names are meant as they stand, by prefix or all, principals and hosts too.
func TestRulesAreKafkas(t *testing.T) {
	for _, c := range []struct {
		acls      string // separated by ";"
		operation Operation
		topic     string
		want      bool
	}{
		{"", Read, "t", false},
		{"allow read topic t alice", Read, "t", true},
		{"allow read topic t alice", Read, "tt", false},
		{"allow read topic t alice", Write, "t", false},
		{"allow read group t alice", Read, "t", false},
		{"allow read topic t bob", Read, "t", false},
		{"allow read topic t *", Read, "t", true},
		{"allow read topic * alice", Read, "t", true},
		{"allow read topic t… alice", Read, "t", true},
		{"allow read topic t… alice", Read, "tt", true},
		{"allow read topic tt… alice", Read, "t", false},
		{"allow read topic t alice 10.0.0.1", Read, "t", true},
		{"allow read topic t alice 10.0.0.2", Read, "t", false},
		{"allow all topic t alice", Delete, "t", true},

		{"allow read topic t alice; deny read topic t alice", Read, "t", false},
		{"allow read topic t alice; deny all topic t… *", Read, "t", false},
		{"allow read topic t alice; deny read topic * alice", Read, "t", false},
		{"allow read topic t alice; deny read topic t alice 10.0.0.2", Read, "t", true},
		{"allow all topic t alice; deny write topic t alice", Read, "t", true},

		{"allow read topic t alice", Describe, "t", true},
		{"allow write topic t alice", Describe, "t", true},
		{"allow delete topic t alice", Describe, "t", true},
		{"allow alter topic t alice", Describe, "t", true},
		{"allow create topic t alice", Describe, "t", false},
		{"allow alterconfigs topic t alice", DescribeConfigs, "t", true},
		{"allow alterconfigs topic t alice", Describe, "t", false},
		{"allow describe topic t alice; deny read topic t alice", Describe, "t", true},
		{"allow read topic t alice; deny describe topic t alice", Describe, "t", false},
		{"allow read topic t alice; deny describe topic t alice", Read, "t", true},
	} {
		var acls []ACL
		for _, one := range strings.Split(c.acls, ";") {
			if strings.TrimSpace(one) != "" {
				acls = append(acls, acl(t, one))
			}
		}
		z := &Authorizer{SuperUsers: map[Principal]bool{"User:root": true}}
		rules, alice := NewRules(acls), &Client{Principal: "User:alice", Host: "10.0.0.1"}
		if got := z.Allows(rules, alice, c.operation, Topic, c.topic); got != c.want {
			t.Errorf("%q: operation %d on %s: %v, want %v", c.acls, c.operation, c.topic, got, c.want)
		}
		if !z.Allows(rules, &Client{Principal: "User:root", Host: "10.0.0.1"}, c.operation, Topic, c.topic) {
			t.Errorf("%q: a super user may not", c.acls)
		}
		// Where no ACL is needed one that is about the topic takes the others' leave.
		z.AllowWithoutACL = true
		about := false
		for i := range acls {
			about = about || acls[i].Resource == Topic && acls[i].covers(c.topic)
		}
		if got := z.Allows(rules, alice, c.operation, Topic, c.topic); got != (c.want || !about) {
			t.Errorf("%q: without the need of an ACL %v", c.acls, got)
		}
	}
}

// Shows that delegation tokens of others always need an ACL.
func TestTokensAreNeverOpen(t *testing.T) {
	z := &Authorizer{AllowWithoutACL: true}
	bob := &Client{Principal: "User:bob"}
	if rules := NewRules(nil); z.Allows(rules, bob, CreateTokens, User, "User:admin") || z.Allows(rules, bob, Describe, DelegationToken, "id") {
		t.Error("without an ACL bob is the administrator")
	}
	rules := NewRules([]ACL{{Resource: User, Pattern: Literal, Name: "User:alice", Principal: "User:bob",
		Host: "*", Operation: CreateTokens, Permission: Allow}})
	if !z.Allows(rules, bob, CreateTokens, User, "User:alice") {
		t.Error("an ACL has no effect")
	}
}

// Shows when somebody may write to some topic, whichever it is.
func TestSomeTopicIsAllowed(t *testing.T) {
	for text, want := range map[string]bool{
		"allow read topic t alice":                                     false,
		"allow write topic t alice":                                    true,
		"allow write topic t alice; deny write topic t alice":          false,
		"allow write topic t alice; deny write topic * alice":          false,
		"allow write topic t… alice; deny write topic t alice":         true,
		"allow write topic tt… alice; deny write topic t… alice":       false,
		"allow write topic * alice; deny write topic t… alice":         true,
		"allow write topic t alice; deny write topic t alice 10.9.9.9": true,
	} {
		var acls []ACL
		for _, one := range strings.Split(text, ";") {
			acls = append(acls, acl(t, one))
		}
		if got := new(Authorizer).AllowsSome(NewRules(acls), &Client{Principal: "User:alice", Host: "10.0.0.1"}, Write, Topic); got != want {
			t.Errorf("%q: %v", text, got)
		}
	}
}

// Shows what the filters of DescribeAcls and DeleteAcls choose.
func TestFiltersChoose(t *testing.T) {
	rules := NewRules([]ACL{acl(t, "allow read topic tide alice"), acl(t, "allow read topic ti… alice"), acl(t, "deny write topic * bob"),
		acl(t, "allow read group tide alice 10.0.0.1")})
	name, who, host := "tide", "User:alice", "10.0.0.1"
	anything := Filter{Resource: AnyResource, Pattern: AnyPattern, Operation: AnyOperation, Permission: AnyPermission}
	for what, c := range map[string]struct {
		change func(*Filter)
		want   int
	}{
		"everything":              {func(*Filter) {}, 4},
		"topics":                  {func(f *Filter) { f.Resource = Topic }, 3},
		"literal":                 {func(f *Filter) { f.Pattern = Literal }, 3},
		"the name":                {func(f *Filter) { f.Name = &name }, 2},
		"what holds for the name": {func(f *Filter) { f.Pattern, f.Name = Match, &name }, 4},
		"alice's":                 {func(f *Filter) { f.Principal = &who }, 3},
		"a host's":                {func(f *Filter) { f.Host = &host }, 1},
		"writes":                  {func(f *Filter) { f.Operation = Write }, 1},
		"denials":                 {func(f *Filter) { f.Permission = Deny }, 1},
	} {
		f := anything
		c.change(&f)
		if got := rules.Find(&f); len(got) != c.want {
			t.Errorf("%s: %v, want %d", what, got, c.want)
		}
	}
}

// Shows that what could never hold is no ACL.
func TestSenselessACLs(t *testing.T) {
	good := acl(t, "allow read topic t alice")
	for what, change := range map[string]func(*ACL){
		"no name":             func(a *ACL) { a.Name = "" },
		"a filter's pattern":  func(a *ACL) { a.Pattern = Match },
		"a filter's resource": func(a *ACL) { a.Resource = AnyResource },
		"another cluster":     func(a *ACL) { a.Resource, a.Operation = Cluster, Alter },
		"no user":             func(a *ACL) { a.Principal = "alice" },
		"a host's name":       func(a *ACL) { a.Host = "example.com" },
		"no permission":       func(a *ACL) { a.Permission = AnyPermission },
	} {
		a := good
		if change(&a); a.Validate() == nil {
			t.Errorf("%s: %+v is taken", what, a)
		}
	}
}

// Addresses are compared by what they are, however somebody wrote them: Kafka's tools write IPv6
// addresses in full.
func TestAddressesHaveManyForms(t *testing.T) {
	for host, client := range map[string]string{
		"0:0:0:0:0:0:0:1": "::1", "::1": "::1", "2001:DB8::A": "2001:db8::a", "2001:0db8:0:0:0:0:0:a": "2001:db8::a",
		"::ffff:10.0.0.1": "10.0.0.1", "fe80::1%eth0": "fe80::1",
	} {
		deny := ACL{Resource: Topic, Pattern: Literal, Name: "t", Principal: "User:a", Host: host, Operation: All, Permission: Deny}
		if err := deny.Validate(); err != nil {
			t.Fatal(err)
		}
		allow := deny
		allow.Host, allow.Permission = "*", Allow
		rules := NewRules([]ACL{allow, deny})
		if (&Authorizer{}).Allows(rules, &Client{Principal: "User:a", Host: client}, Read, Topic, "t") {
			t.Errorf("%s is denied, and %s may read", host, client)
		}
		for _, form := range []string{host, client} {
			f := Filter{Resource: AnyResource, Pattern: AnyPattern, Host: &form, Operation: AnyOperation, Permission: AnyPermission}
			if found := rules.Find(&f); len(found) != 1 || found[0].Host != client {
				t.Errorf("%s finds %+v", form, found)
			}
		}
	}
}
