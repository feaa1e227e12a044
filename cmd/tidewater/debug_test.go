package main

import (
	"archive/zip"
	"bytes"
	"compress/gzip"
	"errors"
	"io"
	"io/fs"
	"maps"
	"net/http"
	"os"
	"path"
	"path/filepath"
	"strings"
	"testing"
)

// A broker has secrets in its settings and files, and a client makes it log them. The bundle needs
// the token, has every file, and has no secret.
func TestBundleHasNoSecrets(t *testing.T) {
	t.Parallel()
	bs := newBrokers(t, 1, 1)
	keys := bs.keys[0]
	secrets := []string{"PLANTED-admin-token", "PLANTED-password", "PLANTED" + strings.Repeat("A", 36) + "=",
		"PLANTED-bucket", "PLANTED-catalog", "PLANTED-client"}
	for key, text := range map[string]string{"admin-token-file": secrets[0], "sasl-users-file": "alice:" + secrets[1],
		"metadata-key-file": secrets[2], "console-oidc-client-secret-file": secrets[5]} {
		keys[key] = filepath.Join(bs.dir, key)
		if err := os.WriteFile(filepath.Join(bs.dir, key), []byte(text+"\n"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	keys["bucket-secret-key"], keys["catalog-secret-key"] = secrets[3], secrets[4]
	maps.Copy(keys, map[string]any{"console-oidc-issuer": "https://id.example", "console-oidc-client-id": "console", "console-url": "https://console.example",
		"authorization": true, "super-users": "User:ANONYMOUS", "rpc-addr": nil, "seeds": nil})
	bs.start(0)
	admin := "http://" + bs.list("admin-addr", nil)
	for _, p := range []string{"/debug/log", "/debug/settings", "/v1/" + strings.Join(secrets, "/")} {
		res, err := http.Get(admin + p)
		if err != nil {
			t.Fatal(err)
		}
		if res.Body.Close(); res.StatusCode != http.StatusUnauthorized {
			t.Errorf("%s without the token: %s", p, res.Status)
		}
	}
	bs.all[0].says(t, secrets[4])
	failWithSecret(t, bs)
	file := filepath.Join(bs.dir, "bundle.zip")
	args := []string{"debug", "bundle", bs.admin(), "--token-file", keys["admin-token-file"].(string), "--file", file, "--cpu-profile", "1s"}
	must(t, "", args...)
	refused(t, args, "file exists")
	archive, err := zip.OpenReader(file)
	if err != nil {
		t.Fatal(err)
	}
	defer archive.Close()
	want := map[string]string{
		"README.txt": "Debug bundle", "ready.txt": "", "log.txt": strings.Repeat("/[removed]", len(secrets)), "settings.json": `"node-id": "1"`,
		"cluster.json": `"brokers"`, "partitions.json": "[", "promotion.json": "{", "metrics.txt": "tidewater_", "goroutines.txt": "tidewater.serve+",
		"heap.pprof": "inuse_space", "cpu.pprof": "nanoseconds",
	}
	for _, f := range archive.File {
		text, err := fs.ReadFile(archive, f.Name)
		if unzipped, notZipped := gzip.NewReader(bytes.NewReader(text)); notZipped == nil {
			text, err = io.ReadAll(unzipped)
		}
		if name := path.Base(f.Name); err != nil || bytes.Contains(text, []byte("PLANTED")) || !bytes.Contains(text, []byte(want[name])) {
			t.Errorf("%s has a secret, or lacks %q: %v\n%.3000s", name, want[name], err, text)
		}
		delete(want, path.Base(f.Name))
	}
	if len(want) > 0 {
		t.Errorf("the bundle lacks %v", want)
	}
}

// failWithSecret stops a transform with a secret in a variable and in the detail of its failure.
func failWithSecret(t *testing.T, bs *brokers) {
	script := filepath.Join(bs.dir, "transform.js")
	if err := os.WriteFile(script, []byte("function transform(r) { throw env.KEY }"), 0o600); err != nil {
		t.Fatal(err)
	}
	must(t, "", "topic", "create", "in", "-p", "1", bs.kafka())
	must(t, "", "transform", "deploy", "x", "--file", script, "--input", "in", "--output", "out", "--allow-untiered",
		"--env", "KEY=PLANTED-variable", bs.kafka())
	must(t, "a\n", "produce", "in", bs.kafka())
	until(t, "the transform stops", func() error {
		if out := must(t, "", "transform", "list", bs.kafka()); !strings.Contains(out, "stopped") {
			return errors.New(out)
		}
		return nil
	})
}
