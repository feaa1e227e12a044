package main

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"tidewater/internal/kafkaconfig"
	"tidewater/internal/reference"
	"tidewater/internal/topicconfig"
)

// section is a part of a reference page, with a pattern for the start of its names. A name belongs
// to the first section that matches.
type section struct{ title, pattern string }

var settingSections = []section{
	{"For production", "(" + strings.Join(productionSettings, "|") + ")$"},
	{"Process and disks", "config|log-|more-data-dirs|cache-|compaction-|scrub-"},
	{"Cluster", "rpc-|rack|join-only|require-unused-bucket"},
	{"Kafka clients and topics", "kafka-|auto-create-|default-|group-"},
	{"Logins, ACLs and the audit log", "sasl-|authorization|allow-without-acl|super-users|delegation-|audit-"},
	{"Bucket", "bucket-|delete-grace|restore-|tail-"},
	{"Tables and catalogs", "catalog-|external-catalogs|key-index-"},
	{"Read replicas and links", "replica|link-"},
	{"Admin address and console", "admin-|console-|connect-|http-"},
	{"Schema registry and HTTP proxy", "registry-|proxy-"},
	{"Policies and transforms", "policy-|transforms"},
}

var topicSections = []section{
	{"Retention and compaction", `cleanup|retention|segment|delete|(min|max)\.(compaction|cleanable)`},
	{"Tiering", `local|remote|tidewater\.(remote|readreplica)`},
	{"Tables", `tidewater\.iceberg`},
	{"Schemas and policies", `confluent|tidewater\.policy`},
	{"Other properties", ""},
}

// writeSections writes a table for each section. Each row begins with its name, as code.
func writeSections(t *testing.T, b *strings.Builder, sections []section, header string, rows []string) {
	t.Helper()
	for _, s := range sections {
		fmt.Fprintf(b, "\n## %s\n\n%s", s.title, header)
		belongs := regexp.MustCompile("^(" + s.pattern + ")")
		var left []string
		for _, row := range rows {
			if belongs.MatchString(strings.Split(row, "`")[1]) {
				b.WriteString(row)
			} else {
				left = append(left, row)
			}
		}
		rows = left
	}
	for _, row := range rows {
		t.Errorf("no section has a pattern for this row; add one: %s", row)
	}
}

// withoutEffect collects the properties that have no effect, by reason.
type withoutEffect map[string][]string

func (w withoutEffect) add(name, details, doc string) {
	reason := strings.TrimPrefix(doc, "Accepted without effect: ")
	w[reason] = append(w[reason], strings.TrimSuffix("`"+name+"` ("+details+")", " ()"))
}

func (w withoutEffect) String() string {
	var lines []string
	for reason, names := range w {
		lines = append(lines, "- "+strings.Join(names, ", ")+": "+reference.Cell(reason)+"\n")
	}
	slices.Sort(lines)
	return strings.Join(lines, "")
}

// Shows that the reference page lists every setting of a broker with its default.
func TestReferenceOfSettings(t *testing.T) {
	var b strings.Builder
	b.WriteString(`# Broker settings

This page is made from the code by ` + "`make reference`" + `. Each setting is a flag of ` + "`tidewater broker`" + `, a key of ` + "`tidewater.yaml`" + `, and an environment variable:
` + "`--kafka-addr`, `kafka-addr:` and `TIDEWATER_KAFKA_ADDR`" + ` mean the same. A flag wins over a variable, and a variable over the file.
Lists are separated by commas. Sizes take units, such as ` + "`512MiB`" + `, and times too, such as ` + "`90s` or `24h`" + `.
[Start a secured cluster](../operations/cluster-init.md) shows how to generate the file, with TLS and logins.
`)
	var rows []string
	for _, f := range shownFlags(subcommand(t, "broker").Flags()) {
		rows = append(rows, flagRow("", f))
	}
	writeSections(t, &b, settingSections, "| setting | default | meaning |\n|---|---|---|\n", rows)
	reference.Check(t, "settings.md", b.String())
}

