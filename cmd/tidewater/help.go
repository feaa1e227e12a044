package main

import (
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"tidewater/server"
)

// usualSettings are the settings of a broker that --help lists with a command's own flags.
var usualSettings = []string{"data-dir", "bucket", "kafka-addr", "kafka-advertised", "admin-addr", "memory"}

// listUsualFlagsFirst makes --help list the flags of each command in sections.
func listUsualFlagsFirst(root *cobra.Command) {
	cobra.AddTemplateFunc("flagSections", flagSections)
	root.SetUsageTemplate(strings.Replace(root.UsageTemplate(), ".LocalFlags.FlagUsages", "flagSections .", 1))
}

// flagSections lists a command's own flags, and then those that it shares with many others.
func flagSections(c *cobra.Command) string {
	title, shared := "Flags for the connection", func(name string) bool { return name != "brokers" && slices.Contains(profileKeys, name) }
	if c.Flags().Lookup("kafka-listeners") != nil {
		var settings pflag.FlagSet
		new(server.Default()).Flags(&settings)
		title, shared = "Other settings of the broker", func(name string) bool {
			usual := slices.Contains(usualSettings, name) || strings.HasPrefix(name, c.Name()+"-") // such as replica-of
			return !usual && settings.Lookup(name) != nil
		}
	}
	var first, rest pflag.FlagSet
	c.LocalFlags().VisitAll(func(f *pflag.Flag) {
		if shared(f.Name) {
			rest.AddFlag(f)
		} else {
			first.AddFlag(f)
		}
	})
	if !rest.HasAvailableFlags() {
		return first.FlagUsages()
	}
	return first.FlagUsages() + "\n" + title + ":\n" + rest.FlagUsages()
}
