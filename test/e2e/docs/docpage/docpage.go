// Package docpage reads the code in the repository's Markdown pages: fenced blocks, the shell
// commands in them with the output that the page shows, and code spans. The tests of the
// documentation use it; test/e2e/docs describes the rules that pages follow.
package docpage

import (
	"fmt"
	"io/fs"
	"regexp"
	"slices"
	"strings"
)

// Page is one Markdown file.
type Page struct {
	Path   string // from the root of the repository, with slashes
	Blocks []Block
	Spans  []Span // code spans outside the blocks
}

// Block is a fenced block.
type Block struct {
	Line     int    // of the opening fence, from 1
	Language string // empty if the fence names none
	Text     string // without the indentation of the fence
	Mark     Mark   // from the comment after the block
	Commands []Command
}

// Command is one shell command of a block in the language sh or console.
type Command struct {
	Line   int
	Text   string   // without the prompt; with continuation lines and here-documents
	Output []string // the lines that a console block shows after the command
	Mark   Mark     // that of its block
}

// Span is the text between two backticks.
type Span struct {
	Line int
	Text string
	// Reason is set if the span is part of a mark, which says that no test runs the commands that
	// begin with Text.
	Reason string
}

// Mark says why the test of the documentation leaves code out. At most one field is
// set, and the zero value means that the code has no mark.
type Mark struct {
	Reason string // why no test runs the code
	Target string // the make target that runs it
}

var (
	fence        = regexp.MustCompile("^( *)```(\\w*)$")
	span         = regexp.MustCompile("`([^`]+)`")
	hereDocument = regexp.MustCompile(`<<'?(\w+)'?$`)
	// blockMark has the reason in the first group, and the target in the second.
	blockMark = regexp.MustCompile("^<!-- (?:Not run by the tests: ([^>]+)|Run by `make ([a-z0-9-]+)[^>]+) -->")
	// spanMark has the code spans in the first group, and the reason in the second.
	spanMark = regexp.MustCompile("<!-- The (?:tests do|gate does) not run((?:[^`>:]*`[^`]+`)+)[^`>:]*:\\s([^>]+)\\s-->")
)

// ReadAll parses all pages of a repository, in the order of their paths. It leaves out hidden
// folders, what make creates, test data and the results of benchmarks.
func ReadAll(repository fs.FS) ([]Page, error) {
	skipped := []string{"bin", "data", "dist", "node_modules", "raw", "results", "testdata"}
	var pages []Page
	err := fs.WalkDir(repository, ".", func(path string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && path != "." && (d.Name()[0] == '.' || slices.Contains(skipped, d.Name())):
			return fs.SkipDir
		case !strings.HasSuffix(path, ".md"):
			return nil
		}
		text, err := fs.ReadFile(repository, path)
		if err != nil {
			return err
		}
		page, err := Parse(path, string(text))
		pages = append(pages, page)
		return err
	})
	return pages, err
}

// Parse parses one page. It fails if a block has no closing fence.
func Parse(path, text string) (Page, error) {
	page := Page{Path: path}
	lines := strings.Split(text, "\n")
	prose := slices.Clone(lines) // the same lines, with the blocks blanked
	for i := 0; i < len(lines); i++ {
		open := fence.FindStringSubmatch(lines[i])
		if open == nil {
			continue
		}
		length := slices.Index(lines[i+1:], open[1]+"```")
		if length < 0 {
			return page, fmt.Errorf("%s:%d: the block has no closing fence with the same indentation", path, i+1)
		}
		var body []string
		for _, line := range lines[i+1 : i+1+length] {
			body = append(body, strings.TrimPrefix(line, open[1]))
		}
		end := i + length + 2
		after := strings.Join(strings.Fields(strings.Join(lines[end:], " ")), " ")
		block := Block{Line: i + 1, Language: open[2], Text: strings.Join(body, "\n") + "\n", Mark: findMark(after)}
		if block.Language == "sh" || block.Language == "console" {
			block.Commands = commands(block, body)
		}
		page.Blocks = append(page.Blocks, block)
		clear(prose[i:end])
		i = end - 1
	}
	page.Spans = spans(strings.Join(prose, "\n"))
	return page, nil
}

