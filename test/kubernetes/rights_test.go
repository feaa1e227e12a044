//go:build kubernetes

package kubernetes

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
)

// right is a verb on a resource, such as pods or pods/exec, of an API group.
type right struct{ verb, group, resource string }

// granted are the rights of the operator's Role. TestOperatorHasTheLeastRights sets them when it
// has passed.
var granted []right

// TestMain checks that the operators of all tests together have used each right of their Role.
func TestMain(m *testing.M) {
	code := m.Run()
	if err := checkUsed(); err != nil {
		fmt.Println("FAIL:", err)
		code = 1
	}
	os.Exit(code)
}

func checkUsed() error {
	if granted == nil {
		return nil
	}
	requests, err := readAudit()
	unused := map[right]bool{}
	for _, r := range granted {
		// This node has no cert-manager. Kubernetes' library patches an event only if it repeats exactly.
		if r.group != "cert-manager.io" && r != (right{"patch", "events.k8s.io", "events"}) {
			unused[r] = true
		}
	}
	checked := len(unused)
	for _, r := range requests {
		if o := r.ObjectRef; r.ResponseStatus.Code != http.StatusForbidden {
			delete(unused, right{r.Verb, o.APIGroup, strings.TrimSuffix(o.Resource+"/"+o.Subresource, "/")})
			if r.Verb == "patch" && r.ResponseStatus.Code == http.StatusCreated { // it has needed both rights
				delete(unused, right{"create", o.APIGroup, o.Resource})
			}
		}
	}
	fmt.Printf("the operator has used %d of its %d rights\n", checked-len(unused), len(granted))
	return errors.Join(err, unless(len(unused) == 0, "the operator has never used %v", slices.Collect(maps.Keys(unused))))
}

// request is an entry of the API server's audit log.
type request struct {
	Verb           string
	User           struct{ Username string }
	ObjectRef      struct{ APIGroup, Resource, Subresource string }
	ResponseStatus struct{ Code int }
}

// readAudit returns the requests of all operators so far.
func readAudit() (all []request, err error) {
	text, err := os.ReadFile(filepath.Join(os.Getenv("LOGS"), "audit.log"))
	for line := range strings.Lines(string(text)) {
		// The last line may be incomplete.
		if r := (request{}); json.Unmarshal([]byte(line), &r) == nil && strings.HasSuffix(r.User.Username, ":tidewater-operator") {
			all = append(all, r)
		}
	}
	return all, err
}

// The operator has no right outside its namespace, and does each thing for which it has one
// (TestMain). No User becomes a super user without the Cluster's permission.
func TestOperatorHasTheLeastRights(t *testing.T) {
	c := withOperator(t, "rights")
	const settings = `super-users: ["User:ops"]`
	c.putMain(3, thisTag, settings, "")
	rights := c.checkRefusals()
	id := c.await("clusters/main", "Ready").Status.ClusterID
	c.check(has(c.operatorFile("root/NOTICE"), "sigs.k8s.io/controller-runtime"))
	c.startShop().stop()
	c.put("Topic", "short", "cluster: main, whenDeleted: Delete")
	c.put("Schema", "short", `cluster: main, type: JSON, schema: '{"type": "object"}', whenDeleted: Delete`)
	c.await("topics/short", "Ready")
	c.await("schemas/short", "Ready")
	c.step("users")
	c.checkAdministrators(func(more string) { c.putMain(3, thisTag, settings, more) })

	c.step("a rollout that removes Services and settings")
	put := func(more string) { c.put("Cluster", "main", "values: {"+c.values(thisTag, "")+"}, "+more) }
	put("volumes: {whenDeleted: Delete}")
	c.await("clusters/main", "Ready")
	c.until("the old settings are gone", func() error {
		names := strings.Fields(c.kubectl("get", "configmaps", "-o", "name", "-l", "app.kubernetes.io/name=tidewater"))
		return unless(len(names) == 1, "%v", names)
	})

	c.step("delete the volumes, and restore: first the wrong incarnation")
	c.kubectl("delete", "cluster", "main")
	c.until("the claims are gone", func() error { return has(c.kubectl("get", "pvc"), "No resources") })
	put(fmt.Sprintf("restore: {clusterID: %q, incarnation: 2, takeOver: true}", id))
	c.await("clusters/main", "RestoreFailed", "is at incarnation 1, not 2")
	put(fmt.Sprintf("restore: {clusterID: %q, incarnation: 1, takeOver: true}", id))
	c.check(unless(c.await("clusters/main", "Ready").Status.Incarnation == 2, "the incarnation is not 2"))
	c.until("the user can produce", func() error { return c.produce("orders", "shop", "first", 1) })
	granted = rights
	c.step("done")
}

