package cluster

import (
	"encoding/hex"
	"errors"
	"testing"

	"tidewater/security/auth"
)

// An older broker would ignore what a role denies, so there are no roles below their level.
func TestRolesNeedTheirLevel(t *testing.T) {
	c, _, _ := cluster(t, 1)
	v := *c.View()
	v.featureLevel = levelRoles - 1
	right := sampleACL()
	right.Principal = "Role:r"
	for _, a := range []auth.ACL{right, auth.Membership("r", "User:a"), auth.Membership("r", "Group:g")} {
		if _, err := (planner{v: &v}).alterACLs([]auth.ACL{a}, nil); !errors.Is(err, ErrLevelTooLow) {
			t.Errorf("%+v: %v", a, err)
		}
	}
	if _, err := (planner{v: &v}).alterACLs([]auth.ACL{sampleACL()}, nil); err != nil {
		t.Errorf("the ACL of a user: %v", err)
	}
}

// The ACL of a role is stored in version 10, which an older read replica refuses to read.
func TestGoldenBytesOfARole(t *testing.T) {
	a := sampleACL()
	a.Principal = "Role:r"
	if got := hex.EncodeToString(aclTable.appendStored(nil, aclKey(a), a)); got != "0a0204017406526f6c653a72012a0303" {
		t.Errorf("stored as %s", got)
	}
}
