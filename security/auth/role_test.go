package auth

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
)

func onTopic(who Principal, p Permission, o Operation, topic string) ACL {
	return ACL{Resource: Topic, Pattern: Literal, Name: topic, Principal: who, Host: "*", Operation: o, Permission: p}
}

func TestRolesDecide(t *testing.T) {
	office := onTopic("Role:staff", Allow, Read, "plans")
	office.Host = "10.0.0.1"
	rules := NewRules([]ACL{
		Membership("staff", "Role:staff"), Membership("staff", "User:alice"), Membership("staff", "Group:sre"),
		onTopic("Role:staff", Allow, Write, "orders"), onTopic("Role:staff", Allow, Read, "cards"), office,
		Membership("guests", "Group:contractors"), Membership("guests", "User:carol"),
		onTopic("Role:guests", Deny, All, "cards"), onTopic("User:carol", Allow, Read, "cards"),
		Membership("staff", "User:dave"), onTopic("User:dave", Deny, Write, "orders"),
		Membership("all", Everybody), onTopic("Role:all", Allow, Read, "news"),
		// Rights on all users are no membership.
		{Resource: User, Pattern: Literal, Name: "*", Principal: "User:eve", Host: "*", Operation: All, Permission: Allow},
		{Resource: User, Pattern: Prefixed, Name: "Role", Principal: "User:eve", Host: "*", Operation: All, Permission: Allow},
	})
	z := &Authorizer{Rules: func() *Rules { return rules }}
	for _, c := range []struct {
		user   string
		groups []string
		o      Operation
		topic  string
		want   bool
	}{
		{"alice", nil, Write, "orders", true},
		{"alice", nil, Describe, "orders", true},
		{"alice", nil, Read, "orders", false},
		{"alice", nil, Read, "plans", false}, // from another host
		{"bob", []string{"sre"}, Read, "cards", true},
		{"bob", nil, Read, "cards", false},
		{"bob", nil, Read, "news", true},
		// A denial wins: of another role, of a role over the user's right, and of the user over a role's.
		{"bob", []string{"contractors", "sre"}, Read, "cards", false},
		{"carol", nil, Read, "cards", false},
		{"dave", nil, Write, "orders", false},
		// Names of users, groups and roles are not mistaken for each other.
		{"staff", nil, Write, "orders", false},
		{"Role:staff", nil, Write, "orders", false},
		{"sre", nil, Write, "orders", false},
		{"Group:sre", nil, Write, "orders", false},
		{"eve", []string{"staff", "Role:staff", "alice", "User:alice", "*"}, Write, "orders", false},
	} {
		who := &Client{Principal: UserPrincipal(c.user), Groups: c.groups, Host: "10.0.0.2"}
		if got := z.Allows(rules, who, c.o, Topic, c.topic); got != c.want {
			t.Errorf("%+v: got %v", c, got)
		}
		if c.o == Write && z.AllowsSome(rules, who, Write, Topic) != c.want {
			t.Errorf("%+v: AllowsSome differs", c)
		}
	}
	if !z.Names(&Client{Principal: "User:bob", Groups: []string{"sre"}}) || z.Names(&Client{Principal: "User:bob"}) || z.Names(&Client{Principal: Everybody}) {
		t.Error("Names counts the ACLs for all users, or misses a group")
	}
	var listed []string
	for _, r := range rules.Roles() {
		listed = append(listed, fmt.Sprint(r.Name, r.Members, len(r.ACLs)))
	}
	if want := []string{"all[User:*] 1", "guests[Group:contractors User:carol] 1", "staff[Group:sre User:alice User:dave] 3"}; !slices.Equal(listed, want) {
		t.Errorf("the roles are %q", listed)
	}
}

// Tools combine each operation with each resource. A refusal would leave half of their ACLs.
func TestACLMayNameAnOperationThatItsResourceLacks(t *testing.T) {
	a := onTopic("User:a", Allow, Write, "g")
	if a.Resource = Group; a.Validate() != nil {
		t.Errorf("Write on a group: %v", a.Validate())
	}
	if a.Operation = AnyOperation; a.Validate() == nil {
		t.Error("an ACL has the operation of a filter")
	}
}

func TestACLsOfRolesAreValidated(t *testing.T) {
	denied, local := Membership("r", "User:a"), Membership("r", "User:a")
	denied.Permission, local.Host = Deny, "10.0.0.1"
	for a, fault := range map[ACL]string{
		Membership("r", "Role:r"):           "",
		Membership("r", "Group:/a b"):       "",
		onTopic("Role:r", Deny, Read, "t"):  "",
		Membership("r", "Role:other"):       "another role",
		Membership("r", "Group:*"):          "no wildcard",
		Membership("r", "Group:"):           "want User:NAME or Group:NAME",
		Membership("r", "Team:a"):           "want User:NAME or Group:NAME",
		Membership("a b", "User:a"):         "letters",
		onTopic("Role:*", Deny, Read, "t"):  "letters",
		onTopic("Group:a", Deny, Read, "t"): "add-member",
		denied:                              "must be literal",
		local:                               "must be literal",
	} {
		if err := a.Validate(); fault == "" && err != nil || fault != "" && (!errors.Is(err, ErrInvalidACL) || !strings.Contains(err.Error(), fault)) {
			t.Errorf("%+v: %v, want %q", a, err, fault)
		}
	}
}

// A token's groups are read completely, or the login fails.
func TestGroupsOfTokens(t *testing.T) {
	for _, c := range []struct{ claims, name, want string }{
		{`{"groups": ["b", "a", "b"]}`, "groups", "[a b]"},
		{`{"groups": "a b"}`, "groups", "[a b]"},
		{`{}`, "groups", "[]"},
		{`{"realm_access": {"roles": ["a"]}}`, "realm_access.roles", "[a]"},
		{`{"https://example.com/groups": ["a"]}`, "https://example.com/groups", "[a]"},
		{`{"groups": ["a", 7]}`, "groups", "not a list of strings"},
		{`{"groups": {"a": true}}`, "groups", "not a list of strings"},
		{`{"_claim_names": {"groups": "src1"}}`, "groups", "only links"},
		{`{"groups": [` + strings.Repeat(`"a",`, groupsMax) + `"b"]}`, "groups", "fewer groups"},
		{`{"groups": "a` + strings.Repeat("a", groupsBytesMax) + `"}`, "groups", "fewer groups"},
	} {
		var claims map[string]any
		if err := json.Unmarshal([]byte(c.claims), &claims); err != nil {
			t.Fatal(err)
		}
		if got := fmt.Sprint(groupsOf(claims, c.name)); !strings.Contains(got, c.want) || strings.HasPrefix(c.want, "[") != strings.HasSuffix(got, "<nil>") {
			t.Errorf("%.60s: got %.200s, want %s", c.claims, got, c.want)
		}
	}
}
