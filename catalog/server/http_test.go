package server_test

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/apache/iceberg-go/table"

	"tidewater/catalog"
	"tidewater/catalog/catalogtest"
	"tidewater/catalog/server"
)

// ask sends one request and returns status, body and header.
func ask(t *testing.T, s http.Handler, method, path, body string, header ...string) (int, string, http.Header) {
	t.Helper()
	r := httptest.NewRequestWithContext(t.Context(), method, path, strings.NewReader(body))
	for i := 0; i+1 < len(header); i += 2 {
		r.Header.Set(header[i], header[i+1])
	}
	w := httptest.NewRecorder()
	s.ServeHTTP(w, r)
	b, err := io.ReadAll(w.Result().Body)
	if err != nil {
		t.Fatal(err)
	}
	return w.Code, string(b), w.Result().Header
}

// Every request an engine makes has the specification's status and error type.
func TestAnswersOfTheSpecification(t *testing.T) {
	s, made := setup(t, mem())
	catalogtest.Create(t, s, catalog.Ident{Namespace: ident.Namespace, Name: "u"})
	id := made.Metadata.TableUUID().String()
	change := `{"requirements":[{"type":"assert-table-uuid","uuid":"` + id + `"}],"updates":[{"action":"set-properties","updates":{"x":"y"}}]}`
	named := func(name, uuid string) string {
		return `{"identifier":{"namespace":["n"],"name":"` + name + `"},"requirements":[{"type":"assert-table-uuid","uuid":"` + uuid +
			`"}],"updates":[{"action":"set-properties","updates":{"tx":"1"}}]}`
	}
	for _, tt := range []struct {
		method, path, body string
		status             int
		want               string
	}{
		{"GET", "/v1/config", "", 200, `"endpoints":["GET /v1/{prefix}/namespaces"`},
		{"GET", "/v1/config?warehouse=tidewater", "", 200, `"overrides":{}`},
		{"GET", "/v1/config?warehouse=s3://tidewater/warehouse", "", 200, `"overrides":{}`},
		{"GET", "/v1/config?warehouse=other", "", 404, "NoSuchWarehouseException"},
		{"POST", "/v1/oauth/tokens", "", 200, "access_token"},
		{"GET", "/v1/namespaces", "", 200, `{"namespaces":[["n"]]}`},
		{"GET", "/v1/tidewater/namespaces", "", 200, `{"namespaces":[["n"]]}`},
		{"POST", "/v1/namespaces", `{"namespace":["n"]}`, 409, "AlreadyExistsException"},
		{"POST", "/v1/namespaces", `{"namespace":["a","b"],"properties":{"p":"q"}}`, 200, `"p":"q"`},
		{"GET", "/v1/namespaces/a%1Fb", "", 200, `{"namespace":["a","b"],"properties":{"location":"s3://tidewater/warehouse/a/b","p":"q"}}`},
		{"POST", "/v1/namespaces", `{"namespace":["l"],"properties":{"location":"s3://tidewater/warehouse/own"}}`, 200, ""},
		{"GET", "/v1/namespaces/l", "", 200, `{"namespace":["l"],"properties":{"location":"s3://tidewater/warehouse/own"}}`},
		{"HEAD", "/v1/namespaces/a%1Fb", "", 204, ""},
		{"HEAD", "/v1/namespaces/zz", "", 404, ""},
		{"POST", "/v1/namespaces/a%1Fb/properties", `{"updates":{"r":"s"},"removals":["p","w"]}`, 200, `{"updated":["r"],"removed":["p"],"missing":["w"]}`},
		{"POST", "/v1/namespaces/a%1Fb/properties", `{"updates":{"r":"s"},"removals":["r"]}`, 422, "UnprocessableEntityException"},
		{"DELETE", "/v1/namespaces/a%1Fb", "", 204, ""},
		{"DELETE", "/v1/namespaces/n", "", 409, "NamespaceNotEmptyException"},
		{"GET", "/v1/namespaces/n/tables", "", 200, `{"namespace":["n"],"name":"t"}`},
		{"HEAD", "/v1/namespaces/n/tables/t", "", 204, ""},
		{"HEAD", "/v1/namespaces/n/tables/none", "", 404, ""},
		{"GET", "/v1/namespaces/n/tables/none", "", 404, "NoSuchTableException"},
		{"POST", "/v1/namespaces/n/tables", `{"name":`, 400, "BadRequestException"},
		{"POST", "/v1/namespaces/n/tables", `{"name":"x"}`, 400, "a table needs a schema"},
		{"POST", "/v1/namespaces/n/tables",
			`{"name":"x","location":"s3://elsewhere/x","schema":{"type":"struct","fields":[{"id":1,"name":"a","type":"int","required":false}]}}`,
			400, "not below s3://tidewater/"},
		{"POST", "/v1/namespaces/n/tables",
			`{"name":"s","stage-create":true,"schema":{"type":"struct","fields":[{"id":1,"name":"a","type":"int","required":false}]}}`, 200, `"table-uuid"`},
		{"HEAD", "/v1/namespaces/n/tables/s", "", 404, ""},
		{"POST", "/v1/namespaces/n/tables/t", change, 200, `"x":"y"`},
		{"POST", "/v1/namespaces/n/tables/t", strings.Replace(change, id, "00000000-0000-4000-8000-000000000000", 1), 409, "CommitFailedException"},
		{"POST", "/v1/namespaces/n/tables/t", `{"updates":[{"action":"make-coffee"}]}`, 400, "make-coffee"},
		{"POST", "/v1/transactions/commit", `{"table-changes":[` + named("t", id) + `,` + named("u", id) + `]}`, 409, "CommitFailedException"},
		{"POST", "/v1/transactions/commit", `{"table-changes":[` + named("t", id) + `,` + named("t", id) + `]}`, 400, "twice"},
		{"POST", "/v1/namespaces/n/tables/t/metrics", `{"report-type":"scan-report"}`, 204, ""},
		{"GET", "/v1/namespaces/n/views", "", 200, `{"identifiers":[]}`},
		{"GET", "/v1/namespaces/n/views/v", "", 404, "NoSuchViewException"},
		{"POST", "/v1/tables/rename", `{"source":{"namespace":["n"],"name":"t"},"destination":{"namespace":["n"],"name":"u"}}`, 409, "AlreadyExistsException"},
		{"POST", "/v1/tables/rename", `{"source":{"namespace":["n"],"name":"u"},"destination":{"namespace":["n"],"name":"w"}}`, 204, ""},
		{"GET", "/v1/namespaces/n/tables/u", "", 404, "NoSuchTableException"},
		{"HEAD", "/v1/namespaces/n/tables/w", "", 204, ""},
		{"POST", "/v1/namespaces/n/register", `{"name":"r","metadata-location":"` + made.MetadataLocation + `"}`, 200, made.MetadataLocation},
		{"DELETE", "/v1/namespaces/n/tables/r?purgeRequested=false", "", 204, ""},
		{"DELETE", "/v1/namespaces/n/tables/r", "", 404, "NoSuchTableException"},
		{"GET", "/v1/unheard-of", "", 404, "NotFoundException"},
	} {
		status, body, _ := ask(t, s, tt.method, tt.path, tt.body)
		if status != tt.status || !strings.Contains(body, tt.want) {
			t.Errorf("%s %s %s: %d %s; want %d with %s", tt.method, tt.path, tt.body, status, body, tt.status, tt.want)
		}
	}
	if loaded, err := s.LoadTable(t.Context(), ident); err != nil || loaded.Metadata.Properties()["tx"] != "" {
		t.Errorf("a transaction with a failed requirement changed a table: %v", err)
	}
}

