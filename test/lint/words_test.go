package lint

import (
	"fmt"
	"go/scanner"
	"go/token"
	"io/fs"
	"maps"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// plainWords are words that comments, strings and documents must not use, each with what to write
// instead.
var plainWords = map[string]string{
	"anew":     `"again", or the verb that says what happens: rebuild, rewrite, restart, join as a new broker`,
	"deposed":  `"replaced": another leader was elected`,
	"lest":     `"so that … not"`,
	"nobody's": `"without an owner", or say what does not happen`,
	"unawares": `"has not noticed yet"`,
	"whom":     `a sentence that names the person, broker or client`,
	"whosever": `a sentence that names the owner`,
}

// plainWord finds candidates. An identifier in a document, such as old_anew, is one word and no
// match.
var plainWord = regexp.MustCompile(`(?i)\b(` + strings.Join(slices.Sorted(maps.Keys(plainWords)), "|") + `)\b`)

// TestWordsArePlain shows that no comment or string of a Go file, and no Markdown file, uses a word
// of plainWords. Names in Go code do not count. A file that must quote such words is listed as
// "word FILE" in testdata/allowed.txt.
func TestWordsArePlain(t *testing.T) {
	allow := readAllowed(t)
	used := map[string]bool{}
	files := 0
	tree := os.DirFS(root)
	err := fs.WalkDir(tree, ".", func(file string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if d.IsDir() && file != "." && (strings.HasPrefix(d.Name(), ".") || d.Name() == "testdata" || d.Name() == "bin") {
			return fs.SkipDir
		}
		isGo := strings.HasSuffix(file, ".go")
		if d.IsDir() || !isGo && !strings.HasSuffix(file, ".md") {
			return nil
		}
		text, err := fs.ReadFile(tree, file)
		if err != nil {
			return err
		}
		files++
		find := wordsOfText
		if isGo {
			find = wordsOfGo
		}
		for _, w := range find(text) {
			if _, ok := allow["word "+file]; ok {
				used["word "+file] = true
				break
			}
			t.Errorf("%s:%d: %q is not plain English: write %s", file, w.line, w.word, plainWords[strings.ToLower(w.word)])
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	if files < 100 {
		t.Errorf("only %d files were read: did the tree move?", files)
	}
	for key := range allow {
		if strings.HasPrefix(key, "word ") && !used[key] {
			t.Errorf("testdata/allowed.txt: %q is no longer needed: delete the line", key)
		}
	}
}

// foundWord is a word of plainWords, as the text has it, and its line.
type foundWord struct {
	word string
	line int
}

// wordsOfText finds plainWords anywhere in a text.
func wordsOfText(text []byte) (found []foundWord) {
	for _, at := range plainWord.FindAllIndex(text, -1) {
		found = append(found, foundWord{string(text[at[0]:at[1]]), 1 + strings.Count(string(text[:at[0]]), "\n")})
	}
	return found
}

// wordsOfGo finds plainWords in the comments and strings of a Go file. A comment may name an
// exported identifier of the file: a doc comment has to.
func wordsOfGo(text []byte) (found []foundWord) {
	if !plainWord.Match(text) {
		return nil // most files: saves the scan
	}
	file := token.NewFileSet().AddFile("", -1, len(text))
	exported := map[string]bool{}
	var s scanner.Scanner
	s.Init(file, text, nil, scanner.ScanComments)
	for {
		pos, tok, literal := s.Scan()
		switch tok {
		case token.EOF:
			return slices.DeleteFunc(found, func(w foundWord) bool { return exported[w.word] })
		case token.IDENT:
			exported[literal] = token.IsExported(literal)
		case token.COMMENT, token.STRING:
			if s, err := strconv.Unquote(literal); tok == token.STRING && err == nil && literal[0] == '"' {
				literal = strings.ReplaceAll(s, "\n", " ") // an escaped line break is neither a letter nor a line of the file
			}
			for _, w := range wordsOfText([]byte(literal)) {
				found = append(found, foundWord{w.word, file.Line(pos) + w.line - 1})
			}
		}
	}
}

// TestWordsAreFound shows which places of a Go file count, and that lines are right.
func TestWordsAreFound(t *testing.T) {
	const text = "package p\n\n// Begins Anew.\nvar anew, x = 1, \"a\\nlest\"\n\n/* a\nwhom */\nvar y = `\n" +
		"nobody's`\n// renewed, the latest\n\n// Deposed is a name.\nfunc Deposed() {}\n"
	want := []foundWord{{"Anew", 3}, {"lest", 4}, {"whom", 7}, {"nobody's", 9}}
	if got := wordsOfGo([]byte(text)); fmt.Sprint(got) != fmt.Sprint(want) {
		t.Errorf("found %v, want %v", got, want)
	}
}
