package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"tidewater/schema/language"
)

func TestTransformTestPrintsAvroAsJSON(t *testing.T) {
	t.Parallel()
	s := newSchemaSite(t, t.TempDir())
	id, _ := s.register("T", language.Avro, transferAvro)
	script := filepath.Join(t.TempDir(), "transform.js")
	if err := os.WriteFile(script, []byte("function transform(record) { return record; }"), 0o600); err != nil {
		t.Fatal(err)
	}
	for address, decoded := range map[string]int{s.kafka(): 2, "--registry=" + s.url("registry"): 2, "--registry=127.0.0.1:1": 0} {
		out := must(t, id+"\x06Ann\x06Bob", "transform", "test", "--file", script, "--records", "-", address)
		if strings.Count(out, "Ann") != 2 || len(annPaysBob.FindAllString(out, -1)) != decoded {
			t.Errorf("%s: the input and the output are %q", address, out)
		}
	}
}

func TestJavaScriptTemplateTakesAvro(t *testing.T) {
	t.Parallel()
	s := newSchemaSite(t, t.TempDir())
	id, _ := s.register("T", language.Avro,
		`{"type":"record","name":"Login","fields":[{"name":"user","type":"string"},{"name":"password","type":["null","string"]}]}`)
	dir := filepath.Join(t.TempDir(), "clean")
	must(t, "", "transform", "init", dir)
	out := must(t, id+"\x06Ann\x02\x06xyz", "transform", "test", "--file", filepath.Join(dir, "transform.js"), "--records", "-", s.kafka())
	if strings.Count(out, "Ann") != 2 || strings.Count(out, "xyz") != 1 {
		t.Errorf("the input and the output are %q", out)
	}
}
