package project

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"tidewater/internal/testrace"
	"tidewater/transform/guest"
)

func TestMain(m *testing.M) {
	guest.Main()
	os.Exit(m.Run())
}

func shell(dir, command string) (string, error) {
	cmd := exec.Command("sh", "-c", command)
	cmd.Dir = dir
	out, err := cmd.CombinedOutput()
	return string(out), err
}

func TestTemplatesBuildAndDropThePassword(t *testing.T) {
	testrace.SkipSlow(t)
	// The command that succeeds if the machine has what the build needs.
	for language, available := range map[string]string{
		"javascript": "true",
		"go":         "cp go.sum before && go mod download && cmp go.sum before",
		"rust":       "rustup target list --installed | grep -q wasm32-wasip1",
	} {
		t.Run(language, func(t *testing.T) {
			dir := filepath.Join(t.TempDir(), "it's new")
			next, err := Write(dir, "1.drop password", language)
			if err != nil {
				t.Fatal(err)
			}
			if out, err := shell(dir, available); err != nil && !strings.Contains(out, "go.sum") {
				t.Skipf("%s: %v: %s", available, err, out)
			} else if err != nil {
				t.Fatal(out)
			}
			if out, err := shell(t.TempDir(), strings.Join(next, " && ")); err != nil {
				t.Fatalf("%q: %v: %s", next, err, out)
			}
			file := "transform.wasm"
			if len(next) == 0 {
				file = "transform.js"
			} else if testing.Short() {
				return // compiling the module takes seconds
			}
			wantPasswordDropped(t, filepath.Join(dir, file))
		})
	}
}

func wantPasswordDropped(t *testing.T, file string) {
	code, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	g, err := guest.Start(t.Context(), &guest.Program{Code: code, Input: "in", Outputs: []string{"out"}}, guest.Host{})
	if err != nil {
		t.Fatal(err)
	}
	defer g.Close()
	in := []guest.Record{
		{Key: []byte("k"), Value: []byte(`{"id":1500000000000000001,"password":"x"}`), Headers: []guest.Header{{Key: []byte("h")}}},
		{Key: []byte("k")},
		{Value: []byte("password: x")},
	}
	var out []guest.Output
	for done := 0; err == nil && len(in) > 0; in = in[done:] {
		out, done, err = g.Run(t.Context(), 0, in, out)
	}
	if _, failed := err.(*guest.Failure); !failed || len(in) != 1 || len(out) != 2 ||
		string(out[0].Key) != "k" || string(out[0].Value) != `{"id":1500000000000000001}` || len(out[0].Headers) != 1 || out[1].Value != nil {
		t.Errorf("%+v, %v", out, err)
	}
}

func TestWriteOverwritesNothing(t *testing.T) {
	dir := t.TempDir()
	mine := filepath.Join(dir, "main.go")
	if err := os.WriteFile(mine, []byte("mine"), 0o644); err != nil {
		t.Fatal(err)
	}
	_, err := Write(dir, "t", "go")
	text, _ := os.ReadFile(mine)
	if files, _ := os.ReadDir(dir); err == nil || !strings.Contains(err.Error(), "main.go exists") || len(files) != 1 || string(text) != "mine" {
		t.Errorf("%v; the folder has %v, and the file %q", err, files, text)
	}
	if _, err := Write(dir, "t", "../go"); err == nil || !strings.Contains(err.Error(), "choose javascript, go or rust") {
		t.Errorf("got %v", err)
	}
}
