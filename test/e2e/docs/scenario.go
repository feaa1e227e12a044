package main

import (
	"errors"
	"fmt"
	"io/fs"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"tidewater/test/e2e/docs/docpage"
)

const scenarioDir = "test/e2e/docs/pages"

// plan says how the code of one page is tested.
type plan struct {
	page  docpage.Page
	setup string // shell code that runs first
	steps []*step
	end   string // shell code that runs last
	// inline lists the code spans that the scenario runs.
	inline []string
	// suites has the make target for each code span that "#: suite" names.
	suites map[string]string
	// programs counts the blocks of other languages that the scenario runs.
	programs int
	// left lists the commands and programs that this test does not run.
	left []skippedCommand

	needs           []string
	ignored         []string // shown lines with one of these texts may be missing
	quick, portable bool
}

// runs returns the number of commands and programs that this test runs.
func (p *plan) runs() int { return len(p.steps) + p.programs + len(p.inline) }

// step is a command of the page, with what the scenario adds to it.
type step struct {
	docpage.Command
	before, after string // shell code
	varies, retry bool
}

type skippedCommand struct {
	line int
	text string
	mark docpage.Mark
}

var (
	programLanguages = []string{"python", "sql", "js", "java", "go"}
	dataLanguages    = []string{"text", "yaml", "json", "properties", "proto", "ini"}

	runBy     = regexp.MustCompile(`(?m)^#: run-by (\S+)$`)
	blockUse  = regexp.MustCompile(`\b(?:block|shown) '([^']+)'( \S+\.md)?`)
	plainMake = regexp.MustCompile(`^make ([a-z0-9-]+)\s*(#.*)?$`)
	numbered  = regexp.MustCompile(`^(.*) \((\d+)\)$`)
	// commandLike finds commands in a block that claims to be text.
	commandLike = regexp.MustCompile(`(?m)^(\$ |(bin/)?tidewater [a-z-]+ .*--|make [a-z])`)
)

// readPlans returns a plan for each page of the repository. The error lists every break of the
// rules in the package comment.
func readPlans(repository fs.FS) ([]*plan, error) {
	pages, err := docpage.ReadAll(repository)
	if err != nil {
		return nil, err
	}
	src, err := readSources(repository, pages)
	if err != nil {
		return nil, err
	}
	scenarios := map[string]string{}
	err = fs.WalkDir(repository, scenarioDir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		text, err := fs.ReadFile(repository, path)
		scenarios[path] = string(text)
		return err
	})
	problems := []error{err}
	var plans []*plan
	for _, page := range pages {
		path := scenarioPath(page)
		scenario, ok := scenarios[path]
		if !ok {
			scenario = "dev\n"
		}
		delete(scenarios, path)
		p, err := newPlan(page, scenario, src)
		plans, problems = append(plans, p), append(problems, err)
	}
	for path := range scenarios {
		problems = append(problems, fmt.Errorf("%s: this scenario has no page", path))
	}
	return plans, errors.Join(problems...)
}

func scenarioPath(page docpage.Page) string {
	return scenarioDir + "/" + strings.TrimSuffix(strings.TrimPrefix(page.Path, "docs/"), ".md") + ".sh"
}

// newPlan decides which test runs each block and each inline command of a page.
func newPlan(page docpage.Page, scenario string, src *sources) (*plan, error) {
	p := &plan{page: page, suites: map[string]string{}}
	blocks := page.Blocks
	if m := runBy.FindStringSubmatch(scenario); m != nil {
		p.left, blocks = []skippedCommand{{1, "all blocks", docpage.Mark{Target: m[1]}}}, nil
	}
	used, err := usedBlocks(page, scenario)
	problems := []error{err}
	for _, b := range blocks {
		problem := ""
		switch isProgram := slices.Contains(programLanguages, b.Language); {
		case len(b.Commands) > 0:
			p.addCommands(b.Commands, src.gate)
		case isProgram && used[b.Line]:
			p.programs++
		case isProgram && b.Mark != docpage.Mark{}:
			first, _, _ := strings.Cut(b.Text, "\n")
			p.left = append(p.left, skippedCommand{b.Line, first, b.Mark})
		case isProgram:
			problem = "no test runs this program: use it in the page's scenario, or mark it"
		case !slices.Contains(dataLanguages, b.Language):
			problem = fmt.Sprintf("the block needs commands and the language sh or console, or one of %v", slices.Concat(programLanguages, dataLanguages))
		case commandLike.MatchString(b.Text):
			problem = "the block has commands: its language is sh or console"
		}
		if problem != "" {
			problems = append(problems, fmt.Errorf("%s:%d: %s (see test/e2e/docs/doc.go)", page.Path, b.Line, problem))
		}
	}
	if err := p.applyScenario(scenario); err != nil {
		problems = append(problems, fmt.Errorf("scenario of %s: %w", page.Path, err))
	}
	problems = append(problems, p.addInline(scenario, src))
	return p, errors.Join(problems...)
}

