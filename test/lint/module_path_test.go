package lint

import (
	"bytes"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// module is what the paths of the tree's packages begin with.
const module = "tidewater/"

const setModulePath = "deploy/release/set-module-path"

// In a copy of the tree, all imports resolve after the script has run, also for the second time.
func TestModulePathCanBeChanged(t *testing.T) {
	dir := copyImports(t)
	run := func(program string, args ...string) ([]byte, error) {
		c := exec.Command(program, args...)
		c.Dir = dir
		return c.Output()
	}
	script := filepath.Join(dir, setModulePath)
	for _, wrong := range []string{"", "https://example.com/a", "example.com/a/", "example.com/a#b"} {
		if _, err := run(script, wrong); !strings.Contains(stderrOf(err), "want one module path") {
			t.Fatalf("the path %q: got %v, want a refusal", wrong, err)
		}
	}
	const last = "example.org/Owner/water"
	for _, to := range []string{"example.com/a-b/tidewater", last} {
		if _, err := run(script, to); err != nil {
			t.Fatalf("change to %s: %v%s", to, err, stderrOf(err))
		}
	}
	if out, err := run("go", "list", "-test", "./..."); err != nil || !bytes.Contains(out, []byte(last+"/tidewatertest\n")) {
		t.Errorf("go list: %v%s", err, stderrOf(err))
	}
	for file, want := range map[string]string{
		"deploy/operator/go.mod":              "module " + last + "/deploy/operator\n",
		"examples/go/go.mod":                  "module examples\n",
		"internal/observe/loglevel/levels.go": `const module = "` + last + `/"`,
		"test/lint/module_path_test.go":       `const module = "` + last + `/"`,
		"catalog/external/external_test.go":   `"tidewater/lake/`, // the key of an object
	} {
		if text, err := os.ReadFile(filepath.Join(dir, file)); !bytes.Contains(text, []byte(want)) {
			t.Errorf("%s lacks %q: %v", file, want, err)
		}
	}
}

// copyImports copies the script, the modules and the Go files. To save time, a Go file ends after
// its imports, unless the rest has a string that looks like one of our paths.
func copyImports(t *testing.T) string {
	dir, tree := t.TempDir(), os.DirFS(root)
	err := fs.WalkDir(tree, ".", func(file string, d fs.DirEntry, err error) error {
		switch {
		case err != nil || file == ".":
			return err
		case d.IsDir() && (d.Name()[0] == '.' || slices.Contains([]string{"testdata", "bin", "dist"}, d.Name())):
			return fs.SkipDir
		case d.IsDir():
			return os.Mkdir(filepath.Join(dir, file), 0o700)
		case file != setModulePath && !slices.Contains([]string{".go", ".mod", ".sum"}, path.Ext(file)):
			return nil
		}
		text, err := fs.ReadFile(tree, file)
		if err != nil {
			return err
		}
		if path.Ext(file) == ".go" {
			f, err := parser.ParseFile(token.NewFileSet(), file, text, parser.ImportsOnly)
			if err != nil {
				return err
			}
			end := f.End() - f.FileStart
			if rest := string(text[end:]); !strings.Contains(rest, `"`+module) && !strings.Contains(rest, `"tidewater/`) {
				text = append(text[:end], '\n')
			}
		}
		return os.WriteFile(filepath.Join(dir, file), text, 0o700)
	})
	if err != nil {
		t.Fatal(err)
	}
	return dir
}
