package cluster

import (
	"fmt"
	"maps"
	"slices"

	"tidewater/internal/limit/fair"
)

// lastParts keeps one user from taking all of a limit, such as the partitions. Each broker counts
// the changes that it has planned since its start. userTurns.proposing guards it.
type lastParts map[string]*fair.LastPart

// check refuses a user's growth of some limits, which are named for the error.
func (l lastParts) check(client fair.Client, growths map[string]fair.Growth) error {
	for _, name := range slices.Sorted(maps.Keys(growths)) {
		if l[name] == nil {
			l[name] = new(fair.LastPart)
		}
		if g := growths[name]; !l[name].Fits(client, g) {
			return fmt.Errorf("%w: the %s would reach %d of %d, and the rest is reserved for administrators and other users: "+
				"add less at a time, delete what is not needed, or ask an administrator", ErrPolicy, name, g.Used+g.More, g.Limit)
		}
	}
	return nil
}

// add records growths that have passed check.
func (l lastParts) add(client fair.Client, growths map[string]fair.Growth) {
	for name, g := range growths { // each by itself
		l[name].Add(client, g)
	}
}

// rationed reports whether lastParts applies. It spares links, which name no client: administrators
// create them, and their topics must follow the source.
func (a requester) rationed() bool { return a.reserved && a.client != (fair.Client{}) }

// plannersMax limits planners. With more, a large cluster would refuse ordinary changes.
const plannersMax = 16

// planners returns how many brokers can plan a change at the same time, up to plannersMax.
func (v *View) planners() int64 { return int64(min(max(len(v.brokers), 1), plannersMax)) }

// confineReplicas reports whether the new replicas of a command stay before the last part of their
// brokers. If so, it makes that a condition of the command. Apply then checks it exactly, so a
// large topic needs no room for what other brokers may plan meanwhile.
func (p planner) confineReplicas(cmd Command) bool {
	before := int(fair.BeforeLastPart(int64(p.replicasMax())))
	if _, over := overloaded(p.v, assignmentOf(cmd), before); over {
		return false
	}
	switch cmd := cmd.(type) {
	case *CreateTopic:
		cmd.ReplicasMax = before
	case *CreatePartitions:
		cmd.ReplicasMax = before
	}
	return true
}

// growths returns what a command adds to the limits of users. metadata is from checkRoom. It calls
// confineReplicas, which can change the command.
func (p planner) growths(cmd Command, metadata fair.Growth) map[string]fair.Growth {
	if t, ok := cmd.(*CreateTopic); ok && t.Internal || !p.by.rationed() {
		return nil
	}
	all := map[string]fair.Growth{}
	add := func(name string, g fair.Growth) {
		if g.Planners = p.v.planners(); g.More > 0 {
			all[name] = g
		}
	}
	add("bytes of the cluster's metadata", metadata)
	add("partitions of the cluster",
		fair.Growth{Used: int64(p.v.partitions), More: int64(len(assignmentOf(cmd))), Limit: p.by.most(int64(p.cfg.PartitionsMax))})
	switch cmd := cmd.(type) {
	case *CreatePartitions:
		add(transformTasksName, p.transformTasks(cmd))
	case *SetTransform:
		add(transformTasksName, p.transformTasks(cmd))
		if cmd.Expected == 0 {
			add("transforms", fair.Growth{Used: int64(len(p.v.transforms)), More: 1, Limit: p.by.most(transformsMax)})
		}
	case *SetResourceConfigs:
		if _, known := p.v.resources[cmd.Config.Resource]; !known {
			add("groups with properties", fair.Growth{Used: int64(len(p.v.resources)), More: 1, Limit: p.by.most(resourcesMax)})
		}
	}
	if p.confineReplicas(cmd) {
		return all
	}
	for node := range p.v.brokers { // each by itself
		add(fmt.Sprintf("replicas of broker %d", node),
			fair.Growth{Used: int64(p.v.Load(node).Replicas), More: int64(addedReplicas(cmd, node)), Limit: int64(p.replicasMax())})
	}
	return all
}

// assignmentOf returns the brokers of the partitions that a command adds.
func assignmentOf(cmd Command) [][]int32 {
	switch cmd := cmd.(type) {
	case *CreateTopic:
		return cmd.Assignment
	case *CreatePartitions:
		return cmd.Assignment
	}
	return nil
}
