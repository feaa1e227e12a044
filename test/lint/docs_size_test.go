package lint

import (
	"io/fs"
	"os"
	"strings"
	"testing"
)

// wordsMax limits the Markdown of a folder or a file. Words are counted as by wc -w, so code blocks
// and the bars of tables count, too.
var wordsMax = map[string]int{
	"docs":                 150_000,
	"docs/ARCHITECTURE.md": 2_500,
}

// TestDocsStayShort shows that the documentation stays within wordsMax.
func TestDocsStayShort(t *testing.T) {
	tree := os.DirFS(root)
	for name, limit := range wordsMax {
		words := 0
		err := fs.WalkDir(tree, name, func(file string, _ fs.DirEntry, err error) error {
			if err != nil || !strings.HasSuffix(file, ".md") {
				return err
			}
			text, err := fs.ReadFile(tree, file)
			words += len(strings.Fields(string(text)))
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
		if words == 0 || words > limit {
			t.Errorf("%s has %d words, and may have %d: say each thing on one page, and link to it", name, words, limit)
		}
	}
}
