package main

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"tidewater/internal/kafkaconfig"
	"tidewater/internal/reference"
	"tidewater/internal/topicconfig"
)

// Shows that the reference page lists every setting of a broker with its default.
func TestReferenceOfSettings(t *testing.T) {
	var b strings.Builder
	b.WriteString(`# Broker settings

This page is made from the code by ` + "`make reference`" + `. Each setting is a flag of ` + "`tidewater broker`" + `, a key of ` + "`tidewater.yaml`" + `, and an environment variable:
` + "`--kafka-addr`, `kafka-addr:` and `TIDEWATER_KAFKA_ADDR`" + ` mean the same. A flag wins over a variable, and a variable over the file.
Lists are separated by commas. Sizes take units, such as ` + "`512MiB`" + `, and times too, such as ` + "`90s` or `24h`" + `.

| setting | default | meaning |
|---|---|---|
`)
	subcommand(t, "broker").Flags().VisitAll(func(f *pflag.Flag) {
		if !f.Hidden && f.Name != "help" {
			fmt.Fprintf(&b, "| `%s` | %s | %s |\n", f.Name, defaultOf(f), reference.Cell(f.Usage))
		}
	})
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

The defaults can be changed for all topics of a cluster by the broker properties in the last column, under ` + "`kafka-properties`" + ` in the
[settings](settings.md).

`)
	var effective, ignored []topicconfig.Definition
	for _, d := range topicconfig.Definitions() {
		if d.NoEffect {
			ignored = append(ignored, d)
		} else {
			effective = append(effective, d)
		}
	}
	b.WriteString("| property | default | values | meaning | broker property |\n|---|---|---|---|---|\n")
	for _, d := range effective {
		names := []string{"`" + d.Name + "`"}
		for _, a := range d.Aliases {
			names = append(names, "also `"+a+"`")
		}
		var brokers []string
		for _, s := range d.Synonyms {
			brokers = append(brokers, "`"+s.Name+"`")
		}
		fmt.Fprintf(&b, "| %s | %s | %s | %s | %s |\n", strings.Join(names, "<br>"), valueOf(d.Default),
			reference.Cell(d.Allowed), reference.Cell(d.Doc), strings.Join(brokers, "<br>"))
	}
	b.WriteString("\n## Accepted without effect\n\nKafka has these properties. Tidewater stores and shows them, so that tools work, " +
		"but needs none of them.\n\n| property | default | why it has no effect |\n|---|---|---|\n")
	for _, d := range ignored {
		fmt.Fprintf(&b, "| `%s` | %s | %s |\n", d.Name, valueOf(d.Default), reference.Cell(d.Doc))
	}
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
		fmt.Fprintf(&b, "## %s\n\n%s\n\n| property | default | values | meaning |\n|---|---|---|---|\n", title, intro)
		for _, d := range table {
			value := valueOf(d.Default)
			if d.Broker != "" {
				value = "`" + d.Broker + "`"
			}
			fmt.Fprintf(&b, "| `%s` | %s | %s | %s |\n", d.Name, value, reference.Cell(d.Allowed), reference.Cell(d.Doc))
		}
		b.WriteString("\n")
	}
	list("Brokers", "Restart a broker after a change.", kafkaconfig.Brokers())
	list("Groups", "Set them with `kafka-configs.sh --entity-type groups`. Where the default is a name, it is the broker property of that name.",
		kafkaconfig.Groups())
	list("Uploads", "Set them in `kafka-properties`, or with `kafka-configs.sh --entity-type brokers` for one broker or for all.", kafkaconfig.Uploads())
	list("The whole cluster", "Set them for all brokers at once: `kafka-configs.sh --entity-type brokers --entity-default`.", kafkaconfig.Cluster())
	list("Accepted without effect", "Kafka's tools set these while brokers run. Here they change nothing.", kafkaconfig.Idle())
	reference.Check(t, "kafka-properties.md", strings.TrimSuffix(b.String(), "\n"))
}

// Shows that the reference page lists every command with its flags.
func TestReferenceOfCommands(t *testing.T) {
	var b strings.Builder
	b.WriteString("# Commands\n\nThis page is made from the code by `make reference`. `tidewater COMMAND --help` prints the same, with examples.\n")
	var describe func(c *cobra.Command)
	describe = func(c *cobra.Command) {
		if c.Hidden || c.Name() == "help" || c.Name() == "completion" {
			return
		}
		if c.Runnable() {
			fmt.Fprintf(&b, "\n## `%s`\n\n%s.\n", c.UseLine(), strings.TrimSuffix(c.Short, "."))
			if c.Name() == "broker" {
				b.WriteString("\nIts flags are the [settings](settings.md).\n")
			} else if c.LocalNonPersistentFlags().HasAvailableFlags() {
				b.WriteString("\n| flag | default | meaning |\n|---|---|---|\n")
				c.LocalNonPersistentFlags().VisitAll(func(f *pflag.Flag) {
					if !f.Hidden && f.Name != "help" {
						fmt.Fprintf(&b, "| `--%s` | %s | %s |\n", f.Name, defaultOf(f), reference.Cell(f.Usage))
					}
				})
			}
		}
		subs := slices.Clone(c.Commands())
		for _, sub := range subs {
			describe(sub)
		}
	}
	for _, c := range rootCommand().Commands() {
		describe(c)
	}
	reference.Check(t, "commands.md", b.String())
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
