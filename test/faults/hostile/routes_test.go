package main

import (
	"bytes"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"
	"testing"
)

const root = "../../.."

// A new HTTP server cannot be missing from the attack.
func TestEveryPackageWithRoutesHasAPort(t *testing.T) {
	known := []string{"broker/auditlog", "security/auth/oidctest"} // these serve no client of a broker
	for _, p := range new(addresses).ports() {
		known = append(known, p.packages...)
	}
	err := fs.WalkDir(os.DirFS(root), ".", func(name string, d fs.DirEntry, err error) error {
		if err == nil && d.IsDir() && (name != "." && name[0] == '.' || slices.Contains([]string{"test", "bench", "bin", "deploy"}, name)) {
			return fs.SkipDir
		}
		if err != nil || path.Ext(name) != ".go" || strings.HasSuffix(name, "_test.go") {
			return err
		}
		text, err := os.ReadFile(path.Join(root, name))
		if bytes.Contains(text, []byte("ServeMux")) && !slices.Contains(known, path.Dir(name)) {
			t.Errorf("%s has routes: add its package to ports", name)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}

func TestEnvelopeHasTheCallsOfTransformsAndLinks(t *testing.T) {
	calls, err := envelopeCalls(root)
	for _, want := range []string{`{"deployment":{"outputs":[TEXTS]}}`, `{"link_verb":"create","name":"a","spec":{"configs":{MEMBERS}}}`} {
		if !slices.Contains(calls, want) {
			t.Errorf("%s is not among %q: %v", want, calls, err)
		}
	}
}

// Each example stands for one way in which the source code names a route, a parameter or a list.
func TestSurfaceIsReadFromTheSource(t *testing.T) {
	for dir, examples := range map[string][]string{
		"broker/admin":            {"PUT /v1/promotion", "topic"},
		"console":                 {"POST /connect/{cluster}/edit", "password"},
		"catalog/server":          {"POST /v1/oauth/tokens", `{"table-changes":[OBJECTS]}`, `{"updates":{MEMBERS}}`},
		"schema":                  {"DELETE /mode/{subject}"},
		"proxy":                   {"POST /consumers/{group}/instances/{instance}/offsets"},
		"proxy/internal/consumer": {`{"offsets":[OBJECTS]}`},
	} {
		s, err := readSurface(root, dir)
		if err != nil {
			t.Fatal(err)
		}
		for _, want := range examples {
			if !slices.Contains(slices.Concat(s.routes, s.parameters, s.lists), want) {
				t.Errorf("%s lacks %s: %q", dir, want, s)
			}
		}
	}
}
