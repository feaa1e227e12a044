package kafka

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"sync"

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
	others, defaults := 0, sync.OnceValue(s.configDefaults)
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
			rr.Configs, err = s.describeTopicConfigs(m, res, defaults())
		case res.ResourceType == kmsg.ConfigResourceTypeBroker:
			rr.Configs, err = s.describeBrokerConfigs(m, res)
		case res.ResourceType == kmsg.ConfigResourceTypeBrokerLogger:
			rr.Configs, err = s.describeLoggers(m, res)
		case others == describedMax:
			err = refuse(kerr.InvalidRequest, fmt.Sprintf("a request can name at most %d groups", describedMax))
		default:
			others++
			rr.Configs, err = s.describeResource(m, res, defaults().static)
		}
		rr.ErrorCode, rr.ErrorMessage = s.message(r, err)
		resp.Resources = append(resp.Resources, rr)
	}
	return resp
}

// describedMax bounds the groups and subscriptions of one answer. They need not exist,
// and a name of a few bytes is answered by some kilobytes.
const describedMax = 10_000

// describedBytes is about the memory of the answer's structs.
func (s *Server) describedBytes(m *kmsg.DescribeConfigsRequest) int {
	return min(len(m.Resources), describedMax+len(s.cfg.View().Topics())) * answerResourceBytes
}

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

// configDefaults is built once for each request, because it takes more memory than a resource.
type configDefaults struct {
	static      map[string]string // the properties that the broker was told at its start
	layers      []configLayer     // the topic properties that broker properties stand for, strongest first
	definitions []topicconfig.Definition
}

func (s *Server) configDefaults() *configDefaults {
	layer := func(source kmsg.ConfigSource, props map[string]string) configLayer {
		values, _ := topicconfig.BrokerDefaults(props) // faults were refused when they were set
		return configLayer{source, values}
	}
	all := &configDefaults{static: map[string]string{}, definitions: topicconfig.Definitions()}
	for _, c := range s.brokerConfigs() {
		if !c.Default {
			all.static[c.Name] = c.Value
		}
	}
	builtIn := configLayer{kmsg.ConfigSourceDefaultConfig, map[string]string{}}
	for _, d := range all.definitions {
		builtIn.values[d.Name] = d.Default
	}
	all.layers = []configLayer{
		layer(kmsg.ConfigSourceDynamicBrokerConfig, s.cfg.View().BrokerConfigs(s.cfg.NodeID)),
		layer(kmsg.ConfigSourceDynamicDefaultBrokerConfig, s.cfg.View().BrokerConfigs(cluster.ClusterDefault)),
		layer(kmsg.ConfigSourceStaticBrokerConfig, all.static),
		builtIn,
	}
	return all
}

func (s *Server) brokerConfigs() []BrokerConfig {
	if s.cfg.BrokerConfigs == nil {
		return nil
	}
	return s.cfg.BrokerConfigs()
}

func (s *Server) describeTopicConfigs(m *kmsg.DescribeConfigsRequest,
	res kmsg.DescribeConfigsRequestResource, defaults *configDefaults,
) ([]kmsg.DescribeConfigsResponseResourceConfig, error) {
	t, err := s.topicResource(res.ResourceName)
	if err != nil {
		return nil, err
	}
	layers := append([]configLayer{{kmsg.ConfigSourceDynamicTopicConfig, s.cfg.Followed.properties(t)}}, defaults.layers...)
	var out []kmsg.DescribeConfigsResponseResourceConfig
	if res.ConfigNames == nil {
		out = slices.Grow(out, len(defaults.definitions))
	}
	for i := range defaults.definitions {
		d := &defaults.definitions[i]
		for _, name := range append([]string{d.Name}, d.Aliases...) {
			if res.ConfigNames == nil && name == d.Name || slices.Contains(res.ConfigNames, name) {
				out = append(out, describeProperty(m, d, name, layers))
			}
		}
	}
	return out, nil
}

func describeProperty(m *kmsg.DescribeConfigsRequest, d *topicconfig.Definition, name string, layers []configLayer) kmsg.DescribeConfigsResponseResourceConfig {
	c := kmsg.NewDescribeConfigsResponseResourceConfig()
	c.Name, c.ConfigType = name, kmsg.ConfigType(d.Type)
	c.Source = kmsg.ConfigSourceUnknown
	for _, l := range layers {
		value, ok := l.values[d.Name]
		if !ok {
			continue
		}
		if c.Value == nil {
			c.Value, c.Source, c.IsDefault = new(value), l.source, l.source == kmsg.ConfigSourceDefaultConfig
		}
		if m.IncludeSynonyms {
			syn := kmsg.NewDescribeConfigsResponseResourceConfigConfigSynonym()
			syn.Name, syn.Value, syn.Source = synonymName(d, l.source), new(value), l.source
			c.ConfigSynonyms = append(c.ConfigSynonyms, syn)
		}
	}
	if m.IncludeDocumentation {
		c.Documentation = &d.Doc
	}
	return c
}

// synonymName is the broker property behind a topic property's default.
func synonymName(d *topicconfig.Definition, source kmsg.ConfigSource) string {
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
