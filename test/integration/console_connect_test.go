package integration

import (
	"encoding/json"
	"html"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"

	"tidewater/broker/auditlog"
	"tidewater/test/testclient"
)

// hostileName is the name of the connector of hostileWorker, and most of its other texts.
const hostileName = `<img src=x onerror="alert(1)">`

// hostileWorker answers like a Connect worker with one failed connector. It puts markup into every
// text, and the connector's password into every error. It counts the requests that are not GET.
// "make connect-test" uses a real worker.
func hostileWorker(t *testing.T, changes *atomic.Int32) string {
	type object = map[string]any
	failed := object{"state": "FAILED", "worker_id": hostileName, "trace": "Error\nCaused by: login with hunter2 failed " + hostileName}
	status := object{"type": hostileName, "connector": object{"state": hostileName}, "tasks": []any{failed}}
	mux := http.NewServeMux()
	for pattern, answer := range (object{
		"GET /connectors":                object{hostileName: object{"status": status}},
		"GET /connectors/{c}/status":     status,
		"GET /connectors/{c}/config":     object{"name": hostileName, "connector.class": "Sink", "table": "ledger", "pin": "hunter2", hostileName: hostileName},
		"GET /connectors/{c}/topics":     object{hostileName: object{"topics": []string{"t", "unlisted", hostileName}}},
		"GET /connector-plugins":         []any{object{"class": hostileName, "type": hostileName}},
		"GET /connector-plugins/{p}/{x}": []any{object{"name": "pin", "type": "PASSWORD", "documentation": hostileName}},
		"PUT /connector-plugins/":        object{"configs": []any{object{"value": object{"name": "pin", "errors": []string{"hunter2 is wrong"}}}}},
		"PUT /connectors/{c}/pause":      nil,
	}) {
		mux.HandleFunc(pattern, func(w http.ResponseWriter, _ *http.Request) { _ = json.NewEncoder(w).Encode(answer) })
	}
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodGet {
			changes.Add(1)
		}
		mux.ServeHTTP(w, r)
	}))
	t.Cleanup(s.Close)
	return s.URL
}

// The pages for Kafka Connect follow the ACLs, escape what a worker sends, show no secret, and work
// while another Connect cluster is dead.
func TestConsoleConnect(t *testing.T) {
	t.Parallel()
	var changes atomic.Int32
	n := start(t, set("sasl-users-file", testclient.WriteFile(t, "admin:admin's\nops:letmein")),
		set("kafka-security", "SASL_PLAINTEXT"), set("authorization", "true"),
		set("super-users", "User:admin"), set("connect-clusters", "dead=http://127.0.0.1:1,main="+hostileWorker(t, &changes)))
	_, adm := testclient.Open(t, n.KafkaAddr(), testclient.LoginAs("admin", "admin's")...)
	allow := func(o kadm.ACLOperation) {
		made, err := adm.CreateACLs(t.Context(), kadm.NewACLs().Clusters().ResourcePatternType(kadm.ACLPatternLiteral).Allow("User:ops").Operations(o))
		if err != nil || made[0].Err != nil {
			t.Fatalf("create an ACL: %+v, %v", made, err)
		}
	}
	query := "?name=" + url.QueryEscape(hostileName)
	connector, edit, create := "/connect/main/connector"+query, "/connect/main/edit"+query, "/connect/main/create?class=Sink"
	pages := []string{"/connect/main", connector, edit, create, "/connect/main/create", "/connect"}

	b := n.browser()
	b.Want(connector, "", http.StatusOK, "Log in", "!failed")
	b.LogIn("ops", "letmein")
	for _, path := range pages {
		b.Want(path, "", http.StatusForbidden, "ACL")
	}
	allow(kadm.OpDescribe)
	b.Await("/connect", "state of the connectors is unknown", "1 of 1 connector failed")
	b.Want("/connect/dead", "", http.StatusOK, "Check that the worker runs")
	b.Want("/connect/dead/connector?name=c", "", http.StatusOK, "Check that the worker runs")
	b.Want("/connect/absent", "", http.StatusNotFound, "connect-clusters")
	b.Want(connector, "", http.StatusOK, "1 of 1 task failed", "describe configs", "!ledger", "!login with", "!unlisted", "!Restart")
	allow(kadm.OpDescribeConfigs)
	b.Await(connector, "ledger", "login with [hidden] failed", "!Restart")
	for _, path := range []string{connector, edit, create} {
		b.Want(path, "action=pause&config={}", http.StatusForbidden, "operation alter")
	}
	allow(kadm.OpAlter)
	b.Await(connector, "Restart what failed")
	for _, path := range pages {
		if page := b.Source(path); strings.Contains(page, "<img src=x") || strings.Contains(page, "hunter2") || strings.Contains(page, "Please report") {
			t.Errorf("%s has markup of the worker, a secret or an error: %s", path, page)
		}
	}

	// No refused change reaches the worker.
	form := regexp.MustCompile(`(?s)name="version" value="(\w+)".*<textarea[^>]*>(.*)</textarea>`).FindStringSubmatch(b.Source(edit))
	with := func(version, property string) string {
		return url.Values{"version": {version}, "config": {strings.Replace(html.UnescapeString(form[2]), "{", "{"+property+",", 1)}}.Encode()
	}
	b.Want(edit, with(form[1], `"url": "evil"`), http.StatusBadRequest, "Enter their values again: pin", "evil")
	b.Want(edit, with(form[1], `"list": []`), http.StatusBadRequest, "must be a string")
	b.Want(edit, with(form[1], `oops`), http.StatusBadRequest, "Line 1")
	b.Want(edit, with("older", `"tasks.max": 2`), http.StatusConflict, "has changed since")
	b.Want(connector, "action=delete&confirm=x", http.StatusBadRequest, "Nothing was deleted")
	if changes.Load() != 0 {
		t.Errorf("the worker got %d refused changes", changes.Load())
	}

	// A validation that fails has still sent the secret, so the log names it.
	b.Want(edit, with(form[1], `"tasks.max": 2`), http.StatusBadRequest, "[hidden] is wrong", "!hunter2")
	b.Want(connector, "action=pause", http.StatusOK, "accepted the request")
	if err := testclient.Shows(0, n.Log(), 0, "validate connector", "User:ops", "properties=tasks.max kept=pin", "pause connector", "!hunter2"); err != nil {
		t.Errorf("the log: %v", err)
	}
}

