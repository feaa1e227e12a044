package main

import (
	"regexp"
	"strings"
	"testing"
)

func TestHelpListsTheUsualFlagsFirst(t *testing.T) {
	for name, order := range map[string][]string{
		"broker":  {"--data-dir", "--seeds", "Other settings", "--admin-cert"},
		"dev":     {"--data-dir", "--temporary", "tidewater broker --help"},
		"consume": {"--brokers", "--partition", "Flags for the connection", "--kerberos"},
	} {
		_, rest, _ := strings.Cut(subcommand(t, name).UsageString(), "\nFlags:")
		for _, text := range order {
			var found bool
			if _, rest, found = strings.Cut(rest, text); !found {
				t.Errorf("the help of %s lacks %q in the order %q", name, text, order)
			}
		}
	}
}

func TestCommandsShowFewSettingsAndAcceptAll(t *testing.T) {
	flagLine := regexp.MustCompile(`(?m)^  (-\w,|   ) --`)
	for _, name := range []string{"restore", "partition unsafe-recover", "dev"} {
		c, _, err := rootCommand().Find(strings.Fields(name))
		if err != nil {
			t.Fatal(err)
		}
		c.InitDefaultHelpFlag()
		if n := len(flagLine.FindAllString(c.UsageString(), -1)); n == 0 || n > 20 {
			t.Errorf("the help of %s lists %d flags, want 1 to 20", name, n)
		}
		if err := c.ParseFlags([]string{"--console-oidc-scopes=email", "--proxy-if-free"}); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestHelpOfADrillListsItsFlags(t *testing.T) {
	c := subcommand(t, "restore")
	if err := c.ParseFlags([]string{"--drill"}); err != nil || !strings.Contains(c.UsageString(), "--drill-cpus") {
		t.Errorf("the help lacks --drill-cpus (%v)", err)
	}
}
