package kafka

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/cluster"
	"tidewater/internal/topicconfig"
	"tidewater/security/auth"
)

// DescribeConfigs (key 32): v1-v4, for topics, brokers, their loggers, groups and client metrics.
//
// Behaviour decided:
//   - A topic shows every property that topicconfig knows, with the layer its
//     value comes from: the topic, the broker's dynamic properties, the
//     cluster's dynamic ones, the broker's file, the default. An alias may be
//     asked for; the answer has the name asked for.
//   - A broker shows its own properties; an empty name is the cluster's default.
//   - A group, or a subscription to client metrics, shows every property it can
//     have, whether or not there is one of that name (32_describe_resources.go).
//   - The loggers of a broker are known to itself alone; another's are INVALID_REQUEST.
//   - A resource named twice is answered once. Beyond describedMax, groups and
//     subscriptions are INVALID_REQUEST.
//
// Versions: v1 synonyms and source; v3 types and documentation; v4 flexible.
func (s *Server) describeConfigs(_ context.Context, r *request, m *kmsg.DescribeConfigsRequest) kmsg.Response {
	resp := m.ResponseKind().(*kmsg.DescribeConfigsResponse)
	var seen seenResources
	others := 0
	for _, res := range m.Resources {
		if seen.add(res.ResourceType, res.ResourceName) != nil {
			continue
		}
		rr := kmsg.NewDescribeConfigsResponseResource()
		rr.ResourceType, rr.ResourceName = res.ResourceType, res.ResourceName
		err := r.needConfigs(auth.DescribeConfigs, res.ResourceType, res.ResourceName)
		switch {
		case err != nil:
		case res.ResourceType == kmsg.ConfigResourceTypeTopic:
			rr.Configs, err = s.describeTopicConfigs(m, res)
		case res.ResourceType == kmsg.ConfigResourceTypeBroker:
			rr.Configs, err = s.describeBrokerConfigs(m, res)
		case res.ResourceType == kmsg.ConfigResourceTypeBrokerLogger:
			rr.Configs, err = s.describeLoggers(m, res)
		case others == describedMax:
			err = refuse(kerr.InvalidRequest, fmt.Sprintf("a request can name at most %d groups", describedMax))
		default:
			others++
			rr.Configs, err = s.describeResource(m, res)
		}
		rr.ErrorCode, rr.ErrorMessage = s.message(r, err)
		resp.Resources = append(resp.Resources, rr)
	}
	return resp
}

// describedMax bounds the groups and subscriptions of one answer. They need not exist,
// and a name of a few bytes is answered by some kilobytes.
const describedMax = 10_000

// needConfigs asks whether the client may see or change a resource's properties;
// those of brokers and client metrics are the cluster's.
func (r *request) needConfigs(o auth.Operation, t kmsg.ConfigResourceType, name string) error {
	switch t {
	case kmsg.ConfigResourceTypeTopic:
		return r.need(o, auth.Topic, name)
	case kmsg.ConfigResourceTypeGroupConfig:
		return r.need(o, auth.Group, name)
	}
	return r.needCluster(o)
}

// BrokerConfig is one property of the broker's own configuration.
type BrokerConfig struct {
	Name, Value string
	// Default: the value is not set, it is what holds without being set.
	Default   bool
	Sensitive bool // the value is never shown
	Dynamic   bool // it can be changed while the broker runs
	Type      topicconfig.Type
	Doc       string
}

// configLayer is a set of values below the topic's own.
type configLayer struct {
	source kmsg.ConfigSource
	values map[string]string
}

// defaultLayers are the topic properties that broker properties stand for,
// strongest first.
func (s *Server) defaultLayers() []configLayer {
	layer := func(source kmsg.ConfigSource, props map[string]string) configLayer {
		values, _ := topicconfig.BrokerDefaults(props) // faults were refused when they were set
		return configLayer{source, values}
	}
	return []configLayer{
		layer(kmsg.ConfigSourceDynamicBrokerConfig, s.cfg.View().BrokerConfigs(s.cfg.NodeID)),
		layer(kmsg.ConfigSourceDynamicDefaultBrokerConfig, s.cfg.View().BrokerConfigs(cluster.ClusterDefault)),
		layer(kmsg.ConfigSourceStaticBrokerConfig, s.staticConfigs()),
	}
}

func (s *Server) brokerConfigs() []BrokerConfig {
	if s.cfg.BrokerConfigs == nil {
		return nil
	}
	return s.cfg.BrokerConfigs()
}

// staticConfigs are the properties that the broker was told at its start.
func (s *Server) staticConfigs() map[string]string {
	static := map[string]string{}
	for _, c := range s.brokerConfigs() {
		if !c.Default {
			static[c.Name] = c.Value
		}
	}
	return static
}

func (s *Server) describeTopicConfigs(m *kmsg.DescribeConfigsRequest,
	res kmsg.DescribeConfigsRequestResource,
) ([]kmsg.DescribeConfigsResponseResourceConfig, error) {
	t, err := s.topicResource(res.ResourceName)
	if err != nil {
		return nil, err
	}
	layers := append([]configLayer{{kmsg.ConfigSourceDynamicTopicConfig, s.cfg.Followed.properties(t)}}, s.defaultLayers()...)
	var out []kmsg.DescribeConfigsResponseResourceConfig
	for _, d := range topicconfig.Definitions() {
		for _, name := range append([]string{d.Name}, d.Aliases...) {
			if res.ConfigNames == nil && name == d.Name || slices.Contains(res.ConfigNames, name) {
				out = append(out, describeProperty(m, d, name, layers))
			}
		}
	}
	return out, nil
}

