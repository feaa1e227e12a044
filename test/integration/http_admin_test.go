package integration

import (
	"net/http"
	"os"
	"strings"
	"testing"

	"tidewater/test/testclient"
)

const maintenance = "/v1/brokers/1/maintenance"

// A broker whose admin address is open to other machines and has no token serves health and metrics
// only. The error names the option that helps.
func TestOpenAdminAddressNeedsToken(t *testing.T) {
	t.Parallel()
	n := start(t, set("admin-addr", "0.0.0.0:0"))
	for _, r := range []struct{ method, path string }{
		{"PUT", maintenance}, {"PUT", "/v1/brokers/1/draining"}, {"DELETE", "/v1/brokers/1"}, {"PUT", "/v1/topics/t/replicas"},
		{"GET", "/v1/cluster"}, {"GET", "/v1/partitions"}, {"HEAD", "/v1/cluster"}, {"GET", "/debug/pprof/heap"},
		{"POST", "/v1/nosuch"}, {"GET", "/"}, {"GET", "/nosuch"},
	} {
		word := "set admin-token-file"
		if r.method == "HEAD" {
			word = "" // it has no body
		}
		n.wantStatus(r.method, r.path, "", http.StatusForbidden, word)
	}
	n.wantStatus("PUT", maintenance, "Bearer correct horse battery", http.StatusForbidden, "admin-token-file")
	n.wantStatus("GET", "/health/live", "", http.StatusOK, "live")
	n.wantStatus("GET", "/health/ready", "", http.StatusOK, "ready")
	n.wantStatus("GET", "/metrics", "", http.StatusOK, "tidewater_")
	if strings.Count(n.Log(), "it serves health and metrics only until admin-token-file is set") != 1 {
		t.Error("the log does not say that the admin address has no token")
	}
}

// With a token nothing but health and metrics is answered without it; a file
// that changes holds at the next request, and one that is gone lets nobody in.
func TestAdminTokenIsAskedFor(t *testing.T) {
	t.Parallel()
	tokenFile := testclient.WriteFile(t, "correct-horse-battery\n")
	n := start(t, set("admin-token-file", tokenFile))
	const right = "Bearer correct-horse-battery"
	for _, token := range []string{"", "Bearer", "Bearer ", "Bearer wrong-horse-battery", "Basic correct-horse-battery", "correct-horse-battery", right + "x"} {
		n.wantStatus("PUT", maintenance, token, http.StatusUnauthorized, "token")
		n.wantStatus("GET", "/v1/cluster", token, http.StatusUnauthorized, "token")
		n.wantStatus("GET", "/debug/pprof/heap", token, http.StatusUnauthorized, "token")
	}
	// Refused requests write little to the log, however many and long they are.
	before := len(n.Log())
	for range 50 {
		n.wantStatus("GET", "/v1/"+strings.Repeat("x", 60_000), "", http.StatusUnauthorized, "token")
	}
	if n := len(n.Log()) - before; n > 10_000 {
		t.Errorf("50 refused requests wrote %d bytes to the log", n)
	}
	n.wantStatus("GET", "/health/live", "", http.StatusOK, "live")
	n.wantStatus("GET", "/metrics", "", http.StatusOK, "tidewater_")
	n.wantStatus("GET", "/v1/cluster", right, http.StatusOK, `"brokers"`)
	n.wantStatus("PUT", maintenance, right, http.StatusOK, "{}")
	if strings.Count(n.Log(), "admin request") == 0 {
		t.Error("the change is not in the log")
	}

	if err := os.WriteFile(tokenFile, []byte("another-horse-battery"), 0o600); err != nil {
		t.Fatal(err)
	}
	n.wantStatus("PUT", maintenance, right, http.StatusUnauthorized, "token")
	n.wantStatus("PUT", maintenance, "bearer another-horse-battery", http.StatusOK, "{}")
	if err := os.Remove(tokenFile); err != nil {
		t.Fatal(err)
	}
	n.wantStatus("PUT", maintenance, "Bearer another-horse-battery", http.StatusInternalServerError, "admin-token-file")
}
