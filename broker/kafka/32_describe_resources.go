package kafka

import (
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/cluster"
	"tidewater/internal/kafkaconfig"
)

// resourceOf is a group, or a subscription to client metrics, by its name.
func resourceOf(t kmsg.ConfigResourceType, name string) (cluster.Resource, error) {
	r := cluster.Resource{Kind: cluster.ResourceKind(t), Name: name}
	switch {
	case r.Kind != cluster.Group && r.Kind != cluster.ClientMetrics:
		return r, refuse(kerr.InvalidRequest,
			fmt.Sprintf("resource type %d is not supported: want topics, brokers, broker loggers, groups or client metrics", t))
	case name == "":
		return r, refuse(kerr.InvalidRequest, "name the group or the client metrics subscription: there are no cluster-wide defaults")
	}
	return r, nil
}

// describeResource returns the properties of a group or a subscription. As in Kafka,
// what is not set has the default's source also where a broker's property gives it,
// and a value of a group is its own only synonym.
func (s *Server) describeResource(m *kmsg.DescribeConfigsRequest,
	res kmsg.DescribeConfigsRequestResource, static map[string]string,
) ([]kmsg.DescribeConfigsResponseResourceConfig, error) {
	r, err := resourceOf(res.ResourceType, res.ResourceName)
	if err != nil {
		return nil, err
	}
	own := s.cfg.View().ResourceConfigs(r)
	table, source, value := kafkaconfig.ClientMetrics(), kmsg.ConfigSourceClientMetricsConfig, kafkaconfig.Subscription(own).Text
	if r.Kind == cluster.Group {
		table, source, value = kafkaconfig.Groups(), kmsg.ConfigSourceGroupConfig, kafkaconfig.Group{Own: own, Broker: static}.Text
	}
	var out []kmsg.DescribeConfigsResponseResourceConfig
	if len(res.ConfigNames) == 0 {
		out = slices.Grow(out, len(table))
	}
	for i := range table {
		d := &table[i]
		if len(res.ConfigNames) > 0 && !slices.Contains(res.ConfigNames, d.Name) {
			continue
		}
		c := kmsg.NewDescribeConfigsResponseResourceConfig()
		c.Name, c.Value, c.ConfigType = d.Name, kmsg.StringPtr(value(d.Name)), kmsg.ConfigType(d.Type)
		if c.Source = source; !has(own, d.Name) {
			c.Source, c.IsDefault = kmsg.ConfigSourceDefaultConfig, true
		}
		if m.IncludeSynonyms && (r.Kind == cluster.Group || !c.IsDefault) {
			syn := kmsg.NewDescribeConfigsResponseResourceConfigConfigSynonym()
			syn.Name, syn.Value, syn.Source = c.Name, c.Value, c.Source
			c.ConfigSynonyms = append(c.ConfigSynonyms, syn)
		}
		if m.IncludeDocumentation {
			c.Documentation = &d.Doc
		}
		out = append(out, c)
	}
	return out, nil
}

func has(props map[string]string, name string) bool {
	_, ok := props[name]
	return ok
}
