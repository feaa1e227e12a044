package auth

import "testing"

func TestLinkReaderChangesNothingAndIsNoUser(t *testing.T) {
	z, c := &Authorizer{AllowWithoutACL: true}, &Client{Principal: LinkReader}
	if !z.Allows(nil, c, Read, Topic, "t") || z.Allows(nil, c, Write, Topic, "t") || z.Allows(nil, c, Read, Group, "g") || LinkReader.Validate() == nil {
		t.Error("want only the right to read topics, under a name that no user can have")
	}
}
