package lint

import (
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// attackPages name the tests behind our safety rules and the pages for operators.
var attackPages = []string{"docs/attacks.md", "docs/attacks/*.md", "docs/operations/tests.md"}

var (
	testFunc = regexp.MustCompile(`(?m)^func (Test\w+)\(`)
	// codeSpan finds `text`, and whether a colon follows: `broker/log/journal`: `TestA`, `TestB`.
	codeSpan = regexp.MustCompile("`([^`]+)`(:?)")
)

// TestAttacksNameTestsThatExist shows that each test named in attackPages exists in the package
// named before it, and that each section there names one.
func TestAttacksNameTestsThatExist(t *testing.T) {
	tests := testsOfTree(t)
	named := 0
	for _, pattern := range attackPages {
		files, err := filepath.Glob(filepath.Join(root, pattern))
		if err != nil {
			t.Fatal(err)
		}
		for _, file := range files {
			text, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			named += checkAttacks(t, filepath.Base(file), string(text), tests)
		}
	}
	if named == 0 {
		t.Errorf("%q name no tests: were the pages moved, or is their format another one?", attackPages)
	}
}

// checkAttacks returns how many tests a page names. A package holds for the
// tests after it, up to the next blank line, heading or list item.
func checkAttacks(t *testing.T, page, text string, tests map[string]bool) (named int) {
	section, inSection := "", 0
	endSection := func() {
		if section != "" && inSection == 0 {
			t.Errorf("%s: %q names no test", page, section)
		}
	}
	pkg := ""
	for line := range strings.Lines(text) {
		if strings.TrimSpace(line) == "" || strings.HasPrefix(line, "#") || strings.HasPrefix(line, "- ") {
			pkg = ""
		}
		if title, ok := strings.CutPrefix(line, "### "); ok {
			endSection()
			section, inSection = strings.TrimSpace(title), 0
		}
		for _, span := range codeSpan.FindAllStringSubmatch(line, -1) {
			name, _, _ := strings.Cut(span[1], "/") // without the subtest
			switch {
			case span[2] == ":":
				pkg = span[1]
			case strings.HasPrefix(name, "Test"):
				named++
				inSection++
				if !tests[pkg+"."+name] {
					t.Errorf("%s: package %q has no test %s: name the test that shows the rule today", page, pkg, name)
				}
			}
		}
	}
	endSection()
	return named
}

// testsOfTree returns all test functions, as "broker/log/journal.TestName".
func testsOfTree(t *testing.T) map[string]bool {
	t.Helper()
	tests := map[string]bool{}
	tree := os.DirFS(root)
	err := fs.WalkDir(tree, ".", func(file string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if d.IsDir() && file != "." && (strings.HasPrefix(d.Name(), ".") || d.Name() == "testdata" || d.Name() == "bin") {
			return fs.SkipDir
		}
		if !strings.HasSuffix(file, "_test.go") {
			return nil
		}
		text, err := fs.ReadFile(tree, file)
		if err != nil {
			return err
		}
		for _, m := range testFunc.FindAllSubmatch(text, -1) {
			tests[path.Dir(file)+"."+string(m[1])] = true
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return tests
}
