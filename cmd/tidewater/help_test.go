package main

import (
	"strings"
	"testing"
)

func TestHelpListsTheUsualFlagsFirst(t *testing.T) {
	for name, order := range map[string][]string{
		"dev":     {"--data-dir", "--temporary", "Other settings", "--admin-cert"},
		"replica": {"--replica-of", "Other settings", "--admin-cert"},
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
