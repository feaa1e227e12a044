package kafka

import (
	"context"
	"fmt"
	"slices"
	"strconv"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/cluster"
	"tidewater/security/auth"
)

// ListConfigResources (key 74): v0-v1, KIP-1142. It names what DescribeConfigs
// can be asked about.
//
// Behaviour decided:
//   - Groups and subscriptions to client metrics are there if something is set for
//     them. Each broker has loggers.
//   - An unknown type is UNSUPPORTED_VERSION, as in Kafka.
//
// Versions: v0 client metrics only; v1 types, all of them if none is named.
func (s *Server) listConfigResources(_ context.Context, r *request, m *kmsg.ListConfigResourcesRequest) kmsg.Response {
	resp := m.ResponseKind().(*kmsg.ListConfigResourcesResponse)
	if err := r.needCluster(auth.DescribeConfigs); err != nil {
		resp.ErrorCode, _ = s.code(r, err)
		return resp
	}
	if m.Version == 0 {
		m.ResourceTypes = []int8{int8(kmsg.ConfigResourceTypeClientMetrics)}
	}
	for _, t := range m.ResourceTypes {
		if !slices.Contains(configResourceTypes, kmsg.ConfigResourceType(t)) {
			resp.ErrorCode, _ = s.code(r, refuse(kerr.UnsupportedVersion, fmt.Sprintf("unknown resource type %d", t)))
			return resp
		}
	}
	add := func(t kmsg.ConfigResourceType, name string) {
		if len(m.ResourceTypes) == 0 || slices.Contains(m.ResourceTypes, int8(t)) {
			c := kmsg.NewListConfigResourcesResponseConfigResource()
			c.Name, c.Type = name, int8(t)
			resp.ConfigResources = append(resp.ConfigResources, c)
		}
	}
	for _, k := range []cluster.ResourceKind{cluster.Group, cluster.ClientMetrics} {
		for _, name := range s.cfg.View().Resources(k) {
			add(kmsg.ConfigResourceType(k), name)
		}
	}
	for _, b := range s.cfg.View().Brokers() {
		add(kmsg.ConfigResourceTypeBroker, strconv.Itoa(int(b.ID)))
		add(kmsg.ConfigResourceTypeBrokerLogger, strconv.Itoa(int(b.ID)))
	}
	for _, t := range s.cfg.View().Topics() {
		add(kmsg.ConfigResourceTypeTopic, t.Name)
	}
	return resp
}

// configResourceTypes are those that Kafka knows.
var configResourceTypes = []kmsg.ConfigResourceType{kmsg.ConfigResourceTypeTopic, kmsg.ConfigResourceTypeBroker,
	kmsg.ConfigResourceTypeBrokerLogger, kmsg.ConfigResourceTypeClientMetrics, kmsg.ConfigResourceTypeGroupConfig}