// A load returns an ETag that lets the next load skip the body, and returns only the requested
// snapshots.
func TestLoadWithETagAndRefs(t *testing.T) {
	s, made := setup(t, mem())
	m := made.Metadata
	for id := int64(1); id <= 3; id++ {
		requirements, updates := catalogtest.Append(m, id)
		next, _, err := s.CommitTable(t.Context(), ident, requirements, updates)
		if err != nil {
			t.Fatal(err)
		}
		m = next
	}
	path := "/v1/namespaces/n/tables/t"
	_, _, header := ask(t, s, "GET", path, "")
	if status, body, _ := ask(t, s, "GET", path, "", "If-None-Match", header.Get("ETag")); status != 304 || body != "" {
		t.Errorf("same ETag: %d %s", status, body)
	}
	if status, _, _ := ask(t, s, "GET", path+"?snapshots=refs", "", "If-None-Match", header.Get("ETag")); status != 200 {
		t.Errorf("ETag of another view: %d", status)
	}
	count := func(path string) int {
		_, body, _ := ask(t, s, "GET", path, "")
		var answer struct {
			Metadata struct {
				Snapshots []json.RawMessage `json:"snapshots"`
			} `json:"metadata"`
		}
		if err := json.Unmarshal([]byte(body), &answer); err != nil {
			t.Fatal(err)
		}
		return len(answer.Metadata.Snapshots)
	}
	if all, refs := count(path), count(path+"?snapshots=refs"); all != 3 || refs != 1 {
		t.Errorf("%d snapshots, %d of refs", all, refs)
	}
}