// Shows that the reference page lists every topic property.
func TestReferenceOfTopicProperties(t *testing.T) {
	var b strings.Builder
	b.WriteString(`# Topic properties

This page is made from the code by ` + "`make reference`" + `. Set properties when you create a topic, or later:

` + "```sh" + `
tidewater topic create orders --tiered --config retention.ms=604800000
tidewater topic alter orders --set retention.ms=-1
` + "```" + `

A name after "broker:" is the broker property that changes the default for all topics, under ` + "`kafka-properties`" + ` in the
[settings](settings.md).
`)
	var rows []string
	ignored := withoutEffect{}
	for _, d := range topicconfig.Definitions() {
		if d.NoEffect {
			ignored.add(d.Name, valueOf(d.Default), d.Doc)
			continue
		}
		names := "`" + d.Name + "`"
		for _, a := range d.Aliases {
			names += "<br>also `" + a + "`"
		}
		for _, s := range d.Synonyms {
			names += "<br>broker: `" + s.Name + "`"
		}
		rows = append(rows, fmt.Sprintf("| %s | %s | %s |\n", names, defaultAndValues(valueOf(d.Default), d.Allowed), reference.Cell(d.Doc)))
	}
	writeSections(t, &b, topicSections, propertyHeader, rows)
	b.WriteString("\n## Accepted without effect\n\nKafka has these properties. Tidewater stores and shows them, so that tools work, " +
		"but needs none of them. Defaults are in parentheses.\n\n" + ignored.String())
	reference.Check(t, "topic-properties.md", b.String())
}

// Shows that the reference page lists every property of brokers and groups that has Kafka's name.
func TestReferenceOfKafkaProperties(t *testing.T) {
	var b strings.Builder
	b.WriteString(`# Kafka properties of brokers and groups

This page is made from the code by ` + "`make reference`" + `. Brokers take these properties by their Kafka names, in ` + "`kafka-properties`" + ` of the
[settings](settings.md). The defaults of topics are listed with the [topic properties](topic-properties.md).

`)
	list := func(title, intro string, table kafkaconfig.Table) {
		fmt.Fprintf(&b, "## %s\n\n%s\n\n%s", title, intro, propertyHeader)
		for _, d := range table {
			value := valueOf(d.Default)
			if d.Broker != "" {
				value = "`" + d.Broker + "`"
			}
			fmt.Fprintf(&b, "| `%s` | %s | %s |\n", d.Name, defaultAndValues(value, d.Allowed), reference.Cell(d.Doc))
		}
		b.WriteString("\n")
	}
	list("Brokers", "Restart a broker after a change.", kafkaconfig.Brokers())
	list("Groups", "Set them with `kafka-configs.sh --entity-type groups`. Where the default is a name, it is the broker property of that name.",
		kafkaconfig.Groups())
	list("Uploads", "Set them in `kafka-properties`, or with `kafka-configs.sh --entity-type brokers` for one broker or for all.", kafkaconfig.Uploads())
	list("The whole cluster", "Set them for all brokers at once: `kafka-configs.sh --entity-type brokers --entity-default`.", kafkaconfig.Cluster())
	ignored := withoutEffect{}
	for _, d := range kafkaconfig.Idle() {
		ignored.add(d.Name, valueOf(d.Default)+"; "+d.Allowed, d.Doc)
	}
	b.WriteString("## Accepted without effect\n\nKafka's tools set these while brokers run. Defaults and values are in parentheses.\n\n" + ignored.String())
	reference.Check(t, "kafka-properties.md", b.String())
}

const (
	propertyHeader = "| property | default (values) | meaning |\n|---|---|---|\n"
	flagHeader     = "\n| flag | default | meaning |\n|---|---|---|\n"
)

// defaultAndValues shows a property's default, and its values unless they are true and false.
func defaultAndValues(value, allowed string) string {
	if allowed == "true, false" {
		return value
	}
	return strings.TrimSpace(value + " (" + reference.Cell(allowed) + ")")
}

// Shows that the reference page lists every command with its flags.
func TestReferenceOfCommands(t *testing.T) {
	root := rootCommand()
	p := commandsPage{settings: subcommand(t, "broker").Flags(), first: map[string]*cobra.Command{}}
	p.WriteString("# Commands\n\nThis page is made from the code by `make reference`. `tidewater COMMAND --help` adds examples.\n\n" +
		"## Common flags\n\nA command takes the [connection flags](../operations/cli.md) of the services that it uses.\n" + flagHeader)
	var common cobra.Command
	addAdmin(&common)
	addCatalog(&common)
	for _, f := range slices.Concat(shownFlags(root.PersistentFlags()), shownFlags(common.PersistentFlags())) {
		p.WriteString(flagRow("--", f))
	}
	for _, c := range root.Commands() {
		p.describe(c)
	}
	reference.Check(t, "commands.md", p.String())
}