// checkRefusals asks the API server what the operator may do. It returns the rights of its Role.
func (s *site) checkRefusals() (rights []right) {
	var role struct {
		Rules []struct{ Verbs, APIGroups, Resources []string }
	}
	s.check(get("/apis/rbac.authorization.k8s.io/v1/namespaces/"+s.namespace+"/roles/tidewater-operator", &role))
	for _, rule := range role.Rules {
		for _, verb := range rule.Verbs {
			for _, group := range rule.APIGroups {
				for _, resource := range rule.Resources {
					rights = append(rights, right{verb, group, resource})
				}
			}
		}
	}
	want := func(allowed bool, r right, namespace string) {
		resource, part, _ := strings.Cut(r.resource, "/")
		var review struct{ Status struct{ Allowed bool } }
		s.check(json.Unmarshal(s.create("/apis/authorization.k8s.io/v1/subjectaccessreviews", "authorization.k8s.io/v1", "SubjectAccessReview", `""`,
			fmt.Sprintf(`spec: {user: "system:serviceaccount:%s:tidewater-operator", groups: ["system:authenticated", "system:serviceaccounts", `+
				`"system:serviceaccounts:%[1]s"], resourceAttributes: {name: tidewater-operator, namespace: %q, verb: %q, group: %q, resource: %q, `+
				`subresource: %q}}`, s.namespace, namespace, r.verb, r.group, resource, part)), &review))
		if review.Status.Allowed != allowed {
			s.Errorf("%v in the namespace %q: allowed is %t", r, namespace, !allowed)
		}
	}
	for _, r := range rights {
		want(true, r, s.namespace)
		want(false, r, "default")
		want(false, r, "") // in all namespaces
	}
	const rbac = "rbac.authorization.k8s.io"
	for _, r := range []right{
		{"create", rbac, "rolebindings"}, {"patch", rbac, "rolebindings"}, {"patch", rbac, "roles"}, {"escalate", rbac, "roles"},
		{"bind", rbac, "clusterroles"}, {"create", rbac, "clusterrolebindings"}, {"impersonate", "", "users"}, {"impersonate", "", "serviceaccounts"},
		{"create", "", "serviceaccounts/token"}, {"create", "", "pods"}, {"create", "", "pods/exec"}, {"get", "", "pods/log"},
		{"list", "", "secrets"}, {"watch", "", "secrets"}, {"patch", "", "secrets"}, {"delete", "", "secrets"}, {"patch", "apps", "deployments"},
		{"get", "", "nodes"}, {"create", "", "persistentvolumes"}, {"patch", "", "namespaces"}, {"patch", "apiextensions.k8s.io", "customresourcedefinitions"},
	} {
		want(false, r, s.namespace)
		want(false, r, "")
	}
	return rights
}

// checkAdministrators shows what Alter on the cluster allows, and that only the Cluster gives it.
func (c cluster) checkAdministrators(putCluster func(more string)) {
	const login = "cluster: main, password: {secret: shop}, "
	c.put("User", "eve", login+"acls: [{resource: Cluster, operations: [Alter]}]")
	c.await("users/eve", "NotAllowed", "ALTER on CLUSTER", "spec.administrators")
	c.check(has(fmt.Sprint(c.produce("orders", "eve", "first", 0)), "SASL_AUTHENTICATION_FAILED"))
	putCluster("administrators: [eve]")
	c.await("users/eve", "Ready")
	eve := c.client("eve", "first")
	defer eve.Close()
	takeOver := func() error {
		altered, err := kadm.NewClient(eve).AlterUserSCRAMs(c.Context(), nil,
			[]kadm.UpsertSCRAM{{User: "ops", Mechanism: kadm.ScramSha512, Iterations: 4096, Password: "taken"}})
		return errors.Join(err, altered.Error())
	}
	c.until("eve sets the password of a super user", takeOver)
	c.until("she logs in with it", func() error { return c.produce("orders", "ops", "taken", 1) })
	putCluster("")
	c.await("users/eve", "NotAllowed")
	c.until("her open connection has lost the right", func() error { return unless(takeOver() != nil, "it has not") })
	c.gone("acl list", "User:eve")

	// A role gets the right after its member has joined.
	c.exec("role create helpers")
	c.put("User", "eve", login+"roles: [helpers]")
	c.await("users/eve", "Ready")
	c.exec("role grant helpers --operation all --cluster")
	// The renewer of a token may read its secret.
	admin := c.client("admin", c.password())
	defer admin.Close()
	_, err := kadm.NewClient(admin).CreateDelegationToken(c.Context(), kadm.CreateDelegationToken{Renewers: []kadm.Principal{{Name: "scheduler"}}})
	c.check(err)
	c.until("a broker has the token", func() error {
		tokens, err := kadm.NewClient(admin).DescribeDelegationTokens(c.Context())
		return errors.Join(err, unless(len(tokens) == 1, "%d tokens", len(tokens)))
	})
	c.put("User", "scheduler", login)
	c.await("users/scheduler", "NotAllowed", "token of admin")
	c.await("users/eve", "NotAllowed", "Role:helpers")
	c.gone("acl list", "User:eve")
	c.gone("user list", "eve")
}

// create posts an object, and returns the answer. body has the members of a YAML map.
func (s *site) create(path, version, kind, name, body string) []byte {
	s.Helper()
	request, err := http.NewRequest("POST", "https://127.0.0.1:6443"+path,
		strings.NewReader(fmt.Sprintf("{apiVersion: %s, kind: %s, metadata: {name: %s}, %s}", version, kind, name, body)))
	s.check(err)
	request.Header = http.Header{"Authorization": {"Bearer secret"}, "Content-Type": {"application/yaml"}}
	response, err := apiClient.Do(request)
	s.check(err)
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	s.check(errors.Join(err, unless(response.StatusCode == http.StatusCreated, "%.500s", text)))
	return text
}

// operatorFile reads a file in the folder of the operator's process.
func (s *site) operatorFile(name string) string {
	s.Helper()
	dirs, _ := filepath.Glob("/proc/[0-9]*")
	for _, dir := range dirs {
		if line, _ := os.ReadFile(dir + "/cmdline"); string(line) == "/operator\x00--namespace="+s.namespace+"\x00" {
			text, err := os.ReadFile(filepath.Join(dir, name))
			s.check(err)
			return string(text)
		}
	}
	s.Fatal("the operator does not run")
	return ""
}
