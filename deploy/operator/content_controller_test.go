package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"

	meta "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/yaml"
)

// answers is an admin API that has one answer for all requests. Without one, they time out.
type answers struct {
	body     string
	requests int
}

func (a *answers) RoundTrip(*http.Request) (*http.Response, error) {
	if a.requests++; a.body == "" {
		return nil, context.DeadlineExceeded
	}
	return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(strings.NewReader(a.body))}, nil
}

func newSession(t *testing.T, a *answers) *session {
	p := newReconciler(t, "", "")
	return &session{operator: p.operator, cluster: "main", admin: &admin{release: p.release, http: &http.Client{Transport: a}}}
}

func (s *session) addTopic(t *testing.T, name string, adopt bool) *Topic {
	r := &Topic{ObjectMeta: meta.ObjectMeta{Name: name}, Spec: TopicSpec{Content: Content{Cluster: "main", Adopt: adopt}, WhenDeleted: policyDelete}}
	check(t, s.Create(t.Context(), r))
	return r
}

// A resource gets a topic that exists only if it adopts it. All of them need one request.
func TestOnlyAdoptTakesOver(t *testing.T) {
	a := &answers{body: `[{"topic": "adopted"}, {"topic": "taken"}]`}
	s, applied := newSession(t, a), ""
	s.addTopic(t, "adopted", true)
	s.addTopic(t, "fresh", false)
	s.addTopic(t, "taken", false)
	_, err := syncAll(t.Context(), s, handlers[TopicSpec]{exists: s.topicExists, apply: func(_ context.Context, name string, _ *Topic) error {
		applied += name + " "
		return nil
	}})
	check(t, err)
	var list List[TopicSpec]
	check(t, s.List(t.Context(), &list))
	taken := list.Items[2]
	if applied != "adopted fresh " || a.requests != 1 || len(taken.Finalizers) > 0 || taken.Status.Conditions[0].Reason != "Exists" {
		t.Errorf("applied %s with %d requests; %+v", applied, a.requests, taken)
	}
}

// A resource deletes nothing that it has not made: not after a refusal, and not because its
// manifest has a finalizer.
func TestOnlyTheOwnerDeletes(t *testing.T) {
	s, deleted := newSession(t, &answers{body: "[]"}), ""
	h := handlers[TopicSpec]{
		exists: s.topicExists,
		apply: func(_ context.Context, name string, _ *Topic) error {
			if name == "refused" {
				return blocked("Refused", "too many replicas")
			}
			return nil
		},
		delete: func(_ context.Context, name string) error { deleted += name; return nil },
	}
	all := []*Topic{s.addTopic(t, "made", false), s.addTopic(t, "refused", false)}
	_, err := syncAll(t.Context(), s, h)
	exported := s.addTopic(t, "exported", false)
	check(t, errors.Join(err, setFinalizer(t.Context(), s.operator, exported, true)))
	for _, r := range append(all, exported) {
		check(t, s.Delete(t.Context(), r))
	}
	_, err = syncAll(t.Context(), s, h)
	var left List[TopicSpec]
	if check(t, errors.Join(err, s.List(t.Context(), &left))); deleted != "made" || len(left.Items) > 0 {
		t.Errorf("deleted %q, and %d resources are left", deleted, len(left.Items))
	}
}

// A pass gives up a broker that does not answer, and leaves the other resources ready.
func TestSilentBrokerEndsAPass(t *testing.T) {
	a := &answers{}
	s := newSession(t, a)
	for n := range 10 {
		r := s.addTopic(t, fmt.Sprint("topic-", n), false)
		r.Status.Owner = true
		setCondition(t.Context(), s.operator, r, "Ready", nil)
		check(t, s.Status().Update(t.Context(), r))
	}
	_, err := syncAll(t.Context(), s, handlers[TopicSpec]{apply: s.applyTopic})
	check(t, err)
	var list List[TopicSpec]
	check(t, s.List(t.Context(), &list))
	failed := slices.DeleteFunc(list.Items, func(r Topic) bool { return r.Status.Conditions[0].Reason == "Ready" })
	if a.requests != unansweredMax || len(failed) != unansweredMax {
		t.Errorf("%d requests, and %d resources are not ready", a.requests, len(failed))
	}
}

