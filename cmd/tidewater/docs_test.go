package main

import (
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"tidewater/test/e2e/docs/docpage"
)

// Shows that every command and flag of tidewater that a page names exists: in blocks, also in those
// that test/e2e/docs does not run, and in code spans. A flag on its own must belong to some
// command.
func TestDocumentedCommandsAndFlagsExist(t *testing.T) {
	pages, err := docpage.ReadAll(os.DirFS("../.."))
	if err != nil {
		t.Fatal(err)
	}
	root, checked := rootCommand(), 0
	root.InitDefaultCompletionCmd()
	for _, page := range pages {
		for _, call := range page.Calls("tidewater") {
			checked++
			if err := checkCall(root, call.Arguments); err != nil {
				t.Errorf("%s:%d: %v", page.Path, call.Line, err)
			}
		}
		for _, span := range page.Spans {
			if m := flagName.FindStringSubmatch(span.Text); m != nil && m[1] != "" && !hasFlag(root, m[1]) && !slices.Contains(foreignFlags, m[0]) {
				t.Errorf("%s:%d: no command of tidewater has the flag %s; if it belongs to another program, add it to foreignFlags", page.Path, span.Line, m[0])
			}
		}
	}
	if checked < 100 {
		t.Errorf("found only %d commands in the pages", checked)
	}
	for _, wrong := range []string{"topics list", "topic lists", "topic list --none", "topic list -Z", "replica promotes", "cluster maintenance on --none"} {
		if checkCall(root, strings.Fields(wrong)) == nil {
			t.Errorf("the check accepts tidewater %s", wrong)
		}
	}
}

var (
	commandName = regexp.MustCompile(`^[a-z][a-z0-9-]*$`) // no placeholder, such as COMMAND or …
	flagName    = regexp.MustCompile(`^(?:--([a-z][a-z0-9-]*)|-([a-zA-Z]))`)
)

// foreignFlags are the flags of other programs that pages name on their own.
var foreignFlags = strings.Fields("--cap-add --delete-config --delete-offsets --describe --entity-default --entity-name --execute --expire --list " +
	"--no-block --no-hooks")

// hasFlag reports whether a command, or one below it, has the flag.
func hasFlag(c *cobra.Command, name string) bool {
	return c.Flag(name) != nil || slices.ContainsFunc(c.Commands(), func(sub *cobra.Command) bool { return hasFlag(sub, name) })
}

// checkCall reports a subcommand or flag that does not exist. It ignores values and missing
// arguments, because pages shorten commands in their text.
func checkCall(root *cobra.Command, arguments []string) error {
	c, rest := root, arguments
	for len(rest) > 0 && c.HasSubCommands() && commandName.MatchString(rest[0]) {
		sub, _, err := c.Find(rest[:1])
		if err != nil || sub == c {
			return fmt.Errorf("%s has no command %s", c.CommandPath(), rest[0])
		}
		c, rest = sub, rest[1:]
	}
	c.InitDefaultHelpFlag() // also adds the flags of its parents
	for _, argument := range rest {
		m := flagName.FindStringSubmatch(argument)
		if m != nil && c.Flags().Lookup(m[1]) == nil && c.Flags().ShorthandLookup(m[2]) == nil {
			return fmt.Errorf("%s has no flag %s", c.CommandPath(), m[0])
		}
	}
	return nil
}
