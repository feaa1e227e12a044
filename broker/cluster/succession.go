package cluster

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"tidewater/internal/kafkaconfig"
	"tidewater/internal/observe/problem"
	"tidewater/internal/record"
	"tidewater/internal/topicconfig"
)

// What a restored or promoted cluster takes over from its source, in addition to topics and users:
//
//	the defaults of the old brokers   become cluster-wide properties (Inherited)
//	the leader epochs                 continue above those of all earlier incarnations (Floors)
//	the replication factors           come back when brokers join (goals.go)

// Settings returns the properties that hold for the cluster as a whole.
func (v *View) Settings() kafkaconfig.ClusterSettings {
	return kafkaconfig.ParseCluster(v.BrokerConfigs(ClusterDefault))
}

// Inherited returns the cluster-wide properties that a successor gets in addition to those of the
// snapshot v. own is Broker.Defaults of the successor's first broker.
func (v *View) Inherited(own map[string]string) map[string]string {
	return kafkaconfig.Inherit(layersOf(v), own)
}

func layersOf(v *View) kafkaconfig.Source {
	source := kafkaconfig.Source{Cluster: v.BrokerConfigs(ClusterDefault), ReplicationFactor: automaticReplicas(v, 0)}
	for _, b := range v.Brokers() {
		// A broker that has never served clients has never applied its defaults.
		if len(b.Listeners) > 0 {
			source.Brokers = append(source.Brokers, kafkaconfig.BrokerLayers{File: b.Defaults, Dynamic: v.BrokerConfigs(b.ID)})
		}
	}
	return source
}

// overridesFor returns the changes of cluster-wide properties that keep a new broker of a restored
// or promoted cluster from deleting what the others keep. The import saw only the first broker's
// file.
func overridesFor(v *View, r *Registration) (ops []ConfigOp) {
	if v.identity.Incarnation < 2 || v.restoring || len(r.Defaults) == 0 {
		return nil
	}
	if b := v.brokers[r.ID]; b != nil && b.Defaults != nil { // it has registered before
		return nil
	}
	props := kafkaconfig.Overrides(layersOf(v), r.Defaults)
	for _, name := range slices.Sorted(maps.Keys(props)) {
		ops = append(ops, ConfigOp{Kind: ConfigSet, Name: name, Value: props[name]})
	}
	return ops
}

// epochFloorValue is above the leader epochs of all earlier incarnations of the cluster. The
// deletion of a topic may raise it (rememberEpochs).
var epochFloorValue = singletonTable{
	tableInfo: tableInfo{letter: 'e', title: "the lowest leader epoch"},
	clear:     func(v *View) { v.epochFloor = 0 },
	isSet:     func(v *View) bool { return v.epochFloor > 0 },
	value:     func(v *View) any { return v.epochFloor },
	decode:    func(v *View, b []byte) (err error) { v.epochFloor, err = decode[record.LeaderEpoch](b); return err },
}

// IncarnationFloors are above the leader epochs and the Raft replica ids of all earlier
// incarnations, also of those from which a restore does not descend.
type IncarnationFloors struct {
	Epoch     record.LeaderEpoch `json:"epoch"`
	ReplicaID uint64             `json:"replica_id"`
}

// Raise lifts the floors above the newest snapshot of an incarnation that is some restores ago.
func (f *IncarnationFloors) Raise(v *View, restores uint32) {
	// No partition has passed the length of the controller's log, not even a deleted one (firstEpoch).
	top := int64(v.epochFloor) + int64(v.applied)
	for _, t := range v.topics { // a maximum, so order does not matter
		for i := range t.Partitions {
			top = max(top, int64(t.Partitions[i].LeaderEpoch))
		}
	}
	// Each incarnation since may have used epochs of which its metadata in the bucket says nothing.
	top += 2 * restoredEpochGap * int64(restores)
	f.Epoch, f.ReplicaID = max(f.Epoch, record.LeaderEpoch(min(top, firstEpochMax))), max(f.ReplicaID, v.nextReplicaID)
}

