package kafka

import (
	"context"
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/cluster"
	"tidewater/security/auth"
)

// AlterConfigs (key 33): v0-v2, for topics, brokers, groups and client metrics.
//
// Behaviour decided:
//   - The request's properties become all of the resource's: what is not named
//     goes back to its default, as in Kafka. A null value is INVALID_REQUEST.
//   - The properties of a topic's policy stay unless the request names them.
//   - A resource named twice is INVALID_REQUEST the second time.
//
// Versions: v2 flexible.
func (s *Server) alterConfigs(ctx context.Context, r *request, m *kmsg.AlterConfigsRequest) kmsg.Response {
	resp := m.ResponseKind().(*kmsg.AlterConfigsResponse)
	ctx, cancel := context.WithTimeout(ctx, adminTimeoutDefault)
	defer cancel()
	var seen seenResources
	for _, res := range m.Resources {
		rr := kmsg.NewAlterConfigsResponseResource()
		rr.ResourceType, rr.ResourceName = res.ResourceType, res.ResourceName
		err := seen.add(res.ResourceType, res.ResourceName)
		if err == nil {
			err = r.needConfigs(auth.AlterConfigs, res.ResourceType, res.ResourceName)
		}
		if err == nil {
			err = s.replaceConfigs(r.planned(ctx), r, res, m.ValidateOnly)
		}
		rr.ErrorCode, rr.ErrorMessage = s.message(r, err)
		resp.Resources = append(resp.Resources, rr)
	}
	return resp
}

func (s *Server) replaceConfigs(ctx context.Context, r *request, res kmsg.AlterConfigsRequestResource, validateOnly bool) error {
	props := map[string]string{}
	for _, c := range res.Configs {
		if c.Value == nil {
			return refuse(kerr.InvalidRequest, fmt.Sprintf("%s has no value", c.Name))
		}
		if _, twice := props[c.Name]; twice {
			return refuse(kerr.InvalidRequest, fmt.Sprintf("%s is in the request more than once", c.Name))
		}
		if err := checkValueLength(c.Name, *c.Value); err != nil {
			return err
		}
		props[c.Name] = *c.Value
	}
	switch res.ResourceType {
	case kmsg.ConfigResourceTypeTopic:
		topic, err := s.topicResource(res.ResourceName)
		if err != nil {
			return err
		}
		return s.cfg.Cluster.ReplaceTopicConfigs(ctx, topic.ID, props, validateOnly)
	case kmsg.ConfigResourceTypeBroker:
		node, err := s.brokerResource(res.ResourceName)
		if err != nil {
			return err
		}
		return s.cfg.Cluster.ReplaceBrokerConfigs(ctx, node, props, validateOnly)
	case kmsg.ConfigResourceTypeBrokerLogger:
		return refuse(kerr.InvalidRequest, "AlterConfigs cannot change log levels: use IncrementalAlterConfigs")
	}
	other, err := resourceOf(res.ResourceType, res.ResourceName)
	if err == nil && other.Kind == cluster.Group {
		err = signDeadLetters(s.cfg.View(), r, props)
	}
	if err != nil {
		return err
	}
	return s.cfg.Cluster.ReplaceResourceConfigs(ctx, other, props, validateOnly)
}

func (s *Server) topicResource(name string) (*cluster.Topic, error) {
	if t := s.cfg.View().TopicByName(name); t != nil {
		return t, nil
	}
	return nil, refuse(kerr.UnknownTopicOrPartition, fmt.Sprintf("unknown topic %q", name))
}

// seenResources refuses a resource that is in a request twice.
type seenResources map[string]bool

func (s *seenResources) add(t kmsg.ConfigResourceType, name string) error {
	if *s == nil {
		*s = seenResources{}
	}
	key := fmt.Sprintf("%d/%s", t, name)
	if (*s)[key] {
		return refuse(kerr.InvalidRequest, fmt.Sprintf("%q is in the request more than once", name))
	}
	(*s)[key] = true
	return nil
}
