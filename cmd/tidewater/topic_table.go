package main

import (
	"context"
	"fmt"
	"os"
	"slices"

	"github.com/spf13/pflag"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/tables"
	"tidewater/internal/topicconfig"
)

// tableFlags are the flags of 'topic create' and 'topic alter' that stand for several properties.
type tableFlags struct {
	tiered, table bool
	jsonSchema    string
}

func (t *tableFlags) add(f *pflag.FlagSet) {
	f.BoolVar(&t.tiered, "tiered", false, "keep records forever, in the bucket: remote.storage.enable=true, retention.ms=-1")
	f.BoolVar(&t.table, "table", false, "make the topic tiered and an Iceberg table, whose columns come from the values: tidewater.iceberg.mode=auto")
	f.StringVar(&t.jsonSchema, "json-schema", "",
		"file with a JSON Schema: creates an Iceberg table with its fields as columns; with --table, it fixes their types")
}

// apply adds the properties of the flags that props lacks. own has those that are set on an
// existing topic. Only --tiered replaces its retention, and a schema does not end its mode auto.
func (t *tableFlags) apply(props map[string]*string, own map[string]string) error {
	if t.table {
		setDefault(props, topicconfig.TableMode, string(topicconfig.ModeAuto))
	}
	if *t != (tableFlags{}) {
		setDefault(props, "remote.storage.enable", "true") // a table is fed from the bucket
	}
	if t.tiered || t.table && own["retention.ms"] == "" {
		setDefault(props, "retention.ms", "-1")
	}
	if t.jsonSchema == "" {
		return nil
	}
	text, err := os.ReadFile(t.jsonSchema)
	if err != nil {
		return fmt.Errorf("read --json-schema: %w", err)
	}
	if s, _ := topicconfig.Parse(own); s.Iceberg.Mode != topicconfig.ModeAuto {
		setDefault(props, topicconfig.TableMode, string(topicconfig.ModeJSON))
	}
	setDefault(props, "tidewater.iceberg.json.schema", string(text))
	return nil
}

// changes returns the changes of --set and --unset, and of flags that are set to false. The broker
// refuses to end tiering without remote.log.delete.on.disable.
func (t *tableFlags) changes(f *pflag.FlagSet, set, unset []string) ([]kadm.AlterConfig, error) {
	if f.Changed("table") && !t.table {
		return nil, usageError{fmt.Errorf("--table=false does not end a table: change %s with --set", topicconfig.TableMode)}
	}
	changes, err := configChanges(set, unset)
	const tiering = "remote.storage.enable"
	if f.Changed("tiered") && !t.tiered && !slices.ContainsFunc(changes, func(c kadm.AlterConfig) bool { return c.Name == tiering }) {
		changes = append(changes, kadm.AlterConfig{Op: kadm.SetConfig, Name: tiering, Value: kadm.StringPtr("false")})
	}
	return changes, err
}

// extend adds the properties of the flags to the changes of a topic. --set and --unset come first.
func (t *tableFlags) extend(ctx context.Context, adm *kadm.Client, topic string, changes []kadm.AlterConfig) ([]kadm.AlterConfig, error) {
	if *t == (tableFlags{}) {
		return changes, nil
	}
	own, err := ownProperties(ctx, adm, topic)
	if err != nil {
		return nil, err
	}
	props := map[string]*string{}
	if err := t.apply(props, own); err != nil {
		return nil, err
	}
	for _, c := range changes {
		delete(props, c.Name)
	}
	for name, value := range props {
		changes = append(changes, kadm.AlterConfig{Op: kadm.SetConfig, Name: name, Value: value})
	}
	return changes, nil
}

// ownProperties returns the properties that are set on a topic.
func ownProperties(ctx context.Context, adm *kadm.Client, topic string) (map[string]string, error) {
	all, err := adm.DescribeTopicConfigs(ctx, topic)
	if err != nil {
		return nil, fmt.Errorf("describe properties of %s: %w", topic, err)
	}
	own := map[string]string{}
	for _, t := range all {
		if t.Err != nil {
			return nil, answerError("describe properties of "+topic, t.Err, t.ErrMessage)
		}
		for _, p := range t.Configs {
			if p.Source == kmsg.ConfigSourceDynamicTopicConfig {
				own[p.Key] = p.MaybeValue()
			}
		}
	}
	return own, nil
}

// tableNote returns the line that says which table outlives a topic, or "".
func tableNote(ctx context.Context, adm *kadm.Client, topic string) string {
	own, err := ownProperties(ctx, adm, topic)
	if err != nil { // a user may have the right to delete a topic, and not to describe its properties
		return fmt.Sprintf("if topic %s had a table, that may stay: see 'tidewater table list'\n", topic)
	}
	s, _ := topicconfig.Parse(own)
	switch table := tables.Ident(topic, s.Iceberg.Namespace); {
	case !s.Iceberg.On() || s.Iceberg.DeleteTable:
		return ""
	case s.Iceberg.Catalog != "":
		return fmt.Sprintf("the table of topic %s stays in catalog %s, with all its rows; drop it there\n", topic, s.Iceberg.Catalog)
	default:
		return fmt.Sprintf("table %s stays, with all its rows; remove it with 'tidewater table drop %[1]s'\n", table)
	}
}