// A load returns what was acked before it. If that takes too long, it fails, and may be retried.
func TestLoadFreshensWithinABoundedWait(t *testing.T) {
	var calls atomic.Int64
	var s *server.Server
	s = open(t, mem(), func(c *server.Config) {
		c.FreshenWait = time.Millisecond
		c.Freshen = func(ctx context.Context, on server.Load) (string, error) {
			i := on.Ident()
			if calls.Add(1) > 1 {
				<-ctx.Done()
				return "", ctx.Err()
			}
			ctx = context.WithoutCancel(ctx) // in time, however slow the machine is
			loaded, err := s.LoadTable(ctx, i)
			if err != nil {
				return "", err
			}
			requirements, updates := catalogtest.Set(loaded.Metadata, "k", "fresh")
			_, _, err = s.CommitTable(ctx, i, requirements, updates)
			return "", err
		}
	})
	if err := s.EnsureNamespace(t.Context(), ident.Namespace, nil); err != nil {
		t.Fatal(err)
	}
	catalogtest.Create(t, s, ident)
	if status, body, _ := ask(t, s, "GET", "/v1/namespaces/n/tables/t", ""); status != 200 || !strings.Contains(body, "fresh") {
		t.Fatalf("%d %s", status, body)
	}
	if status, body, _ := ask(t, s, "GET", "/v1/namespaces/n/tables/t", ""); status != 503 || !strings.Contains(body, "newest records") {
		t.Fatalf("%d %s", status, body)
	}
	if calls.Load() != 2 {
		t.Errorf("two loads freshened the table %d times", calls.Load())
	}
}

// DuckDB opens an earlier metadata file of a table that changes while it loads it, before it can
// read the bucket. The answer names such files for tables that no load changes, and only there.
func TestLoadOfATopicsTableNamesNoEarlierMetadataFile(t *testing.T) {
	s := open(t, mem(), nil)
	if err := s.EnsureNamespace(t.Context(), ident.Namespace, nil); err != nil {
		t.Fatal(err)
	}
	catalogtest.Create(t, s, ident)
	load := func(query string) map[string]any {
		status, body, _ := ask(t, s, "GET", "/v1/namespaces/n/tables/t"+query, "")
		var answer struct{ Metadata map[string]any }
		if err := json.Unmarshal([]byte(body), &answer); status != 200 || err != nil {
			t.Fatalf("%d %s", status, body)
		}
		return answer.Metadata
	}
	for _, property := range []string{"k", catalog.PropertyOffsets} {
		loaded, err := s.LoadTable(t.Context(), ident)
		if err != nil {
			t.Fatal(err)
		}
		requirements, updates := catalogtest.Set(loaded.Metadata, property, "x")
		if _, _, err := s.CommitTable(t.Context(), ident, requirements, updates); err != nil {
			t.Fatal(err)
		}
		for _, query := range []string{"", "?snapshots=refs"} {
			m := load(query)
			if _, named := m["metadata-log"]; named != (property == "k") || m["table-uuid"] == nil {
				t.Errorf("with property %s, load%s: metadata-log is there: %t", property, query, named)
			}
		}
	}
}

