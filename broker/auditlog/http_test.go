package auditlog

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"tidewater/internal/httpserver"
)

// Each pattern with a method that may change something, in the code of an interface, has a line in
// routes, and each line has such a pattern. A pattern whose method is a variable counts as a POST.
func TestEveryRouteIsListed(t *testing.T) {
	literal := regexp.MustCompile(`"((?:POST|PUT|PATCH|DELETE) /[^" ]*)"`)
	for via, dir := range map[Interface]string{Admin: "../admin", Console: "../../console", SchemaRegistry: "../../schema", Catalog: "../../catalog/server"} {
		var served, listed []string
		files, _ := filepath.Glob(dir + "/*.go")
		for _, file := range slices.DeleteFunc(files, func(name string) bool { return strings.HasSuffix(name, "_test.go") }) {
			text, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			code := strings.NewReplacer(`"POST "+tokenPath`, `"POST /v1/oauth/tokens"`, "/{prefix}", "", `method+" /`, `"POST /`).Replace(string(text))
			for _, m := range literal.FindAllStringSubmatch(code, -1) {
				served = append(served, m[1])
			}
		}
		for _, r := range routes(via) {
			if listed = append(listed, r.pattern); !slices.Contains(served, r.pattern) {
				t.Errorf("routes.go lists %q, which %s does not serve", r.pattern, dir)
			}
		}
		for _, pattern := range served {
			if !slices.Contains(listed, pattern) {
				t.Errorf("%s serves %q: add a line with its action and resource to routes.go", dir, pattern)
			}
		}
	}
}

// decodeAll stands for the handlers of all routes.
func decodeAll(r *http.Request) {
	if body, _ := io.ReadAll(r.Body); !json.Valid(body) {
		form, _ := url.ParseQuery(string(body))
		httpserver.Decoded(r, form)
	} else {
		var request struct {
			On       *bool  `json:"on"`
			Replicas int    `json:"replicas"`
			Name     string `json:"name"`
			Password string `json:"password"`
			Updates  []struct {
				Action string `json:"action"`
			} `json:"updates"`
		}
		_ = json.Unmarshal(body, &request)
		httpserver.Decoded(r, &request)
	}
}

func TestHTTPRequestsBecomeEvents(t *testing.T) {
	for _, c := range []struct {
		via           Interface
		request, body string
		status        int
		answer, want  string
	}{
		{Admin, "GET /v1/cluster", "", 200, "", ""},
		{Admin, "PUT /v1/brokers/2/draining", `{"on":true,"password":"SECRET"}`, 200, "{}", `broker.set-draining broker 2 success {"on":true}`},
		{Admin, "PUT /v1/topics/t/replicas", `{"replicas":1,"REPLICAS":3}`, 409, `{"error":"moving"}`,
			`topic.set-replicas topic t failed {"replicas":3} Conflict: moving`},
		{Admin, "PUT /v1/topics/t/replicas", `{"replicas":{"a":"SECRET"}}`, 503, "", `topic.set-replicas topic t unknown Service Unavailable`},
		{Admin, "POST /v1/new?key=SECRET", `{"key":"SECRET"}`, 400, `{"error":"bad SECRET"}`, `http.post path /v1/new failed Bad Request`},
		{Admin, "POST //v1/new", "", 307, "", ""},
		{Console, "POST /connect/c/pause", "password=SECRET", 303, "", `http.post path /connect/c/pause success`},
		{Console, "POST /login", "password=SECRET", 303, "", ""},
		{Console, "POST /topics/t/messages/new", "partition=1&value=SECRET", 403, "<html>", `topic.produce topic t denied {"partition":"1"} Forbidden`},
		{Catalog, "POST /v1/house/namespaces/a%1Fb/tables", `{"name":"t","properties":{"key":"SECRET"}}`, 200, "", `table.create table a.b.t success`},
		{Catalog, "POST /v1/namespaces/a/tables/t", `{"updates":[{"action":"set-properties","updates":{"key":"SECRET"}}]}`, 200, "",
			`table.commit table a.t success {"updates.action":["set-properties"]}`},
		{Catalog, "POST /v1/house/namespaces/a/tables/t/metrics", "{}", 204, "", ""},
		{SchemaRegistry, "POST /subjects/s/versions", `{"schema":"x"}`, 200, `{"id":7}`, `subject.register-schema subject s success {"id":7}`},
		{SchemaRegistry, "DELETE /subjects/a%0Ab", "", 200, "[1,2]", `subject.delete subject a?b success {"versions":[1,2]}`},
		{SchemaRegistry, "DELETE /subjects/s/versions/latest", "", 200, "4", `subject.delete-version subject s success {"version":4}`},
	} {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t)
			// The console's Handler is around that of the admin API.
			h := w.Handler(Console, w.Handler(c.via, http.HandlerFunc(func(out http.ResponseWriter, r *http.Request) {
				httpserver.LoggedIn(r, "User:alice", false)
				decodeAll(r)
				if out.WriteHeader(c.status); c.answer != "" {
					io.WriteString(out, c.answer)
				}
			})))
			method, target, _ := strings.Cut(c.request, " ")
			h.ServeHTTP(httptest.NewRecorder(), httptest.NewRequest(method, target, strings.NewReader(c.body)))
			found, _ := w.events(Filter{})
			if got := describeAll(found); got != c.want {
				t.Errorf("%s: %q, want %q", c.request, got, c.want)
			}
			for _, e := range found {
				if who := fmt.Sprint(e.Principal, " ", e.Address, " ", e.Interface); who != "User:alice 192.0.2.1 "+string(c.via) {
					t.Errorf("%s: by %s", c.request, who)
				}
			}
		})
	}
}

// Neither a long list nor earlier refusals hide a change. A request that has ended before its login
// is a refusal, whatever its status.
func TestHTTPChangesCannotHide(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		const requests = 3 * refusalsPerClientMax
		body := `{"updates":[` + strings.Repeat(`{"action":"harmless"},`, 2*refusedElementsMax) + `{"action":"remove-snapshots"}]}`
		for _, admitted := range []bool{false, true} {
			h := w.Handler(Catalog, http.HandlerFunc(func(out http.ResponseWriter, r *http.Request) {
				if admitted && AdmitHTTP(r) != nil {
					t.Error("refused")
				}
				decodeAll(r)
				out.WriteHeader(http.StatusServiceUnavailable)
			}))
			for range requests {
				h.ServeHTTP(httptest.NewRecorder(), httptest.NewRequest("POST", "/v1/namespaces/a/tables/t", strings.NewReader(body)))
			}
		}
		found, _ := w.events(Filter{Outcome: Unknown})
		if whole := strings.Count(describeAll(found), "remove-snapshots"); len(found) != refusalsPerClientMax+requests || whole != requests {
			t.Errorf("%d events, %d with all details", len(found), whole)
		}
	})
}

func describeAll(events []Event) string {
	var lines []string
	for _, e := range events {
		line := fmt.Sprint(e.Action, " ", e.Resource, " ", e.Outcome)
		if len(e.Details) > 0 {
			line += " " + string(marshal(e.Details))
		}
		lines = append(lines, strings.TrimSpace(line+" "+e.Error))
	}
	return strings.Join(lines, "\n")
}
