package forms

import (
	"cmp"
	"context"
	"net/url"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"

	"tidewater/internal/topicconfig"
)

// PolicyField is a property in the form for a topic's policy.
type PolicyField struct {
	topicconfig.Definition
	// Shown is the value that the topic had when the visitor opened the form.
	Label, Value, Shown string
	// Choices is empty for free text.
	Choices []string
}

// Syntax returns the parts of Allowed: how to write a value, and an example if it has one.
func (f PolicyField) Syntax() []string { return strings.SplitN(f.Allowed, ", as in: ", 2) }

func policyFields() (fields []PolicyField) {
	add := func(label, name string, choices ...string) {
		d, _ := topicconfig.Lookup(name) // all of these exist
		fields = append(fields, PolicyField{Definition: d, Label: label, Choices: choices})
	}
	strategies := []string{string(topicconfig.TopicName), string(topicconfig.RecordName), string(topicconfig.TopicRecordName)}
	add("Masks", topicconfig.PolicyMasks)
	add("Rules", topicconfig.PolicyRules)
	add("Trial rules", topicconfig.PolicyTrialRules)
	add("Mode", topicconfig.PolicyMode, "enforce", "count")
	add("Check payloads", topicconfig.PolicyPayload, "false", "true")
	add("Values need a schema", topicconfig.PolicyValueSchema, "false", "true")
	add("Subject of values", topicconfig.PolicyValueStrategy, strategies...)
	add("Keys need a schema", topicconfig.PolicyKeySchema, "false", "true")
	add("Subject of keys", topicconfig.PolicyKeyStrategy, strategies...)
	return fields
}

// Policy returns the form for a topic. posted is the form of a change that failed, or nil.
func Policy(ctx context.Context, adm *kadm.Client, topic string, posted url.Values) ([]PolicyField, error) {
	described, err := adm.DescribeTopicConfigs(ctx, topic)
	values := map[string]string{}
	for _, d := range described {
		err = cmp.Or(err, refused(d.Err, &d.ErrMessage))
		for _, c := range d.Configs {
			values[c.Key] = c.MaybeValue()
		}
	}
	if err != nil {
		return nil, err
	}
	fields := policyFields()
	for i := range fields {
		f := &fields[i]
		f.Value = cmp.Or(values[f.Name], f.Default)
		if f.Shown = f.Value; posted.Has(f.Name) {
			f.Value, f.Shown = posted.Get(f.Name), posted.Get("shown."+f.Name)
		}
		if len(f.Choices) > 0 && !slices.Contains(f.Choices, f.Value) { // another spelling
			f.Choices = slices.Concat(f.Choices, []string{f.Value})
		}
	}
	return fields, nil
}

// SetPolicy changes the properties that the visitor has edited, all or none. It leaves the others
// alone, so an old form does not remove a mask that somebody else has set since.
func SetPolicy(ctx context.Context, adm *kadm.Client, topic string, form url.Values) error {
	text := func(field string) string { return strings.TrimSpace(strings.ReplaceAll(form.Get(field), "\r\n", "\n")) }
	current, err := Policy(ctx, adm, topic, nil)
	if err != nil {
		return err
	}
	var changes []kadm.AlterConfig
	for _, f := range current {
		switch value, shown := text(f.Name), text("shown."+f.Name); {
		case !form.Has(f.Name) || value == shown:
		case !slices.Equal(strings.Fields(shown), strings.Fields(f.Value)): // browsers change line ends
			return InvalidError("Somebody has changed " + f.Name + " since you opened this form. Copy your text, and open the tab Policy again.")
		case value == "":
			changes = append(changes, kadm.AlterConfig{Op: kadm.DeleteConfig, Name: f.Name})
		default:
			changes = append(changes, kadm.AlterConfig{Op: kadm.SetConfig, Name: f.Name, Value: &value})
		}
	}
	if len(changes) == 0 {
		return InvalidError("The form has no change. Edit a field, and save again.")
	}
	done, err := adm.AlterTopicConfigs(ctx, changes, topic)
	for _, d := range done {
		err = cmp.Or(err, refused(d.Err, &d.ErrMessage))
	}
	return err
}
