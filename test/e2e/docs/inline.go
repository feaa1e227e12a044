package main

import (
	"errors"
	"fmt"
	"io/fs"
	"regexp"
	"slices"
	"strings"

	"tidewater/test/e2e/docs/docpage"
)

const (
	referencePage = "docs/reference/commands.md"
	settingsPage  = "docs/reference/settings.md"
	// testsPage has the marks of make targets, which hold for all pages.
	testsPage = "docs/operations/tests.md"
)

var (
	// programs are the words that begin a call. A span that begins with another word is a call if
	// that word is a script, or if a flag with a value follows.
	programs = strings.Fields(`apt apt-get aws az cat chgrp chmod chown cp curl docker gcloud git go helm java journalctl kcat kill
		kubectl make mc mkdir mv mvn npm openssl pip promtool python python3 rm scp sha256sum ssh sudo sysctl systemctl tar tidewater unzip`)
	otherCall = regexp.MustCompile(`^(\./\S+|\S+\.sh) |^[a-z][\w.-]* (.* )?--?[a-z][a-z-]* [^-]`)

	assignment  = regexp.MustCompile(`^[A-Z_]+=`)
	usageLine   = regexp.MustCompile("(?m)^## `(tidewater(?: [a-z][a-z0-9-]*)+)(.*)`$")
	inlineUse   = regexp.MustCompile(`\binline '([^']+)'`)
	comment     = regexp.MustCompile(`(?m)(^|\s)#.*`)
	includeLine = regexp.MustCompile(`(?m)^include (.*)`)
	suiteScript = regexp.MustCompile(`\./(test/e2e/\S+)`)
)

// sources are the files that decide what a code span is, and which suite runs it.
type sources struct {
	repository                fs.FS
	gate, makefile, reference string
	// usages has the arguments of each command of tidewater: "tidewater topic describe" has " NAME".
	usages map[string]string
	// makeMarks are the spans of testsPage.
	makeMarks []docpage.Span
}

func readSources(repository fs.FS, pages []docpage.Page) (*sources, error) {
	gate, gateErr := fs.ReadFile(repository, ".ci/run")
	makefile, makefileErr := readMakefiles(repository)
	reference, referenceErr := fs.ReadFile(repository, referencePage)
	settings, settingsErr := fs.ReadFile(repository, settingsPage)
	s := &sources{repository: repository, gate: string(gate), makefile: string(makefile), reference: string(reference), usages: map[string]string{}}
	s.reference += strings.ReplaceAll(string(settings), "\n| `", "\n| `--") // each setting is a flag, too
	for _, m := range usageLine.FindAllStringSubmatch(s.reference, -1) {
		s.usages[m[1]] = m[2]
	}
	if i := slices.IndexFunc(pages, func(p docpage.Page) bool { return p.Path == testsPage }); i >= 0 {
		s.makeMarks = pages[i].Spans
	}
	return s, errors.Join(gateErr, makefileErr, referenceErr, settingsErr)
}

// readMakefiles returns the Makefile, followed by the files that it includes.
func readMakefiles(repository fs.FS) ([]byte, error) {
	all, err := fs.ReadFile(repository, "Makefile")
	if m := includeLine.FindSubmatch(all); m != nil {
		for name := range strings.FieldsSeq(string(m[1])) {
			text, errRead := fs.ReadFile(repository, name)
			all, err = append(all, text...), errors.Join(err, errRead)
		}
	}
	return all, err
}

// splitCall returns the words of a text without its variables, and the names of these variables.
// Only make takes variables after the program.
func splitCall(text string) (words, variables []string) {
	for _, word := range strings.Fields(text) {
		if name := assignment.FindString(word); name != "" && (len(words) == 0 || words[0] == "make") {
			variables = append(variables, name)
		} else {
			words = append(words, strings.TrimPrefix(word, "bin/"))
		}
	}
	return words, variables
}

// isCommand reports whether a reader would type the text. The package comment has the rule.
func (s *sources) isCommand(text string) bool {
	words, variables := splitCall(text)
	switch {
	case len(words) < 2 || strings.HasSuffix(words[1], ":"): // a word, or a message
		return false
	case !slices.Contains(programs, words[0]):
		return otherCall.MatchString(strings.Join(words, " "))
	case words[0] == "make" || len(variables) > 0:
		return true
	case words[0] != "tidewater":
		return len(words) > 2
	}
	// Split the words into the longest command of the reference, and the rest.
	end := len(words)
	for ; end > 1; end-- {
		if _, ok := s.usages[strings.Join(words[:end], " ")]; ok {
			break
		}
	}
	usage, rest := s.usages[strings.Join(words[:end], " ")], words[end:]
	if slices.ContainsFunc(rest, func(word string) bool { return !strings.HasPrefix(word, "-") }) {
		return true
	}
	// Only flags are left. They make a command if it runs as it is: it requires no argument, and no
	// flag requires a value.
	needsValue := func(flag string) bool { return !strings.Contains(s.reference, flag+"` | `false` |") }
	return len(rest) > 0 && (usage == "" || strings.HasPrefix(usage, " [")) && !slices.ContainsFunc(rest, needsValue)
}

// gateRuns reports whether the gate runs a make target, with any variables.
func (s *sources) gateRuns(target string) bool {
	return regexp.MustCompile(`step '.*' (.* )?make ` + regexp.QuoteMeta(target) + `\s`).MatchString(s.gate)
}

