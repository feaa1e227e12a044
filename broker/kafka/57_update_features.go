package kafka

import (
	"context"
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/internal/featurelevel"
	"tidewater/security/auth"
)

// featureLevel is the one feature of a cluster: the level that all its brokers
// may rely on of each other.
const featureLevel = "tidewater.version"

// kafkaFeature is a feature of Kafka that clients and tools look for. It follows the cluster's
// level, and no request changes it.
type kafkaFeature struct {
	name       string
	min, level int16
}

// Kafka's metadata.version 3.3-IV3, which is the lowest that its tools know, and the last one of
// its release 4.4.
const metadataVersionMin, metadataVersion44 = 7, 33

// kafkaFeatures are the features of Kafka that every cluster has.
var kafkaFeatures = []kafkaFeature{
	{"metadata.version", metadataVersionMin, metadataVersion44},
	{"group.version", 0, 1},   // the consumer protocol
	{"streams.version", 0, 1}, // the streams protocol
	{"share.version", 0, 2},
	// Leaders add partitions to transactions, and each end raises the producer's epoch (KIP-890).
	{"transaction.version", 0, 2},
}

// UpdateFeatures (key 57): v0-v2 (KIP-584, KIP-778).
//
// Behaviour decided:
//   - There is one feature to raise, tidewater.version. It is raised when every broker's
//     build can work at the new level, also of brokers that are away, and never
//     lowered: what was written at a level stays. Everything else is
//     INVALID_UPDATE_VERSION with the broker that keeps it from it.
//   - The level that the cluster has already is no error, so that a request may
//     be repeated.
//
// Versions:
//   - v1 kind of update in place of the leave to lower, validate only
//   - v2 no answer per feature: they are all done or none
func (s *Server) updateFeatures(ctx context.Context, r *request, m *kmsg.UpdateFeaturesRequest) kmsg.Response {
	resp := m.ResponseKind().(*kmsg.UpdateFeaturesResponse)
	ctx, cancel := context.WithTimeout(ctx, boundedTimeout(m.TimeoutMillis))
	defer cancel()
	err := r.needCluster(auth.Alter)
	if err == nil {
		err = s.raise(ctx, m)
	}
	resp.ErrorCode, resp.ErrorMessage = s.message(r, err)
	if m.Version < 2 {
		for _, u := range m.FeatureUpdates {
			one := kmsg.NewUpdateFeaturesResponseResult()
			one.Feature = u.Feature
			one.ErrorCode, one.ErrorMessage = s.message(r, err)
			resp.Results = append(resp.Results, one)
		}
	}
	return resp
}

func (s *Server) raise(ctx context.Context, m *kmsg.UpdateFeaturesRequest) error {
	if len(m.FeatureUpdates) != 1 || m.FeatureUpdates[0].Feature != featureLevel {
		return refuse(kerr.InvalidUpdateVersion, fmt.Sprintf("name only the feature %s, once: all other features follow it", featureLevel))
	}
	level := m.FeatureUpdates[0].MaxVersionLevel
	if level < 1 {
		return refuse(kerr.InvalidUpdateVersion, fmt.Sprintf("%s cannot be removed", featureLevel))
	}
	return s.cfg.Cluster.SetFeatureLevel(ctx, uint32(level), m.ValidateOnly)
}

// features tells clients the range of this build and the cluster's level.
func (s *Server) features(version int16, resp *kmsg.ApiVersionsResponse) {
	supported := kmsg.NewApiVersionsResponseSupportedFeature()
	supported.Name, supported.MinVersion, supported.MaxVersion = featureLevel, int16(featurelevel.Min), int16(featurelevel.Max)
	resp.SupportedFeatures = append(resp.SupportedFeatures, supported)
	for _, f := range kafkaFeatures {
		supported.Name, supported.MinVersion, supported.MaxVersion = f.name, f.min, f.level
		if version >= 4 || f.min > 0 { // older versions have no minimum 0 (KAFKA-17011)
			resp.SupportedFeatures = append(resp.SupportedFeatures, supported)
		}
	}
	level, epoch := s.cfg.View().FeatureLevel(), s.cfg.View().Applied()
	if level == 0 {
		return // the cluster is being founded
	}
	finalized := kmsg.NewApiVersionsResponseFinalizedFeature()
	finalized.Name, finalized.MinVersionLevel, finalized.MaxVersionLevel = featureLevel, int16(level), int16(level)
	resp.FinalizedFeaturesEpoch = int64(epoch)
	resp.FinalizedFeatures = append(resp.FinalizedFeatures, finalized)
	for _, f := range kafkaFeatures {
		finalized.Name, finalized.MinVersionLevel, finalized.MaxVersionLevel = f.name, f.level, f.level
		resp.FinalizedFeatures = append(resp.FinalizedFeatures, finalized)
	}
}