func TestTopicStaysTieredWithoutItsTable(t *testing.T) {
	r := &Topic{Status: Status{Properties: []string{tieredProperty}}}
	err := newSession(t, &answers{body: `[{"topic": "orders"}]`}).applyTopic(t.Context(), "orders", r)
	if !strings.Contains(fmt.Sprint(err), "set tiered to true") {
		t.Error(err)
	}
}

// No ACL gives rights on a super user, also if only the running brokers have that user.
func TestNoACLCoversASuperUser(t *testing.T) {
	reserved, err := newSession(t, &answers{body: `{"super-users": "[User:admin,User:ops]"}`}).superUsers(t.Context())
	check(t, err)
	for _, c := range []struct {
		acl     ACL
		refused bool
	}{
		{ACL{Name: "User:admin"}, true}, {ACL{Name: "User:ops"}, true}, {ACL{Name: "*"}, true}, {ACL{Name: "User:o", Prefix: true}, true},
		{ACL{Name: "U", Prefix: true}, true}, {ACL{Name: "User:o"}, false}, {ACL{Name: "User:shop", Prefix: true}, false}, {ACL{Name: "*", Deny: true}, false},
	} {
		c.acl.Resource, c.acl.Operations = "User", []string{"CreateTokens"}
		if _, err := (UserSpec{ACLs: []ACL{c.acl}}).rules(reserved); (err != nil) != c.refused {
			t.Errorf("%+v: %v", c.acl, err)
		}
	}
}

// No User gets a right that leads to a super user, unless the Cluster names it.
func TestOnlyAdministratorsEscalate(t *testing.T) {
	rules := func(spec string) map[rule]bool {
		var user UserSpec
		check(t, yaml.Unmarshal([]byte("{"+spec+"}"), &user))
		all, err := user.rules(nil)
		check(t, err)
		return all
	}
	const alter = "acls: [{resource: Cluster, operations: [Alter]}]"
	s := &session{administrators: []string{"boss"}, access: access{
		reserved: []string{"admin"},
		acls: map[string]map[rule]bool{
			"Role:admins": rules(alter), "User:grace": rules("roles: [admins]"),
			"Role:readers": rules(`roles: [readers], acls: [{resource: Topic, name: "*", operations: [All]}]`),
		},
		tokens: map[string][]string{"renews-admin": {"admin"}, "renews-grace": {"grace"}, "ada": {"shop"}},
	}}
	for spec, refused := range map[string]bool{
		alter: true,
		`acls: [{resource: Cluster, name: "*", operations: [All]}]`:                            true,
		"acls: [{resource: Cluster, name: k, prefix: true, operations: [Describe, Alter]}]":    true,
		`acls: [{resource: User, name: "User:grace", operations: [CreateTokens]}]`:             true,
		`acls: [{resource: User, name: "User:g", prefix: true, operations: [DescribeTokens]}]`: true,
		`acls: [{resource: DelegationToken, name: "*", operations: [Describe]}]`:               true,
		`acls: [{resource: User, name: "Role:admins", operations: [All]}]`:                     true,
		"roles: [readers, admins]": true,
		"roles: [readers]":         false,
		"acls: [{resource: Cluster, operations: [All], deny: true}]":                     false,
		"acls: [{resource: Cluster, operations: [Describe, Create, IdempotentWrite]}]":   false,
		`acls: [{resource: User, name: "Transform:a", prefix: true, operations: [All]}]`: false,
	} {
		if err := s.checkRights("ada", rules(spec)); (err != nil) != refused {
			t.Errorf("%s: %v", spec, err)
		}
		check(t, s.checkRights("boss", rules(spec)))
	}
	for _, name := range []string{"renews-admin", "renews-grace"} {
		if s.checkRights(name, nil) == nil {
			t.Errorf("%s may read the token of an administrator", name)
		}
	}
}

// A pass leaves new resources above its limit to the next one, which begins with removals again.
func TestPassLimitsItsChanges(t *testing.T) {
	s := newSession(t, &answers{})
	for n := range 3 {
		s.addTopic(t, fmt.Sprint("topic-", n), true)
	}
	for _, want := range []int{2, 3} {
		applied := 0
		s.more = false
		_, err := syncAll(t.Context(), s, handlers[TopicSpec]{changesMax: 2, apply: func(context.Context, string, *Topic) error { applied++; return nil }})
		if check(t, err); applied != want || s.more != (want < 3) {
			t.Errorf("applied %d, want %d; more: %t", applied, want, s.more)
		}
	}
}
