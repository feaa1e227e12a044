package kafka

import (
	"context"
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/security/auth"
)

// AddRaftVoter (key 80): v0-v1, and RemoveRaftVoter (key 81): v0, KIP-853.
//
// Behaviour decided:
//   - Both are refused as by a Kafka whose voters are fixed (kraft.version 0):
//     UNSUPPORTED_VERSION with a sentence. The controller's voters choose
//     themselves as brokers join and leave.
//   - Another cluster's id is INCONSISTENT_CLUSTER_ID.
//
// Versions: v1 of AddRaftVoter says what to wait for.
func (s *Server) addRaftVoter(_ context.Context, r *request, m *kmsg.AddRaftVoterRequest) kmsg.Response {
	resp := m.ResponseKind().(*kmsg.AddRaftVoterResponse)
	resp.ErrorCode, resp.ErrorMessage = s.message(r, s.noVoterByHand(r, m.ClusterID))
	return resp
}

func (s *Server) removeRaftVoter(_ context.Context, r *request, m *kmsg.RemoveRaftVoterRequest) kmsg.Response {
	resp := m.ResponseKind().(*kmsg.RemoveRaftVoterResponse)
	resp.ErrorCode, resp.ErrorMessage = s.message(r, s.noVoterByHand(r, m.ClusterID))
	return resp
}

func (s *Server) noVoterByHand(r *request, clusterID *string) error {
	if err := r.needCluster(auth.Alter); err != nil {
		return err
	}
	if clusterID != nil && *clusterID != s.clusterID() {
		return refuse(kerr.InconsistentClusterID, fmt.Sprintf("this is cluster %s, not %s", s.clusterID(), *clusterID))
	}
	return refuse(kerr.UnsupportedVersion, "the cluster adds and removes controller voters automatically as brokers join and leave")
}