// rule returns the rule of a make target, with its help text and its recipe.
func (s *sources) rule(target string) string {
	return regexp.MustCompile(`(?m)^` + regexp.QuoteMeta(target) + `:.*(\n(\t|ifdef|else|endif).*)*`).FindString(s.makefile)
}

// suiteRuns reports whether a script of a make target has a line with the words of a command, in
// their order.
func (s *sources) suiteRuns(target, command string) bool {
	line := regexp.MustCompile(`(?m)^\s*` + strings.ReplaceAll(regexp.QuoteMeta(command), " ", " (.* )?") + `( |$)`)
	for _, m := range suiteScript.FindAllStringSubmatch(s.rule(target), -1) {
		if script, err := fs.ReadFile(s.repository, m[1]); err == nil && line.Match(script) {
			return true
		}
	}
	return false
}

// findMark returns the span of a mark that names the first words of a command. A mark cannot name
// all of tidewater or make.
func findMark(spans []docpage.Span, command string) (docpage.Span, bool) {
	words, _ := splitCall(command)
	for _, s := range spans {
		if s.Reason != "" && s.Text != "tidewater" && s.Text != "make" && strings.HasPrefix(strings.Join(words, " ")+" ", s.Text+" ") {
			return s, true
		}
	}
	return docpage.Span{}, false
}

// spanTexts returns the code spans of a page, except those in marks and the usage lines of the
// reference. It splits a span at "&&".
func spanTexts(page docpage.Page, src *sources) []docpage.Span {
	var all []docpage.Span
	for _, s := range page.Spans {
		if s.Reason != "" || page.Path == referencePage && strings.Contains(src.reference, "## `"+s.Text+"`") {
			continue
		}
		for text := range strings.SplitSeq(s.Text, " && ") {
			all = append(all, docpage.Span{Line: s.Line, Text: text})
		}
	}
	return all
}

// addInline decides which test runs each command in the sentences and tables of the page.
func (p *plan) addInline(scenario string, src *sources) error {
	spans := spanTexts(p.page, src)
	var problems []error
	for _, m := range inlineUse.FindAllStringSubmatch(comment.ReplaceAllString(scenario, ""), -1) {
		if !slices.ContainsFunc(spans, func(s docpage.Span) bool { return s.Text == m[1] }) {
			problems = append(problems, fmt.Errorf("%s: inline '%s': %s has no such code span; copy the text from the page, or delete the line",
				scenarioPath(p.page), m[1], p.page.Path))
		}
		if !slices.Contains(p.inline, m[1]) {
			p.inline = append(p.inline, m[1])
		}
	}
	for _, s := range spans {
		inBlock := slices.ContainsFunc(p.steps, func(step *step) bool { return step.Text == s.Text })
		if inBlock || slices.Contains(p.inline, s.Text) || !src.isCommand(s.Text) {
			continue
		}
		mark, err := p.whyLeftOut(s.Text, src)
		if err != nil {
			problems = append(problems, fmt.Errorf("%s:%d: `%s`: %w", p.page.Path, s.Line, s.Text, err))
			continue
		}
		p.left = append(p.left, skippedCommand{s.Line, s.Text, mark})
	}
	return errors.Join(problems...)
}

// dropEnd leaves out the scenario's end, with the inline commands that it runs.
func (p *plan) dropEnd() {
	p.inline = slices.DeleteFunc(p.inline, func(command string) bool { return strings.Contains(p.end, "inline '"+command+"'") })
	p.end = ""
}

// whyLeftOut returns the suite or the mark of an inline command that the scenario does not run. The
// error tells the author what to do.
func (p *plan) whyLeftOut(command string, src *sources) (docpage.Mark, error) {
	if words, variables := splitCall(command); words[0] == "make" {
		return src.whyMakeLeftOut(words[1], variables)
	}
	if target, ok := p.suites[command]; ok {
		if !src.suiteRuns(target, command) {
			return docpage.Mark{}, fmt.Errorf("no script of make %s has this command; correct \"#: suite\" in %s", target, scenarioPath(p.page))
		}
		return docpage.Mark{Target: target}, nil
	}
	if mark, ok := findMark(p.page.Spans, command); ok {
		return docpage.Mark{Reason: mark.Reason}, nil
	}
	return docpage.Mark{}, fmt.Errorf(`no test runs this command. Do one of these:
  - Run it. Add this line to %s, after a line "#: end". Begin a new file with the line "dev".
        inline '%s' [PLACEHOLDER=VALUE...] [ARGUMENT...]
    Then try it: make docs-test ONLY=%s
  - If the sentence only names the command, remove its arguments and values.
  - If it cannot run here, add this comment to the page: <!-- The tests do not run %s: REASON. -->`,
		scenarioPath(p.page), command, p.page.Path, "`"+command+"`")
}

func (s *sources) whyMakeLeftOut(target string, variables []string) (docpage.Mark, error) {
	for _, name := range variables {
		if !strings.Contains(s.rule(target), name) {
			return docpage.Mark{}, fmt.Errorf("the help text of %s in the Makefile does not have %s; correct the page or the help text", target, name)
		}
	}
	if s.gateRuns(target) {
		return docpage.Mark{Target: target}, nil
	}
	if mark, ok := findMark(s.makeMarks, "make "+target); ok {
		return docpage.Mark{Reason: mark.Reason}, nil
	}
	return docpage.Mark{}, fmt.Errorf("the gate does not run this target. Add it to .ci/run, or add this line to %s:\n"+
		"  <!-- The gate does not run `make %s`: REASON. -->", testsPage, target)
}
