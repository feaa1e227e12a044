package console

import (
	"strings"
	"testing"
	"time"

	"tidewater/broker/admin"
	"tidewater/console/watch"
)

// Only a read replica of this cluster's incarnation that keeps up needs no operator.
func TestStatesOfReplicas(t *testing.T) {
	for _, c := range []struct {
		role         admin.Role
		state, cause string
	}{
		{admin.Role{Kind: admin.RoleReadReplica, Cluster: "us", Incarnation: 2, LagSeconds: 59}, "follows", ""},
		{admin.Role{Kind: admin.RoleReadReplica, Cluster: "us", Incarnation: 2, LagSeconds: 120}, "behind", "2 min behind"},
		{admin.Role{Kind: admin.RoleReadReplica, Cluster: "us", Incarnation: 2, Promoting: true}, "promoting", "stops the writes"},
		{admin.Role{Kind: admin.RoleReadReplica, Cluster: "us", Incarnation: 1}, "other source", "follows incarnation 1"},
		{admin.Role{Kind: admin.RoleReadReplica, Cluster: "them", Incarnation: 2}, "other source", "another cluster, them"},
		{admin.Role{Kind: admin.RoleWritable, Cluster: "them", Incarnation: 3}, "no replica", "another cluster, them"},
		{admin.Role{Kind: admin.RoleRehearsal, Cluster: "us", Incarnation: 3}, "no replica", "rehearsed"},
		{admin.Role{Kind: admin.RoleWritable, Cluster: "us", Incarnation: 3}, "promoted", "replaces this cluster"},
		{admin.Role{Kind: admin.RoleWritable, Cluster: "us", Incarnation: 2}, "no replica", "a broker of this cluster"},
		{admin.Role{Kind: admin.RoleWritable, Cluster: "us", Incarnation: 1}, "replaced", "this cluster has replaced"},
	} {
		state, cause, remedy := judgeReplica(watch.Replica{Role: &c.role}, "us", 2)
		if state.Text != c.state || !strings.Contains(cause, c.cause) || (cause == "") != (c.cause == "") || (remedy == "") != (cause == "") {
			t.Errorf("%+v: %v, %q, %q", c.role, state, cause, remedy)
		}
	}
}

// A drill that passed long ago is a finding.
func TestOldDrillIsAFinding(t *testing.T) {
	d := watch.Drill{Last: &watch.DrillResult{Finished: time.Unix(1, 0)}}
	for age, want := range map[time.Duration]int{drillOldAfter - time.Second: 0, drillOldAfter: 1} {
		if state, found := judgeDrill(d, d.Last.Finished.Add(age)); len(found) != want || (state.Tone == "ok") != (want == 0) {
			t.Errorf("after %s: %v, %v", age, state, found)
		}
	}
}
