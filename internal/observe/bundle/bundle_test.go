package bundle

import (
	"archive/zip"
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestLogKeepsTheNewestWholeLines(t *testing.T) {
	var l Log
	for i := range 3000 {
		fmt.Fprintf(&l, "%04d%s\n", i, strings.Repeat(".", 1019))
	}
	if got := l.String(); len(got) != logBytesMax || !strings.HasPrefix(got, "1976.") || !strings.Contains(got, "\n2999.") {
		t.Errorf("the log has %d bytes, from %.10s", len(got), got)
	}
}

// Each planted secret contains PLANTED. The broker logs all of them, and none reaches the bundle.
func TestPlantedSecretsAreRemoved(t *testing.T) {
	file := func(text string) string {
		path := filepath.Join(t.TempDir(), "file")
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		return path
	}
	source := &Source{Log: &Log{}, Environment: []string{"AWS_SESSION_TOKEN=a-PLANTED", "AZURE_STORAGE_KEY=b-PLANTED",
		"TIDEWATER_CONSOLE_OIDC_CLIENT_SECRET=j-PLANTED", "HOME=kept-home"}, Settings: map[string]string{
		"bucket-secret-key": `c/"+PLANTED`, "catalog-secret-key": "xy", "later-client-secret": "d-PLANTED", "rack": "kept-rack",
		"sasl-issuer":       "https://user:PLANTED@issuer.example/kept-path",
		"admin-token-file":  file("e-PLANTED\n"),
		"sasl-users-file":   file("alice:f-PLANTED\nbob:f-PLANTED-longer-PLANTED\n"),
		"metadata-key-file": file("g-PLANTED=\nh-PLANTED=\n"),
		"bucket-keys-file":  file("- bucket: s3://kept-bucket\n  bucket-secret-key: 'i-PLANTED'\n"),
		"connect-keys-file": file("- cluster: main\n  user: console\n  password: j-PLANTED\n"),
		"link-keys-file":    file("- name: old\n  addresses: [a:1]\n  password: 'k-PLANTED'\n  registry: {password: l-PLANTED}\n"),
	}}
	log := slog.New(slog.NewTextHandler(source.Log, nil))
	for _, s := range []string{"a-PLANTED", "b-PLANTED", `c/"+PLANTED`, "d-PLANTED", "e-PLANTED", "f-PLANTED",
		"f-PLANTED-longer-PLANTED", "h-PLANTED=", "i-PLANTED", "j-PLANTED", "k-PLANTED", "l-PLANTED"} {
		log.Warn("known", "value", s, "error", fmt.Errorf("bad value %q in /?x=%s", s, url.QueryEscape(s)))
	}
	unknown := []string{
		"GET https://a.example/b?sv=1&sig=PLANTED&kept-parameter=1", "?X-Amz-Signature=PLANTED&X-Amz-Security-Token=PLANTED", "AccountKey=PLANTED;",
		"Authorization: Bearer PLANTED-PLANTED", "eyJhbGc.PLANTED.PLANTED", `password="PLANTED"`,
		"-----BEGIN EC PRIVATE KEY-----\nPLANTED\n-----END EC PRIVATE KEY-----", "-----BEGIN PRIVATE KEY-----\nPLANTED",
	}
	for _, s := range unknown {
		log.Warn("unknown", "error", s)
	}
	log.Info("kept-message", "password", "two PLANTED words", "user", "alice", "bucket", "s3://kept-bucket", "home", "kept-home")
	mux := http.NewServeMux()
	source.Handle(mux)
	mux.HandleFunc("/health/ready", func(w http.ResponseWriter, _ *http.Request) {
		http.Error(w, "kept-reason", http.StatusServiceUnavailable)
	})
	mux.HandleFunc("/v1/cluster", func(w http.ResponseWriter, _ *http.Request) { _ = json.NewEncoder(w).Encode(unknown) })
	mux.HandleFunc("/metrics", func(w http.ResponseWriter, _ *http.Request) { http.Error(w, "wrong: e-PLANTED", http.StatusForbidden) })
	server := httptest.NewServer(mux)
	defer server.Close()

	var out, all bytes.Buffer
	c := Collector{URLs: []string{"http://127.0.0.1:1", server.URL}, Token: "e-PLANTED", HTTP: server.Client(), Progress: &all}
	if missing, err := c.Write(t.Context(), &out); err != nil || missing != 9+5 {
		t.Fatalf("%d files are missing; %v\n%s", missing, err, &all)
	}
	archive, err := zip.NewReader(bytes.NewReader(out.Bytes()), int64(out.Len()))
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range archive.File {
		text, err := fs.ReadFile(archive, f.Name)
		if err != nil || strings.HasSuffix(f.Name, ".json") && !json.Valid(text) {
			t.Errorf("%s is damaged: %v\n%s", f.Name, err, text)
		}
		all.Write(text)
	}
	for line := range strings.Lines(all.String()) {
		if strings.Contains(line, "PLANTED") || strings.Contains(line, `"xy"`) {
			t.Errorf("a secret is left: %s", line)
		}
	}
	for _, kept := range []string{"kept-rack", "kept-path", "kept-parameter", "kept-message", "kept-bucket", "kept-home", "kept-reason", "user=alice"} {
		if !strings.Contains(all.String(), kept) {
			t.Errorf("%s was removed", kept)
		}
	}
	c.URLs = c.URLs[:1]
	if _, err := c.Write(t.Context(), io.Discard); err == nil {
		t.Error("a bundle without any broker is no error")
	}
}

func TestRefusedBundleFails(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/health/ready" && r.URL.Path != "/metrics" {
			w.WriteHeader(http.StatusForbidden)
		}
	}))
	defer server.Close()
	c := Collector{URLs: []string{server.URL}, HTTP: server.Client(), Progress: io.Discard}
	if _, err := c.Write(t.Context(), io.Discard); err == nil || !strings.Contains(err.Error(), "--token-file") {
		t.Errorf("a refused bundle ends with %v", err)
	}
}
