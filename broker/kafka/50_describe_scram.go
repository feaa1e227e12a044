package kafka

import (
	"context"
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/security/auth"
)

// DescribeUserScramCredentials (key 50): v0.
//
// Behaviour decided:
//   - No names are all users. What is told is mechanism and iterations, never
//     salt or keys.
//   - Users of a broker's own file (sasl-users-file) are not the cluster's, and
//     are not listed.
func (s *Server) describeSCRAM(_ context.Context, r *request, m *kmsg.DescribeUserSCRAMCredentialsRequest) kmsg.Response {
	resp := m.ResponseKind().(*kmsg.DescribeUserSCRAMCredentialsResponse)
	if err := r.needCluster(auth.Describe); err != nil {
		resp.ErrorCode, resp.ErrorMessage = s.message(r, err)
		return resp
	}
	at := map[string]int{} // of a user's result
	add := func(user string) int {
		at[user] = len(resp.Results)
		resp.Results = append(resp.Results, kmsg.DescribeUserSCRAMCredentialsResponseResult{User: user})
		return at[user]
	}
	for _, u := range m.Users {
		if i, twice := at[u.Name]; twice {
			resp.Results[i].ErrorCode, resp.Results[i].ErrorMessage = s.message(r,
				refuse(kerr.DuplicateResource, fmt.Sprintf("user %q is in the request more than once", u.Name)))
			continue
		}
		add(u.Name)
	}
	for _, u := range s.cfg.View().Credentials() {
		i, asked := at[u.User]
		if !asked && len(m.Users) > 0 {
			continue
		}
		if !asked {
			i = add(u.User)
		}
		resp.Results[i].CredentialInfos = append(resp.Results[i].CredentialInfos,
			kmsg.DescribeUserSCRAMCredentialsResponseResultCredentialInfo{Mechanism: scramNumber(u.Mechanism), Iterations: int32(u.Iterations)})
	}
	for i := range resp.Results {
		if one := &resp.Results[i]; one.ErrorCode != 0 {
			one.CredentialInfos = nil
		} else if len(one.CredentialInfos) == 0 {
			one.ErrorCode, one.ErrorMessage = s.message(r,
				refuse(kerr.ResourceNotFound, fmt.Sprintf("user %q has no SCRAM credential in this cluster", one.User)))
		}
	}
	return resp
}

// Kafka's numbers of the mechanisms.
const (
	scramSHA256 = 1
	scramSHA512 = 2
)

func scramNumber(m auth.Mechanism) int8 {
	if m == auth.ScramSHA512 {
		return scramSHA512
	}
	return scramSHA256
}

func scramMechanism(n int8) (auth.Mechanism, error) {
	switch n {
	case scramSHA256:
		return auth.ScramSHA256, nil
	case scramSHA512:
		return auth.ScramSHA512, nil
	}
	return "", refuse(kerr.UnsupportedSaslMechanism, fmt.Sprintf("mechanism %d: want 1 for SCRAM-SHA-256 or 2 for SCRAM-SHA-512", n))
}
