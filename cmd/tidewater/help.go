package main

import (
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"tidewater/server"
)

// productionSettings are the settings that a production cluster needs. The help of a broker and the
// reference list them first.
var productionSettings = []string{"node-id", "seeds", "rpc-addr", "kafka-addr", "kafka-advertised", "admin-addr", "data-dir", "bucket",
	"metadata-key-file", "memory"}

// addSettings makes c accept all settings of a broker, so that it can read a broker's file. Its
// help lists only those in shown.
func addSettings(c *cobra.Command, cfg *server.Config, shown ...string) {
	var all pflag.FlagSet
	cfg.Flags(&all)
	all.VisitAll(func(f *pflag.Flag) { f.Hidden = true })
	for _, name := range shown {
		all.Lookup(name).Hidden = false
	}
	c.Flags().AddFlagSet(&all)
}

// takesSettings reports whether c accepts the settings of a broker.
func takesSettings(c *cobra.Command) bool { return c.Flags().Lookup("kafka-listeners") != nil }

// listUsualFlagsFirst makes --help list the flags of each command in sections.
func listUsualFlagsFirst(root *cobra.Command) {
	cobra.AddTemplateFunc("flagSections", flagSections)
	cobra.AddTemplateFunc("globalFlags", globalFlags)
	sections := strings.NewReplacer(".LocalFlags.FlagUsages", "flagSections .", ".InheritedFlags.FlagUsages", "globalFlags .")
	root.SetUsageTemplate(sections.Replace(root.UsageTemplate()))
}

// globalFlags lists the flags that c inherits. A command that works from a broker's settings does
// not use the connection flags of its parent.
func globalFlags(c *cobra.Command) string {
	if takesSettings(c) {
		return c.Root().PersistentFlags().FlagUsages()
	}
	return c.InheritedFlags().FlagUsages()
}

// flagSections lists a command's own flags, and then those that it shares with many others.
func flagSections(c *cobra.Command) string {
	title, shared := "Flags for the connection", func(name string) bool { return name != "brokers" && slices.Contains(profileKeys, name) }
	var note string
	if c.Name() == "broker" {
		title, shared = "Other settings", func(name string) bool {
			return name != "config" && name != "help" && !slices.Contains(productionSettings, name)
		}
	} else if takesSettings(c) {
		note = "\nThe command also accepts the other settings of 'tidewater broker --help'.\n"
	}
	var first, rest pflag.FlagSet
	c.LocalFlags().VisitAll(func(f *pflag.Flag) {
		switch {
		case strings.HasPrefix(f.Usage, "with --drill:") && !c.Flags().Changed("drill"):
			// An operator who restores after a disaster has no use for these.
		case shared(f.Name):
			rest.AddFlag(f)
		default:
			first.AddFlag(f)
		}
	})
	if !rest.HasAvailableFlags() {
		return first.FlagUsages() + note
	}
	return first.FlagUsages() + "\n" + title + ":\n" + rest.FlagUsages() + note
}
