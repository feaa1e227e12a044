package main

import (
	"flag"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"tidewater/test/e2e/docs/docpage"
)

var rewrite = flag.Bool("rewrite", false, "copy the files of examples/ into the pages that include them")

// included matches a link to an example, and the block after it. The groups are all before the
// block's text, and the file.
var included = regexp.MustCompile("(?ms)^(\\[(examples/\\S+)\\]\\(\\S+\\):\n\n```\\w+\n).*?^```$")

// Shows that a page has each example, and that it has the text of the file.
func TestReferenceOfExamples(t *testing.T) {
	t.Chdir("../../..")
	read := func(path string) string {
		text, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		return string(text)
	}
	pages, err := docpage.ReadAll(os.DirFS("."))
	if err != nil {
		t.Fatal(err)
	}
	shown := map[string]bool{}
	for _, page := range pages {
		for _, m := range included.FindAllStringSubmatch(read(page.Path), -1) {
			shown[m[2]] = true
			switch want := m[1] + read(m[2]) + "```"; {
			case m[0] == want:
			case !*rewrite:
				t.Errorf("%s differs from %s: change the example, and run make reference", page.Path, m[2])
			default:
				if err := os.WriteFile(page.Path, []byte(strings.Replace(read(page.Path), m[0], want, 1)), 0o644); err != nil {
					t.Fatal(err)
				}
			}
		}
	}
	for _, pattern := range []string{"python/*.py", "node/*.js", "go/*.go", "go/*/*.go", "java/src/*/java/*.java"} {
		files, _ := filepath.Glob("examples/" + pattern)
		if len(files) == 0 {
			t.Errorf("there are no examples/%s", pattern)
		}
		for _, file := range files {
			if !shown[file] {
				t.Errorf("no page includes %s", file)
			}
		}
	}
}
