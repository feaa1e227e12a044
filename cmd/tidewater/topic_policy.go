package main

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/internal/topicconfig"
)

// policyOf returns a topic's policy, and the texts of its properties. Both are empty if the user
// may not read them.
func policyOf(ctx context.Context, k *kgo.Client, topic string) (topicconfig.Policy, map[string]string) {
	texts := map[string]string{}
	all, _ := kadm.NewClient(k).DescribeTopicConfigs(ctx, topic) // the callers only give advice
	for _, t := range all {
		for _, p := range t.Configs {
			if topicconfig.IsPolicy(p.Key) && p.MaybeValue() != "" {
				texts[p.Key] = p.MaybeValue()
			}
		}
	}
	settings, _ := topicconfig.Parse(texts) // the broker has accepted them
	return settings.Policy, texts
}

// refusalAdvice says why a broker may have refused records. franz-go drops the broker's own text,
// so the topic's policy has to tell the causes apart.
func refusalAdvice(ctx context.Context, k *kgo.Client, topic string, refusal error, keyed bool) string {
	const readOnly = "this broker is read-only, because it is a read replica or a rehearsed restore: produce to the source cluster"
	if !errors.Is(refusal, kerr.PolicyViolation) && !errors.Is(refusal, kerr.InvalidRecord) {
		return ""
	}
	switch policy, texts := policyOf(ctx, k, topic); {
	case errors.Is(refusal, kerr.PolicyViolation) && policy.Hashes():
		return " (the topic hashes fields, and the broker may lack the key: see 'tidewater cluster status'; or " + readOnly + ")"
	case errors.Is(refusal, kerr.PolicyViolation):
		return " (" + readOnly + "; or the topic is being unmounted, or is a mirror topic: see 'tidewater link list')"
	case policy.Enforces() && len(policy.Rules) > 0:
		return fmt.Sprintf(" (the topic has the rules '%s'; the broker's log names the record and the rule)", texts[topicconfig.PolicyRules])
	case policy.Refuses():
		return " (the topic's policy requires values that it can decode; the broker's log names the record and the reason)"
	case !keyed:
		return " (records of a compacted topic need a key: use --key or --key-separator; if the topic has a policy, see the broker's log)"
	}
	return " (if the topic has a policy, the broker's log names the record and the rule)"
}

// refuseReplacedPolicy returns an error if the changes add a mask or a rule and drop another. The
// user probably wants to extend the list, and a dropped mask would store secrets for good.
func refuseReplacedPolicy(ctx context.Context, k *kgo.Client, topic string, changes []kadm.AlterConfig) error {
	for _, change := range changes {
		if change.Op != kadm.SetConfig || change.Name != topicconfig.PolicyMasks && change.Name != topicconfig.PolicyRules {
			continue
		}
		_, texts := policyOf(ctx, k, topic)
		before, after := policyEntries(change.Name, texts[change.Name]), policyEntries(change.Name, *change.Value)
		dropped := slices.IndexFunc(before, func(name string) bool { return !slices.Contains(after, name) })
		if dropped >= 0 && slices.ContainsFunc(after, func(name string) bool { return !slices.Contains(before, name) }) {
			return fmt.Errorf("alter topic %s: %s is the whole list, so this would remove the entry for %s; "+
				"repeat the present entries ('%s'), or use --replace-policy", topic, change.Name, before[dropped], texts[change.Name])
		}
	}
	return nil
}

// confirmRules returns an error if the changes add a mask, and leave enforced rules as they are.
// Another user may have written those. The broker itself refuses to keep rules that only count.
func confirmRules(ctx context.Context, k *kgo.Client, topic string, changes []kadm.AlterConfig) error {
	i := slices.IndexFunc(changes, func(c kadm.AlterConfig) bool { return c.Op == kadm.SetConfig && c.Name == topicconfig.PolicyMasks })
	if i < 0 || slices.ContainsFunc(changes, func(c kadm.AlterConfig) bool { return c.Name == topicconfig.PolicyRules }) {
		return nil
	}
	old, texts := policyOf(ctx, k, topic)
	texts[topicconfig.PolicyMasks] = *changes[i].Value
	now, _ := topicconfig.Parse(texts) // the broker reports a bad text
	if _, enforced := now.Policy.RulesBeforeMask(old); len(enforced) > 0 {
		return fmt.Errorf("alter topic %s: its rules %q would read the original of a newly masked field, and their refusals could reveal it; "+
			"if you trust them, use --keep-rules", topic, texts[topicconfig.PolicyRules])
	}
	return nil
}

// policyEntries returns the paths in a list of masks, or the names in a list of rules.
func policyEntries(property, text string) (names []string) {
	settings, _ := topicconfig.Parse(map[string]string{property: text}) // the broker reports a bad text
	for _, m := range settings.Policy.Masks {
		names = append(names, m.Name())
	}
	for _, r := range settings.Policy.Rules {
		names = append(names, r.Name)
	}
	return names
}