// The audit log says what the console has asked of a worker, and what became of it.
func TestAuditLogHasConnectActions(t *testing.T) {
	t.Parallel()
	// This worker accepts each configuration of the plugin Sink. It fails after it has deleted a
	// connector, so the console then finds none.
	worker := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch path := r.URL.Path; {
		case r.Method == http.MethodDelete, strings.Contains(path, "Broken"):
			http.Error(w, `{"error_code":500,"message":"SECRET"}`, http.StatusInternalServerError)
		case path == "/connector-plugins":
			io.WriteString(w, "[]")
		case r.Method == http.MethodGet, strings.HasSuffix(path, "/pause"):
			http.Error(w, `{"error_code":404,"message":"not found"}`, http.StatusNotFound)
		default:
			io.WriteString(w, "{}")
		}
	}))
	t.Cleanup(worker.Close)
	n := start(t, set("audit-log", auditlog.On), set("connect-clusters", "main="+worker.URL))
	b := n.browser()
	b.Want("/create-topic", "", http.StatusOK) // for the form token
	config := func(name, class string) string {
		return "config=" + url.QueryEscape(`{"name":"`+name+`","connector.class":"`+class+`","pin":"SECRET"}`)
	}
	const create, control = "/connect/main/create?class=Other", "/connect/main/connector?name="
	b.Want("/connect/main/create", config("ignored", "Sink"), http.StatusOK) // only lists the plugins
	b.Want(create, config("checked", "Sink")+"&check=1", http.StatusOK)
	b.Want(create, config("unsaved", "Broken"), http.StatusBadGateway)
	// These requests lead to the page of a connector that the worker does not have.
	b.Want(create, config("saved", "Sink"), http.StatusNotFound)
	b.Want(control+"gone", "action=delete&confirm=gone", http.StatusNotFound)
	b.Want(control+"absent", "action=pause", http.StatusNotFound)
	b.Want(control+"tasked", "action=pause&task=2", http.StatusNotFound)

	const by = "User:ANONYMOUS console connector."
	want := []string{
		by + `validate connector checked success class=Sink cluster=main problems=0 properties=`,
		by + "validate connector unsaved unknown class=Broken",
		by + "create connector saved success class=Sink cluster=main properties=",
		by + "control connector gone unknown action=delete",
		by + "control connector absent failed action=pause",
		by + "control connector tasked success action=restart cluster=main task=2",
	}
	if lines := testclient.AwaitEvents(t, n.Client, want...); len(lines) != len(want) {
		t.Errorf("events:\n%s", strings.Join(lines, "\n"))
	}
}