// A snapshot may be dated before the last change of a table. The table's own time stays.
func TestTimeOfATableNeverRunsBackwards(t *testing.T) {
	s := open(t, mem(), nil)
	if err := s.EnsureNamespace(t.Context(), ident.Namespace, nil); err != nil {
		t.Fatal(err)
	}
	created := catalogtest.Create(t, s, ident).Metadata
	m, _, err := s.CommitTable(t.Context(), ident, nil, []table.Update{
		table.NewAddSnapshotUpdate(&table.Snapshot{SnapshotID: 7, SequenceNumber: 1, TimestampMs: created.LastUpdatedMillis() - 20_000,
			ManifestList: created.Location() + "/metadata/snap-7.avro", Summary: &table.Summary{Operation: table.OpAppend}}),
		table.NewSetSnapshotRefUpdate(table.MainBranch, 7, table.BranchRef, 0, 0, 0),
	})
	if err != nil {
		t.Fatal(err)
	}
	if m.LastUpdatedMillis() != created.LastUpdatedMillis() || m.CurrentSnapshot().TimestampMs != created.LastUpdatedMillis()-20_000 {
		t.Errorf("created at %d: changed at %d, snapshot of %d", created.LastUpdatedMillis(), m.LastUpdatedMillis(), m.CurrentSnapshot().TimestampMs)
	}
}

// Java clients write a space in a path as "+" and a plus as "%2B"; others write "%20".
func TestSpacesInPaths(t *testing.T) {
	s := open(t, mem(), nil)
	space := catalog.Ident{Namespace: catalog.Namespace{"a b"}, Name: "my table"}
	plus := catalog.Ident{Namespace: catalog.Namespace{"a+b"}, Name: "my+table"}
	for _, i := range []catalog.Ident{space, plus} {
		if err := s.EnsureNamespace(t.Context(), i.Namespace, nil); err != nil {
			t.Fatal(err)
		}
	}
	made := map[string]catalog.Ident{}
	for _, i := range []catalog.Ident{space, plus} {
		made[catalogtest.Create(t, s, i).Metadata.TableUUID().String()] = i
	}
	for _, prefix := range []string{"/v1/", "/v1/tidewater/"} {
		for path, want := range map[string]catalog.Ident{
			"namespaces/a+b/tables/my+table":       space,
			"namespaces/a%20b/tables/my%20table":   space,
			"namespaces/a%2Bb/tables/my%2Btable":   plus,
			"namespaces/a%2Bb/tables/my%2Btable?x": plus,
		} {
			status, body, _ := ask(t, s, "GET", prefix+path, "")
			var answer struct {
				Metadata struct {
					UUID string `json:"table-uuid"`
				}
			}
			if err := json.Unmarshal([]byte(body), &answer); err != nil || made[answer.Metadata.UUID].String() != want.String() {
				t.Errorf("%s%s: %d %s", prefix, path, status, body)
			}
		}
	}
}

// Requests that are too large are refused.
func TestLimits(t *testing.T) {
	s := open(t, mem(), nil)
	large := `{"namespace":["` + string(bytes.Repeat([]byte("a"), 17<<20)) + `"]}`
	if status, _, _ := ask(t, s, "POST", "/v1/namespaces", large); status != 413 {
		t.Errorf("large body: %d", status)
	}
}

// Without logins, an engine that never renews its token keeps its access.
func TestTokenOfAnOpenCatalogOutlivesItsEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, _ := setup(t, mem())
		var token struct {
			Text    string `json:"access_token"`
			Seconds int64  `json:"expires_in"`
		}
		_, body, _ := ask(t, s, "POST", "/v1/oauth/tokens", "")
		if err := json.Unmarshal([]byte(body), &token); err != nil || token.Seconds != 24*3600 {
			t.Fatalf("the token is %s: %v", body, err)
		}
		time.Sleep(25 * time.Hour)
		if status, body, _ := ask(t, s, "GET", "/v1/namespaces/n/tables/t", "", "Authorization", "Bearer "+token.Text); status != http.StatusOK {
			t.Errorf("a day later: %d %s", status, body)
		}
	})
}