// commandsPage describes commands. It links to settings and to shared flags instead of repeating
// them.
type commandsPage struct {
	strings.Builder
	settings *pflag.FlagSet
	first    map[string]*cobra.Command // for each row of a flag, the first command that has it
}

// sharedFlagsMin is the number of repeated flags from which a link is worth the reader's click.
const sharedFlagsMin = 3

var notInAnchor = regexp.MustCompile(`[^\w -]`)

func (p *commandsPage) describe(c *cobra.Command) {
	if c.Hidden {
		return
	}
	fmt.Fprintf(p, "\n## `%s`\n\n%s.\n", c.UseLine(), strings.TrimSuffix(c.Short, "."))
	flags := shownFlags(c.LocalNonPersistentFlags())
	if takesSettings(c) {
		p.linkToSettings(c)
		flags = slices.DeleteFunc(flags, func(f *pflag.Flag) bool {
			s := p.settings.Lookup(f.Name)
			return s != nil && (s.Usage == f.Usage || f.Name == "bucket")
		})
	}
	shared := map[*cobra.Command][]string{}
	for _, f := range flags {
		row := flagRow("--", f)
		p.first[row] = cmp.Or(p.first[row], c)
		shared[p.first[row]] = append(shared[p.first[row]], "`--"+f.Name+"`")
	}
	var rows []string
	for _, f := range flags {
		row := flagRow("--", f)
		other := p.first[row]
		if names := shared[other]; other == c || len(names) < sharedFlagsMin {
			rows = append(rows, row)
		} else if names[0] == "`--"+f.Name+"`" {
			anchor := strings.ReplaceAll(notInAnchor.ReplaceAllString(strings.ToLower(other.UseLine()), ""), " ", "-")
			fmt.Fprintf(p, "Shares with [`%s`](#%s): %s.\n", other.CommandPath(), anchor, strings.Join(names, ", "))
		}
	}
	if len(rows) > 0 {
		p.WriteString(flagHeader + strings.Join(rows, ""))
	}
	for _, sub := range c.Commands() {
		p.describe(sub)
	}
}

// linkToSettings says that c takes the settings, and names those whose defaults differ.
func (p *commandsPage) linkToSettings(c *cobra.Command) {
	var defaults []string
	for _, s := range shownFlags(p.settings) {
		if f := c.Flags().Lookup(s.Name); f.DefValue != s.DefValue {
			defaults = append(defaults, "`--"+f.Name+"="+f.DefValue+"`")
		}
	}
	p.WriteString("Takes the [settings](settings.md) of a broker")
	if len(defaults) > 0 {
		p.WriteString(", with other defaults: " + strings.Join(defaults, ", "))
	}
	p.WriteString(".\n")
}

func shownFlags(set *pflag.FlagSet) (shown []*pflag.Flag) {
	set.VisitAll(func(f *pflag.Flag) {
		if !f.Hidden && f.Name != "help" {
			shown = append(shown, f)
		}
	})
	return shown
}

func flagRow(dashes string, f *pflag.Flag) string {
	return fmt.Sprintf("| `%s%s` | %s | %s |\n", dashes, f.Name, defaultOf(f), reference.Cell(f.Usage))
}

// defaultOf shows a flag's default: 24h0m0s as 24h, and an empty list as nothing.
func defaultOf(f *pflag.Flag) string {
	text := strings.Trim(f.DefValue, "[]")
	if strings.HasSuffix(text, "m0s") {
		text = strings.TrimSuffix(text, "0s")
	}
	if strings.HasSuffix(text, "h0m") {
		text = strings.TrimSuffix(text, "0m")
	}
	return reference.Code(text)
}

// valueOf shows a property's default, and names the largest numbers for what they mean.
func valueOf(text string) string {
	switch text {
	case "9223372036854775807", "2147483647", "1.7976931348623157E308":
		return "no limit"
	}
	return reference.Code(text)
}

func subcommand(t *testing.T, name string) *cobra.Command {
	t.Helper()
	for _, c := range rootCommand().Commands() {
		if c.Name() == name {
			return c
		}
	}
	t.Fatalf("there is no command %s", name)
	return nil
}