// WithSetAside returns the view of a snapshot without some topics. Their names stay
// reserved until they are restored, or until an operator gives them up.
func (v *View) WithSetAside(names []string) *View {
	s := stateOf(*v.Without(func(t *Topic) bool { return slices.Contains(names, t.Name) }))
	s.shared = allTables
	brokerConfigTable.put(s, ClusterDefault, &brokerConfig{Props: withSetAside(v, slices.Concat(v.SetAside(), names)), Version: 1})
	return s.View()
}

// SetAside returns the names of the topics that are set aside.
func (v *View) SetAside() []string {
	return slices.DeleteFunc(v.Settings().SetAside, func(name string) bool { return v.TopicByName(name) != nil })
}

// withSetAside returns the cluster-wide properties with another list of topics that are set aside.
func withSetAside(v *View, names []string) map[string]string {
	props := topicconfig.Merge(v.BrokerConfigs(ClusterDefault), map[string]string{kafkaconfig.TopicsSetAside: strings.Join(names, ",")})
	if len(names) == 0 {
		delete(props, kafkaconfig.TopicsSetAside)
	}
	return props
}

// checkNotSetAside refuses a new, empty topic in the place of one that is set aside. Producers
// would write to it, and consumers would skip the records that are still in the bucket.
func checkNotSetAside(v *View, name string) error {
	if !slices.Contains(v.SetAside(), name) {
		return nil
	}
	return fmt.Errorf("%w: topic %s is set aside since a restore or promote; 'tidewater cluster status' says what to do", ErrPolicy, name)
}

// namedMax is how many topics a problem names.
const namedMax = 5

// SuccessionProblems returns what a restore or promote has left for the operator to do.
func (v *View) SuccessionProblems() (found []problem.Problem) {
	for _, name := range v.SetAside() {
		found = append(found, problem.Problem{
			Cause: fmt.Sprintf("topic %s is set aside and accepts no records: "+
				"a restore or promote has left it in the bucket, because it is damaged or still has to be copied", name),
			Remedy: fmt.Sprintf("put back any object that the restore named; unless a copy is under way, run 'tidewater topic restore %s --at TIME' "+
				"with the time of the restore's --at, or one just before the restore; "+
				"to give the topic up, remove it from %s with 'tidewater cluster properties'", name, kafkaconfig.TopicsSetAside)})
	}
	var short []string
	needed := 0
	for _, id := range slices.SortedFunc(maps.Keys(v.goals), compareTopicIDs) {
		if t := v.topics[id]; t != nil && !hasReplicas(t, v.goals[id]) {
			short = append(short, fmt.Sprintf("%s (%d of %d)", t.Name, fewestReplicas(t), v.goals[id]))
			needed = max(needed, v.goals[id])
		}
	}
	if n := len(short); n > 0 {
		if slices.Sort(short); n > namedMax {
			short = append(short[:namedMax], fmt.Sprintf("and %d more", n-namedMax))
		}
		found = append(found, problem.Problem{
			Cause:  "these topics lack replicas since a restore or promote, so the loss of one broker can stop them: " + strings.Join(short, ", "),
			Remedy: replicasRemedy(v.Brokers(), needed)})
	}
	return found
}

// replicasRemedy says how topics get the needed number of replicas.
func replicasRemedy(brokers []*Broker, needed int) string {
	for _, b := range brokers {
		if b.Placeable() {
			needed--
		}
	}
	if needed <= 0 {
		return "wait: enough brokers run, and the cluster copies the partitions by itself ('tidewater partition list --moving')"
	}
	return "start more brokers and wait: the cluster copies the partitions by itself; to stay with fewer, run " +
		"'tidewater cluster properties --unset " + kafkaconfig.ReplicationFactor + "' and then 'tidewater partition replicas COUNT --all'"
}

// Unfinished reports what a restore, a promote or an unmount has left to do. Only the leader
// reports it, because all brokers would report the same.
func (c *Controller) Unfinished() []problem.Problem {
	if !c.Leadership().Leading {
		return nil
	}
	return append(c.View().SuccessionProblems(), c.View().UnmountProblems()...)
}
