package main

import (
	"strings"
	"testing"
	"testing/fstest"

	"tidewater/test/e2e/docs/docpage"
)

// parse parses a page in which a tilde stands for a backtick.
func parse(t *testing.T, path, text string) docpage.Page {
	t.Helper()
	page, err := docpage.Parse(path, strings.ReplaceAll(text, "~", "`"))
	if err != nil {
		t.Fatal(err)
	}
	return page
}

func sampleSources(t *testing.T) *sources {
	t.Helper()
	reference := "## `tidewater list [TOPIC] [flags]`\n| `--all` | `false` | |\n| `--at` |  | |\n## `tidewater topic create NAME`\n"
	src, err := readSources(fstest.MapFS{
		".ci/run":       {Data: []byte("step 'demo' make demo\n")},
		"Makefile":      {Data: []byte("demo: ## (KEEP=1)\n\t./test/e2e/demo\n\nbench: ## (ONLY=a)\nother:\n")},
		"test/e2e/demo": {Data: []byte("# helm lint chart\npromtool test rules file\n")},
		referencePage:   {Data: []byte(reference)},
		settingsPage:    {},
	}, []docpage.Page{parse(t, testsPage, "<!-- The gate does not run ~make bench~: slow. -->")})
	if err != nil {
		t.Fatal(err)
	}
	return src
}

func TestNamesAreToldFromCommands(t *testing.T) {
	src := sampleSources(t)
	for _, name := range []string{
		"tidewater", "tidewater list", "tidewater list --at", "tidewater topic create --all", "--at 5m", "kill -9", "helm upgrade",
		"kafka-acls.sh", "tidewater: not found", "broker is fenced", "QUICK=1",
	} {
		if src.isCommand(name) {
			t.Errorf("%s counts as a command", name)
		}
	}
	for _, command := range []string{
		"tidewater list --all", "tidewater list orders", "bin/tidewater list --at 5m", "tidewater topic create NAME", "A=1 tidewater list",
		"make demo", "go test ./server", "kafka-acls.sh --list", "./run all", "unlisted sync --to there",
	} {
		if !src.isCommand(command) {
			t.Errorf("%s counts as a name", command)
		}
	}
}

func TestInlineCommandIsRunOrMarked(t *testing.T) {
	src := sampleSources(t)
	const notRun = "no test runs this command"
	for _, c := range []struct{ page, scenario, want string }{
		{"~tidewater list a~", "", notRun},
		{"~tidewater list a~", "inline 'tidewater list a'", ""},
		{"~tidewater list a~", "# inline 'tidewater list a'", notRun},
		{"~tidewater list a~", "tidewater list a", notRun},
		{"~tidewater list~", "inline 'tidewater list a'", "has no such code span"},
		{"~tidewater list a~\n~~~sh\ntidewater list a\n~~~", "", ""},
		{"~tidewater list a~\n~~~sh\ntidewater list a\n~~~", "#: run-by demo", notRun},
		{"~make demo && tidewater list a~", "", notRun},

		{"~git log -1~ <!-- The tests do not run ~helm~ and\n~git log~: no clone. -->", "", ""},
		{"~git logs -1~ <!-- The tests do not run ~git log~: no clone. -->", "", notRun},
		{"~git log -1~ <!-- The tests do not run ~git~. -->", "", notRun},
		{"~tidewater list a~ <!-- The tests do not run ~tidewater~: too many. -->", "", notRun},

		{"~promtool test rules~", "#: suite demo promtool test rules", ""},
		{"~helm lint chart~", "#: suite demo helm lint chart", "no script of make demo"},
		{"~KEEP=1 make demo~, ~make bench ONLY=b~", "", ""},
		{"~make demo ONLY=b~", "", "does not have ONLY="},
		{"~make other~", "", "the gate does not run this target"},
	} {
		_, err := newPlan(parse(t, "p.md", c.page), c.scenario, src)
		if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("page %q with scenario %q: got %v, want %q", c.page, c.scenario, err, c.want)
		}
	}
}
