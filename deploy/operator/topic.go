package main

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const tieredProperty = "remote.storage.enable"

func topicAllowed(name string) error {
	if strings.HasPrefix(name, "__") || name == "_schemas" {
		return invalid("spec.name: the topic %s belongs to the brokers: choose another name", name)
	}
	return nil
}

// properties returns all properties that the resource names. tiered and table mean the same as the
// flags of `tidewater topic create`.
func (s TopicSpec) properties() map[string]string {
	all := map[string]string{}
	if s.Tiered || s.Table != nil {
		all[tieredProperty], all["retention.ms"] = "true", "-1"
	}
	if s.Table != nil {
		all["tidewater.iceberg.mode"] = cmp.Or(s.Table.Mode, "auto")
		if s.Table.JSONSchema != "" {
			all["tidewater.iceberg.json.schema"] = s.Table.JSONSchema
		}
	}
	maps.Copy(all, s.Properties)
	return all
}

// topicExists fills s.topics. It asks once in a pass, because a broker looks at all partitions for
// each such request.
func (s *session) topicExists(ctx context.Context, name string) (bool, error) {
	if s.topics == nil {
		var all []partition
		if err := s.admin.do(ctx, http.MethodGet, "/v1/partitions", nil, &all); err != nil {
			return false, err
		}
		s.topics = map[string][]partition{}
		for _, p := range all {
			s.topics[p.Topic] = append(s.topics[p.Topic], p)
		}
	}
	return s.topics[name] != nil, nil
}

func (s *session) applyTopic(ctx context.Context, name string, r *Topic) error {
	want := r.Spec.properties()
	if exists, err := s.topicExists(ctx, name); err != nil {
		return err
	} else if !exists {
		properties := map[string]*string{}
		for key, value := range want {
			properties[key] = &value
		}
		made, err := s.kadm.CreateTopic(ctx, cmp.Or(r.Spec.Partitions, -1), cmp.Or(r.Spec.Replicas, -1), properties, name)
		if err == nil {
			r.Status.Properties = slices.Sorted(maps.Keys(want))
		}
		return answered(err, made.Err, made.ErrMessage)
	}
	// The broker's own refusal would advise a property that deletes the records in the bucket.
	if want[tieredProperty] == "" && slices.Contains(r.Status.Properties, tieredProperty) {
		return invalid("spec.tiered: the topic may have records in the bucket: set tiered to true, or name %s in spec.properties", tieredProperty)
	}
	count, partitions := int(r.Spec.Partitions), s.topics[name]
	if count != 0 && count < len(partitions) {
		return invalid("spec.partitions: the topic has %d partitions, and cannot have fewer: set %[1]d or more", len(partitions))
	}
	if err := s.setProperties(ctx, name, want, r.Status.Properties); err != nil {
		return err
	}
	r.Status.Properties = slices.Sorted(maps.Keys(want))
	if count > len(partitions) {
		grown, err := s.kadm.UpdatePartitions(ctx, count, name)
		if err := answered(err, grown[name].Err, grown[name].ErrMessage); err != nil {
			return err
		}
	}
	// A partition that moves has more replicas for a while.
	differs := func(p partition) bool {
		return len(p.Adding)+len(p.Removing) == 0 && len(p.Replicas) != int(r.Spec.Replicas)
	}
	if r.Spec.Replicas == 0 || !slices.ContainsFunc(partitions, differs) {
		return nil
	}
	return s.admin.do(ctx, http.MethodPut, "/v1/topics/"+url.PathEscape(name)+"/replicas", map[string]int16{"replicas": r.Spec.Replicas}, nil)
}

// readProperties fills s.properties with one request. A topic that does not exist has none.
func (s *session) readProperties(ctx context.Context, names []string) error {
	var describe kmsg.DescribeConfigsRequest
	for _, name := range names {
		describe.Resources = append(describe.Resources, kmsg.DescribeConfigsRequestResource{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: name})
	}
	if len(names) == 0 {
		return nil
	}
	described, err := describe.RequestWith(ctx, s.kafka)
	if err != nil {
		return answered(err, nil, "")
	}
	s.properties = map[string]map[string]string{}
	for _, topic := range described.Resources {
		own := map[string]string{}
		for _, c := range topic.Configs {
			if c.Source == kmsg.ConfigSourceDynamicTopicConfig {
				own[c.Name] = *cmp.Or(c.Value, new(""))
			}
		}
		s.properties[topic.ResourceName] = own
	}
	return nil
}

// setProperties sets the wanted properties of a topic, and resets those that the resource named
// earlier. All others stay as they are.
func (s *session) setProperties(ctx context.Context, name string, want map[string]string, earlier []string) error {
	var changes []kadm.AlterConfig
	for key, value := range want {
		if old, set := s.properties[name][key]; !set || old != value {
			changes = append(changes, kadm.AlterConfig{Op: kadm.SetConfig, Name: key, Value: &value})
		}
	}
	for _, key := range earlier {
		if _, named := want[key]; !named {
			changes = append(changes, kadm.AlterConfig{Op: kadm.DeleteConfig, Name: key})
		}
	}
	if len(changes) == 0 {
		return nil
	}
	altered, err := s.kadm.AlterTopicConfigs(ctx, changes, name)
	if err != nil {
		return err
	}
	result, err := altered.On(name, nil)
	return answered(err, result.Err, result.ErrMessage)
}

func (s *session) deleteTopic(ctx context.Context, name string) error {
	deleted, err := s.kadm.DeleteTopic(ctx, name)
	if errors.Is(deleted.Err, kerr.UnknownTopicOrPartition) {
		return nil
	}
	return answered(err, deleted.Err, deleted.ErrMessage)
}
