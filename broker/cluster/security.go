package cluster

import (
	"errors"
	"fmt"
)

// ErrLevelTooLow: the cluster's feature level has no room for what is asked yet.
// Answer UNSUPPORTED_VERSION.
var ErrLevelTooLow = errors.New("the cluster's feature level is too low")

// checkCount returns an error if the cluster may not store n of something.
func (p planner) checkCount(n, most int, what string) error {
	if most = int(p.by.most(int64(most))); n > most {
		return fmt.Errorf("%w: %d %s, at most %d are kept%s", ErrPolicy, n, what, most, p.by.reserveText())
	}
	return nil
}

// int31 is an unsigned number within 31 bits.
func (c *cursor) int31() int32 {
	n := c.uvarint()
	if n > 1<<31-1 {
		c.Fail("number is over 31 bits")
		return 0
	}
	return int32(n)
}
