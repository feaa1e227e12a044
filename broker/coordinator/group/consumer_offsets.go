package group

import (
	"github.com/twmb/franz-go/pkg/kerr"
)

// memberEpochVersion is the first OffsetCommit version that members of the consumer protocol may
// use. Its clients know STALE_MEMBER_EPOCH.
const memberEpochVersion = 9

// staleCode returns the code for a member whose epoch is not that of the group.
func (m *consumer) staleCode() int16 {
	if m.classic != nil {
		return kerr.IllegalGeneration.Code
	}
	return kerr.StaleMemberEpoch.Code
}