func describeProperty(m *kmsg.DescribeConfigsRequest, d topicconfig.Definition, name string, layers []configLayer) kmsg.DescribeConfigsResponseResourceConfig {
	c := kmsg.NewDescribeConfigsResponseResourceConfig()
	c.Name, c.ConfigType = name, kmsg.ConfigType(d.Type)
	c.Source = kmsg.ConfigSourceUnknown
	layers = append(slices.Clip(layers), configLayer{kmsg.ConfigSourceDefaultConfig, map[string]string{d.Name: d.Default}})
	for _, l := range layers {
		value, ok := l.values[d.Name]
		if !ok {
			continue
		}
		if c.Value == nil {
			c.Value, c.Source, c.IsDefault = &value, l.source, l.source == kmsg.ConfigSourceDefaultConfig
		}
		if m.IncludeSynonyms {
			syn := kmsg.NewDescribeConfigsResponseResourceConfigConfigSynonym()
			syn.Name, syn.Value, syn.Source = synonymName(d, l.source), &value, l.source
			c.ConfigSynonyms = append(c.ConfigSynonyms, syn)
		}
	}
	if m.IncludeDocumentation {
		c.Documentation = &d.Doc
	}
	return c
}

// synonymName is the broker property behind a topic property's default.
func synonymName(d topicconfig.Definition, source kmsg.ConfigSource) string {
	if source != kmsg.ConfigSourceDynamicTopicConfig && len(d.Synonyms) > 0 {
		return d.Synonyms[0].Name
	}
	return d.Name
}

func (s *Server) describeBrokerConfigs(m *kmsg.DescribeConfigsRequest,
	res kmsg.DescribeConfigsRequestResource,
) ([]kmsg.DescribeConfigsResponseResourceConfig, error) {
	node, err := s.brokerResource(res.ResourceName)
	if err != nil {
		return nil, err
	}
	all := map[string]kmsg.DescribeConfigsResponseResourceConfig{}
	if node != cluster.ClusterDefault {
		for _, c := range s.brokerConfigs() {
			all[c.Name] = describeStatic(m, c)
		}
		addDynamic(all, kmsg.ConfigSourceDynamicDefaultBrokerConfig, s.cfg.View().BrokerConfigs(cluster.ClusterDefault))
		addDynamic(all, kmsg.ConfigSourceDynamicBrokerConfig, s.cfg.View().BrokerConfigs(node))
	} else {
		addDynamic(all, kmsg.ConfigSourceDynamicDefaultBrokerConfig, s.cfg.View().BrokerConfigs(node))
	}
	var out []kmsg.DescribeConfigsResponseResourceConfig
	for _, name := range slices.Sorted(maps.Keys(all)) {
		if res.ConfigNames == nil || slices.Contains(res.ConfigNames, name) {
			out = append(out, all[name])
		}
	}
	return out, nil
}

func describeStatic(m *kmsg.DescribeConfigsRequest, c BrokerConfig) kmsg.DescribeConfigsResponseResourceConfig {
	rc := kmsg.NewDescribeConfigsResponseResourceConfig()
	rc.Name, rc.ReadOnly, rc.IsSensitive = c.Name, !c.Dynamic, c.Sensitive
	rc.ConfigType, rc.Source, rc.IsDefault = kmsg.ConfigType(c.Type), kmsg.ConfigSourceStaticBrokerConfig, c.Default
	if c.Default {
		rc.Source = kmsg.ConfigSourceDefaultConfig
	}
	if !c.Sensitive {
		rc.Value = &c.Value
	}
	if m.IncludeDocumentation && c.Doc != "" {
		rc.Documentation = &c.Doc
	}
	return rc
}

func addDynamic(all map[string]kmsg.DescribeConfigsResponseResourceConfig, source kmsg.ConfigSource, props map[string]string) {
	for name, value := range props {
		rc, ok := all[name]
		if !ok {
			rc = kmsg.NewDescribeConfigsResponseResourceConfig()
			rc.Name, rc.ConfigType = name, kmsg.ConfigTypeString
		}
		rc.Source, rc.IsDefault, rc.ReadOnly = source, false, false
		if !rc.IsSensitive {
			rc.Value = &value
		}
		all[name] = rc
	}
}

// brokerResource reads a broker's name: a node id, or empty for all brokers.
func (s *Server) brokerResource(name string) (int32, error) {
	if name == "" {
		return cluster.ClusterDefault, nil
	}
	id, err := strconv.ParseInt(name, 10, 32)
	if err == nil {
		for _, b := range s.cfg.View().Brokers() {
			if b.ID == int32(id) {
				return b.ID, nil
			}
		}
	}
	return 0, refuse(kerr.InvalidRequest, fmt.Sprintf("no broker has the ID %q", name))
}
