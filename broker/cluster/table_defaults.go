package cluster

import (
	"path"
	"slices"
	"strconv"
	"strings"

	"tidewater/internal/topicconfig"
)

// withTable returns the properties of a new topic with those for a table, if the cluster's patterns
// match the topic. It returns nil if they do not, or if the client has decided against tiering or
// for a mode.
func withTable(patterns []string, s *TopicSpec) map[string]string {
	matches := slices.ContainsFunc(patterns, func(pattern string) bool {
		ok, _ := path.Match(pattern, s.Name) // the patterns were checked when they were set
		return ok
	})
	own, _ := topicconfig.Normalize(s.Configs)
	if _, chosen := own[topicconfig.TableMode]; !matches || chosen || !s.ID.IsZero() || hasInternalName(s.Name) {
		return nil
	}
	return topicconfig.Merge(map[string]string{
		topicconfig.TableMode: string(topicconfig.ModeAuto), "remote.storage.enable": "true", "retention.ms": "-1",
	}, own)
}

// hasInternalName reports whether a topic belongs to the broker or to a framework such as Kafka
// Streams, by the usual names of such topics.
func hasInternalName(name string) bool {
	return strings.HasPrefix(name, "_") || strings.HasSuffix(name, "-changelog") || strings.HasSuffix(name, "-repartition")
}

// createClientTopic is createTopic with the cluster's patterns for tables. They never make a
// creation fail: a topic that cannot have a table, such as a compacted one, is created as it is.
func (p planner) createClientTopic(s TopicSpec) (*CreateTopic, error) {
	plain, err := p.createTieredByDefault(s)
	if s.Configs = withTable(p.v.Settings().TableTopics, &s); err != nil || s.Configs == nil || p.cfg.NoTables {
		return plain, err
	}
	if table, err := p.createTopic(s); err == nil {
		return table, nil
	}
	return plain, nil
}

// permitted checks that the client may change a topic's settings from old to now, and returns the
// topic's own properties.
func (p planner) permitted(own map[string]string, old, now topicconfig.Settings) (map[string]string, error) {
	// A topic that is tiered already can still be changed: another broker may have a bucket.
	if p.cfg.NoBucket && now.Tiered && !old.Tiered {
		return nil, &ConfigError{Faults: []topicconfig.Fault{{Name: "remote.storage.enable", Value: "true",
			Reason:  "this cluster has no bucket, so its topics can be neither tiered nor tables",
			Allowed: "false, or true after all brokers have the setting bucket"}}}
	}
	own, err := p.withinRights(own, old, now)
	// The rights come first, because the faults name the broker's catalogs and their namespaces.
	if err == nil && p.cfg.CheckCatalogs != nil && now.Iceberg.Catalog+now.Iceberg.Publish != "" && now.Iceberg.ChangesCatalog(&old.Iceberg) {
		if faults := p.cfg.CheckCatalogs(&now.Iceberg); len(faults) > 0 {
			return nil, &ConfigError{Faults: faults}
		}
	}
	if err != nil || p.cfg.CheckPolicy == nil || now.Policy.Equal(old.Policy) {
		return own, err
	}
	key, faults := p.cfg.CheckPolicy(now.Policy)
	// Another user may have set these rules. Only an administrator can set them again after the mask.
	if counting, _ := now.Policy.RulesBeforeMask(old.Policy); len(counting) > 0 {
		faults = append(faults, topicconfig.Fault{Name: topicconfig.PolicyMasks, Reason: "the rules " + strings.Join(counting, ", ") +
			" would read the original of a newly masked field, and their counters in the metrics could reveal it; " +
			"remove them with this change, and then set those again that you trust"})
	}
	if len(faults) > 0 {
		return nil, &ConfigError{Faults: faults}
	}
	// The topic names its key, so that a broker with another key refuses records.
	if key != "" {
		own = topicconfig.Merge(own, map[string]string{topicconfig.PolicyHashKey: key})
	}
	return own, nil
}

// withinRights is the part of permitted that concerns ACLs.
//
// Mode auto needs no right of its own, but reading the schema registry does. For a client without
// that right, the topic gets the mode without the registry.
func (p planner) withinRights(own map[string]string, old, now topicconfig.Settings) (map[string]string, error) {
	err := p.by.mayConfigure(&old, &now)
	_, chosen := own[topicconfig.TableRegistry]
	if err == nil || now.Iceberg.Mode != topicconfig.ModeAuto || chosen {
		return own, err
	}
	now.Iceberg.Registry = false
	return topicconfig.Merge(own, map[string]string{topicconfig.TableRegistry: strconv.FormatBool(false)}), p.by.mayConfigure(&old, &now)
}
