package main

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"tidewater/internal/docpage"
)

// Shows that every command and flag of tidewater that a page names exists: in blocks, also in those
// that e2e/docs does not run, and in code spans.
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
