package admin

import (
	"context"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"tidewater/catalog"
	"tidewater/iceberg/maintain"
	"tidewater/iceberg/snapshot"
	"tidewater/internal/observe/loglimit"
)

// Shows that a job on a table is logged, and the questions about its progress are not.
func TestProgressOfATableJobIsNotLogged(t *testing.T) {
	var logged strings.Builder
	var jobs []maintain.JobKind
	log, mux := slog.New(slog.NewTextHandler(&logged, nil)), http.NewServeMux()
	c := &Cluster{ResolveTable: func(context.Context, catalog.Ident, snapshot.Resolution) error { return nil },
		MaintainTable: func(_ context.Context, _ catalog.Ident, job maintain.Job) (maintain.Report, error) {
			jobs = append(jobs, job.Kind)
			return maintain.Report{Running: true}, nil
		}}
	(&Config{Cluster: func() *Cluster { return c }}).handleCluster(mux)
	h := (&authMiddleware{loopback: true, log: log, lines: loglimit.New(log, time.Now)}).before(mux)
	// The body of a GET must not start a job that is not logged.
	for _, method := range []string{http.MethodGet, http.MethodPut} {
		w, r := httptest.NewRecorder(), httptest.NewRequest(method, "/v1/tables/topics.t/job", strings.NewReader(`{"kind":"optimize"}`))
		r.Header.Set("Content-Type", "application/json")
		h.ServeHTTP(w, r)
		if w.Code != http.StatusOK || (logged.Len() > 0) != (method == http.MethodPut) {
			t.Errorf("%s: %d %s; the log has %q", method, w.Code, w.Body, &logged)
		}
	}
	if len(jobs) != 2 || jobs[0] != maintain.JobProgress || jobs[1] != maintain.JobOptimize {
		t.Errorf("the jobs are %v", jobs)
	}
}
