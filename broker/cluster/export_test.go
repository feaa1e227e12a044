package cluster

import "testing"

// SingleController returns the controller of a cluster with one broker.
func SingleController(t *testing.T) *Controller {
	c, _, _ := cluster(t, 1)
	return c
}
