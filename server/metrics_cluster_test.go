package server

import (
	"fmt"
	"testing"
)

// Shows that a broker does not count itself among the others, where it would be down for
// ever, although it asked itself when the cluster was founded.
func TestPeersAreTheOthers(t *testing.T) {
	t.Parallel()
	n := openNodes(t, threeOf(t, testConfig)).all[0]
	until(t, "the others are up", func() error {
		if up := n.values("peer_up"); len(up) != 2 || up["2"]+up["3"] != 2 {
			return fmt.Errorf("%v", up)
		}
		return nil
	})
}
