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

const guaranteesPage = "docs/guarantees.md"

// pagesWithTests name the tests behind our promises.
var pagesWithTests = []string{guaranteesPage, "docs/operations/tests.md", "test/faults/timers.md"}

var (
	testFunc = regexp.MustCompile(`(?m)^func (Test\w+)\(`)
	// codeSpan finds `text`, and whether a colon follows: `broker/log/journal`: `TestA`, `TestB`.
	codeSpan = regexp.MustCompile("`([^`]+)`(:?)")
)

// Each test that a page names exists in the package named before it, and each promise names one.
func TestGuaranteesNameTestsThatExist(t *testing.T) {
	tests := testsOfTree(t)
	for _, page := range pagesWithTests {
		if checkNamedTests(t, page, textOfPage(t, page), tests) == 0 {
			t.Errorf("%s names no tests: has its format changed?", page)
		}
	}
}

// Each metric that a promise names is in the reference, which is generated from the code.
func TestGuaranteesNameMetricsThatExist(t *testing.T) {
	reference := textOfPage(t, "docs/reference/metrics.md")
	metrics := regexp.MustCompile("`tidewater_[a-z_]+`").FindAllString(textOfPage(t, guaranteesPage), -1)
	if len(metrics) == 0 {
		t.Errorf("%s names no metrics: has its format changed?", guaranteesPage)
	}
	for _, metric := range metrics {
		if !strings.Contains(reference, metric) {
			t.Errorf("%s: there is no metric %s: name the one that shows the promise today", guaranteesPage, metric)
		}
	}
}

func textOfPage(t *testing.T, page string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(root, page))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// checkNamedTests returns how many tests a page names. A package holds for the
// tests after it, up to the next blank line, heading or list item.
func checkNamedTests(t *testing.T, page, text string, tests map[string]bool) (named int) {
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