// commands splits the lines of a shell block. In a console block, a command begins with "$ " and
// the other lines are output.
func commands(block Block, lines []string) []Command {
	var all []Command
	for i := 0; i < len(lines); i++ {
		text, prompted := strings.CutPrefix(lines[i], "$ ")
		if strings.TrimSpace(text) == "" || block.Language == "sh" && text[0] == '#' {
			continue
		}
		if block.Language == "console" && !prompted {
			if len(all) > 0 {
				all[len(all)-1].Output = append(all[len(all)-1].Output, text)
			}
			continue
		}
		c := Command{Line: block.Line + 1 + i, Text: text, Mark: block.Mark}
		here := hereDocument.FindStringSubmatch(text)
		for i+1 < len(lines) && (strings.HasSuffix(lines[i], `\`) || here != nil && lines[i] != here[1]) {
			i++
			c.Text += "\n" + lines[i]
		}
		all = append(all, c)
	}
	return all
}

func findMark(text string) Mark {
	m := blockMark.FindStringSubmatch(text)
	if m == nil {
		return Mark{}
	}
	return Mark{Reason: m[1], Target: m[2]}
}

func spans(prose string) []Span {
	var all []Span
	marks := spanMark.FindAllStringSubmatchIndex(prose, -1)
	oneLine := func(begin, end int) string { return strings.Join(strings.Fields(prose[begin:end]), " ") }
	for _, at := range span.FindAllStringSubmatchIndex(prose, -1) {
		s := Span{Line: 1 + strings.Count(prose[:at[0]], "\n"), Text: oneLine(at[2], at[3])}
		for _, mark := range marks {
			if mark[2] <= at[0] && at[1] <= mark[3] {
				s.Reason = oneLine(mark[4], mark[5])
			}
		}
		all = append(all, s)
	}
	return all
}

// Call is one use of a program in a page.
type Call struct {
	Line      int
	Arguments []string // with their quotes
	Inline    bool     // in a code span, where a command may be incomplete
}

// word matches a shell word, an operator that ends a command, or a comment.
var word = regexp.MustCompile(`#.*|&&|[;|<>\n]|(?:'[^']*'|"[^"]*"|\\\||[^\s;|<>'"])+`)

// Calls returns the uses of a program in the page's commands, marked or not, and in its code spans.
// The program may have a folder, and may follow variables, "sudo -u USER" or the "--" of a program
// that starts it.
func (p Page) Calls(program string) []Call {
	var all []Call
	for _, b := range p.Blocks {
		for _, c := range b.Commands {
			for _, arguments := range calls(program, c.Text) {
				all = append(all, Call{Line: c.Line, Arguments: arguments})
			}
		}
	}
	for _, s := range p.Spans {
		for _, arguments := range calls(program, s.Text) {
			all = append(all, Call{Line: s.Line, Arguments: arguments, Inline: true})
		}
	}
	return all
}

func calls(program, text string) [][]string {
	var all [][]string
	var words []string
	for _, w := range append(word.FindAllString(strings.ReplaceAll(text, "\\\n", " "), -1), ";") {
		if w != "&&" && !strings.ContainsAny(w[:1], ";|<>\n#") {
			words = append(words, w)
			continue
		}
		words = words[slices.Index(words, "--")+1:]
		if len(words) > 3 && words[0] == "sudo" && words[1] == "-u" {
			words = words[3:]
		}
		for len(words) > 0 && strings.Contains(words[0], "=") {
			words = words[1:]
		}
		if len(words) > 0 && slices.Contains([]string{program, "bin/" + program, "/" + program}, words[0]) {
			all = append(all, words[1:])
		}
		words = nil
	}
	return all
}
