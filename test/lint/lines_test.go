package lint

import (
	"fmt"
	"io/fs"
	"os"
	"regexp"
	"strings"
	"testing"
	"unicode/utf8"
)

// The longest lines of prose, in characters. Indentation does not count.
const (
	commentColumnsMax  = 100
	markdownColumnsMax = 130
)

var (
	goProse = regexp.MustCompile(`^\t*(// ?[^\t ].*|//  +(?:-|\d+\.) .*)$`)
	// A line whose length comes from a link or a code span cannot be broken everywhere, so only the
	// rest counts.
	unbreakable = regexp.MustCompile("\\]\\([^)]*\\)|`[^`]*`|https?://\\S+")
)

// TestProseLinesAreShort shows that comments and documents have lines that people can read without
// losing their place. Code, tables, figures and generated pages (docs/reference, the folders of
// bench/results) do not count.
func TestProseLinesAreShort(t *testing.T) {
	err := fs.WalkDir(os.DirFS(root), ".", func(file string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if d.IsDir() && file != "." && (strings.HasPrefix(d.Name(), ".") || d.Name() == "testdata" || d.Name() == "bin" ||
			file == "docs/reference" || strings.HasPrefix(file, "bench/results/")) {
			return fs.SkipDir
		}
		var long []string
		switch {
		case d.IsDir():
			return nil
		case strings.HasSuffix(file, ".go"):
			long = longComments(file)
		case strings.HasSuffix(file, ".md"):
			long = longMarkdown(file)
		}
		for _, where := range long {
			t.Errorf("%s: the line is too long to read: break it", where)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

func longComments(file string) (long []string) {
	for i, line := range readLines(file) {
		if m := goProse.FindStringSubmatch(line); m != nil && !strings.HasPrefix(m[1], "//go:") && utf8.RuneCountInString(m[1]) > commentColumnsMax {
			long = append(long, fmt.Sprintf("%s:%d", file, i+1))
		}
	}
	return long
}

func longMarkdown(file string) (long []string) {
	code := false
	for i, line := range readLines(file) {
		text := strings.TrimSpace(line)
		if strings.HasPrefix(text, "```") {
			code = !code
		}
		if code || strings.HasPrefix(text, "|") || strings.HasPrefix(line, "    ") {
			continue
		}
		if utf8.RuneCountInString(unbreakable.ReplaceAllString(text, "")) > markdownColumnsMax {
			long = append(long, fmt.Sprintf("%s:%d", file, i+1))
		}
	}
	return long
}

func readLines(file string) []string {
	text, err := fs.ReadFile(os.DirFS(root), file)
	if err != nil {
		return nil
	}
	return strings.Split(string(text), "\n")
}
