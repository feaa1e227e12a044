package kafka

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/security/auth"
)

// ExpireDelegationToken (key 40): v1-v2.
//
// Behaviour decided:
//   - Owner and renewers may do it, and who may alter the cluster, so that an
//     administrator can end a token that got lost; Kafka does not let it.
//   - A negative period ends the token at once. Connections that it opened stay until
//     the expiry that it had when they logged in.
//
// Versions: v2 flexible.
func (s *Server) expireToken(ctx context.Context, r *request, m *kmsg.ExpireDelegationTokenRequest) kmsg.Response {
	resp := m.ResponseKind().(*kmsg.ExpireDelegationTokenResponse)
	ctx, cancel := context.WithTimeout(ctx, adminTimeoutDefault)
	defer cancel()
	by := r.who.Principal
	if r.may(auth.Alter, auth.Cluster, auth.ClusterName) {
		by = auth.Everybody
	}
	resp.ExpiryTimestamp = -1
	err := r.needOwnLogin()
	if err == nil {
		resp.ExpiryTimestamp, err = s.cfg.Cluster.Expire(ctx, m.HMAC, by, millis(m.ExpiryPeriodMillis))
	}
	resp.ErrorCode, _ = s.code(r, err)
	return resp
}
