package lint

import (
	"go/scanner"
	"go/token"
	"io/fs"
	"os"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"
)

// The widest line of Go code, and the columns that a tab counts for.
const (
	codeColumnsMax = 160
	tabColumns     = 4
)

// TestCodeLinesAreNarrow shows that no line of Go code, tests included, is wider than a screen.
func TestCodeLinesAreNarrow(t *testing.T) {
	err := fs.WalkDir(os.DirFS(root), ".", func(file string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && file != "." && (strings.HasPrefix(d.Name(), ".") || d.Name() == "testdata" || d.Name() == "bin"):
			return fs.SkipDir
		case !d.IsDir() && strings.HasSuffix(file, ".go"):
			for _, line := range wideLines(readLines(file)) {
				t.Errorf("%s:%d: the line is wider than %d columns: break it", file, line, codeColumnsMax)
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

// TestWideLineIsFound shows that the rule counts tabs, and leaves the text of a raw string alone.
func TestWideLineIsFound(t *testing.T) {
	x := strings.Repeat("x", codeColumnsMax-tabColumns)
	if got := wideLines([]string{"\t" + x, "\tx" + x, "s = `", x + x, "`"}); !slices.Equal(got, []int{2}) {
		t.Errorf("lines %v are too wide, want line 2", got)
	}
}

// wideLines returns the numbers of the lines that are too wide. A raw string of several lines does
// not count, because a break would change its value.
func wideLines(lines []string) (wide []int) {
	text := []byte(strings.Join(lines, "\n"))
	file := token.NewFileSet().AddFile("", -1, len(text))
	var s scanner.Scanner
	s.Init(file, text, nil, 0)
	raw := map[int]bool{}
	for at, kind, literal := s.Scan(); kind != token.EOF; at, kind, literal = s.Scan() {
		if breaks := strings.Count(literal, "\n"); kind == token.STRING && breaks > 0 {
			for i := range breaks + 1 {
				raw[file.Line(at)+i] = true
			}
		}
	}
	for i, line := range lines {
		if utf8.RuneCountInString(line)+(tabColumns-1)*strings.Count(line, "\t") > codeColumnsMax && !raw[i+1] {
			wide = append(wide, i+1)
		}
	}
	return wide
}