func (p *plan) addCommands(commands []docpage.Command, gate string) {
	for _, c := range commands {
		if m := plainMake.FindStringSubmatch(c.Text); m != nil && regexp.MustCompile(`step '.*' make `+m[1]+`\s`).MatchString(gate) {
			c.Mark = docpage.Mark{Target: m[1]}
		}
		if c.Mark != (docpage.Mark{}) {
			p.left = append(p.left, skippedCommand{c.Line, c.Text, c.Mark})
		} else {
			p.steps = append(p.steps, &step{Command: c})
		}
	}
}

// usedBlocks returns the lines of the page's blocks that the scenario names to the functions block
// and shown.
func usedBlocks(page docpage.Page, scenario string) (map[int]bool, error) {
	used := map[int]bool{}
	for _, m := range blockUse.FindAllStringSubmatch(scenario, -1) {
		if m[2] != "" {
			continue // of another page
		}
		b, err := findBlock(page, m[1])
		if err != nil {
			return used, err
		}
		used[b.Line] = true
	}
	return used, nil
}

// findBlock returns the first block that has the text, and no commands.
func findBlock(page docpage.Page, text string) (docpage.Block, error) {
	for _, b := range page.Blocks {
		if len(b.Commands) == 0 && strings.Contains(b.Text, text) {
			return b, nil
		}
	}
	return docpage.Block{}, fmt.Errorf("%s has no block with %q, which a scenario uses", page.Path, text)
}

func (p *plan) applyScenario(scenario string) error {
	code := &p.setup
	var replacements []string
	for line := range strings.Lines(scenario) {
		directive, ok := strings.CutPrefix(strings.TrimSpace(line), "#: ")
		if !ok {
			*code += line
			continue
		}
		name, argument, _ := strings.Cut(directive, " ")
		var s *step
		if name == "before" || name == "after" || name == "retry" || name == "varies" && argument != "" {
			var err error
			if s, err = p.findStep(argument); err != nil {
				return err
			}
		}
		switch name {
		case "before":
			code = &s.before
		case "after":
			code = &s.after
		case "end":
			code = &p.end
		case "suite":
			target, command, _ := strings.Cut(argument, " ")
			p.suites[command] = target
		case "run-by": // newPlan has applied it
		case "retry":
			s.retry = true
		case "varies":
			for _, each := range p.steps {
				each.varies = each.varies || s == nil || s == each
			}
		case "ignore":
			p.ignored = append(p.ignored, argument)
		case "replace":
			text, word, _ := strings.Cut(argument, " ")
			replacements = append(replacements, text, word)
		case "needs":
			p.needs = append(p.needs, strings.Fields(argument)...)
		case "quick":
			p.quick = true
		case "portable":
			p.portable = true
		default:
			return fmt.Errorf("unknown directive %q", name)
		}
	}
	for _, s := range p.steps {
		s.Text = strings.NewReplacer(replacements...).Replace(s.Text)
	}
	return nil
}

// findStep returns the step that a directive names.
func (p *plan) findStep(name string) (*step, error) {
	text, number := name, 0
	if m := numbered.FindStringSubmatch(name); m != nil {
		text = m[1]
		number, _ = strconv.Atoi(m[2]) // only digits
	}
	fit := slices.DeleteFunc(slices.Clone(p.steps), func(s *step) bool { return s.Text != text })
	if len(fit) == 0 {
		fit = slices.DeleteFunc(slices.Clone(p.steps), func(s *step) bool { return !strings.Contains(s.Text, text) })
	}
	switch {
	case number == 0 && len(fit) == 1:
		return fit[0], nil
	case number > 0 && number <= len(fit):
		return fit[number-1], nil
	}
	return nil, fmt.Errorf("%q must name one command of the page, and %d fit", name, len(fit))
}
