package cluster

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"tidewater/internal/record"
	"tidewater/internal/topicconfig"
)

// ImportOptions control how the metadata of a lost cluster becomes that of this one.
type ImportOptions struct {
	// ProducerIDFloor is above every producer id in the bucket. The counter in the snapshot is used as
	// well.
	ProducerIDFloor int64
	// Log returns where a partition's restored log ends, and the highest leader epoch in the bucket;
	// nil is 0 for both. A partition that was not in the bucket begins empty.
	Log    func(record.PartitionID) (end record.Offset, epoch record.LeaderEpoch)
	Floors IncarnationFloors
	// Inherited are cluster-wide properties in addition to those of the snapshot; see Inherited.
	Inherited map[string]string
}

// producerIDGap is a gap between the producer ids of the lost cluster and those of this one. The
// lost cluster may have used more ids after its last snapshot.
const producerIDGap = 1_000_000

// These limit one Restore command. A topic that is larger gets a command of its own.
const (
	restorePartitionsMax = 4_000
	restoreBytesMax      = CommandBytesMax / 2
)

// Import loads the snapshot of a lost cluster, after Unseal, into a cluster that was bootstrapped
// for a restore. It restores topics with their ids, properties and epochs, deletions, kept tables
// and cluster-wide properties, and raises the counters. It does not restore brokers. After an
// interruption it can run again. At the end, the cluster is no longer restoring.
func (c *Controller) Import(ctx context.Context, from *View, o ImportOptions) error {
	cmds, err := planImport(c.View(), from, o)
	if err != nil {
		return err
	}
	if err := c.importLinks(ctx, from, o); err != nil {
		return err
	}
	// The transforms do not run before the last command has ended the restore.
	for _, t := range from.Transforms() {
		if _, err := c.do(ctx, &SetTransform{Transform: t}); err != nil && !errors.Is(err, ErrConflict) { // an earlier attempt has stored it
			return fmt.Errorf("import transform %s: %w", t.Name, err)
		}
	}
	for _, cmd := range cmds {
		if _, err := c.do(ctx, cmd); err != nil {
			return fmt.Errorf("import cluster metadata: %w", err)
		}
	}
	return nil
}

func planImport(now, from *View, o ImportOptions) ([]*Restore, error) {
	first := &Restore{
		ClusterConfigs:  topicconfig.Merge(from.BrokerConfigs(ClusterDefault), o.Inherited),
		ProducerIDFloor: max(from.nextProducerID, o.ProducerIDFloor) + producerIDGap,
		ReplicaIDFloor:  max(from.nextReplicaID, o.Floors.ReplicaID), EpochFloor: o.Floors.Epoch}
	cmds := []*Restore{first}
	partitions, size := 0, 0
	for _, t := range from.Topics() {
		n, err := reassigned(now, t, o)
		if err != nil {
			return nil, err
		}
		bytes := len(marshal(n))
		if partitions+len(n.Partitions) > restorePartitionsMax || size+bytes > restoreBytesMax || len(cmds) == 1 {
			cmds = append(cmds, &Restore{})
			partitions, size = 0, 0
		}
		partitions, size = partitions+len(n.Partitions), size+bytes
		last := cmds[len(cmds)-1]
		last.Topics = append(last.Topics, n)
		// The lost cluster may itself have been restored, and not have grown yet.
		if want := max(t.ReplicationFactor(), from.goals[t.ID]); want > n.ReplicationFactor() {
			last.Goals = append(last.Goals, Goal{t.ID, want})
		}
	}
	cmds = append(cmds, planRest(from)...)
	cmds[len(cmds)-1].Secret = from.secret
	cmds[len(cmds)-1].Final = true
	return cmds, nil
}

// planRest returns the commands for everything except topics and brokers: deletions, kept tables,
// users, ACLs, quotas, and the properties of groups. The commands have a limited size.
func planRest(from *View) []*Restore {
	var cmds []*Restore
	size := restoreBytesMax
	room := func(bytes int) *Restore {
		if size += bytes; size > restoreBytesMax {
			cmds, size = append(cmds, &Restore{}), bytes
		}
		return cmds[len(cmds)-1]
	}
	for _, d := range from.Deletions() {
		r := room(len(marshal(d)))
		r.Deletions = append(r.Deletions, d)
	}
	for _, k := range from.KeptTables() {
		r := room(len(marshal(k)))
		r.KeptTables = append(r.KeptTables, k)
	}
	for _, u := range from.Credentials() {
		r := room(len(marshal(u)))
		r.Credentials = append(r.Credentials, u)
	}
	for _, at := range slices.Sorted(maps.Keys(from.acls)) {
		r := room(len(at))
		r.ACLs = append(r.ACLs, from.acls[at])
	}
	for _, e := range from.Quotas().Entities() {
		q := quotaOf(e, from.quotas[e])
		r := room(len(marshal(q)))
		r.Quotas = append(r.Quotas, q)
	}
	for _, k := range []ResourceKind{ClientMetrics, Group} {
		for _, name := range from.Resources(k) {
			one := from.resources[Resource{k, name}]
			r := room(len(marshal(one)))
			r.Resources = append(r.Resources, one)
		}
	}
	return cmds
}

// reassigned assigns the partitions of a topic to the present brokers.
func reassigned(now *View, t *Topic, o ImportOptions) (*Topic, error) {
	replicas := min(t.ReplicationFactor(), len(now.brokers))
	nodes, err := Place(now, t.ID, 0, len(t.Partitions), replicas)
	if err != nil {
		return nil, fmt.Errorf("place topic %s: %w", t.Name, err)
	}
	n := *t
	n.Partitions = unassigned(nodes)
	for i := range n.Partitions {
		n.Partitions[i].LeaderEpoch, n.Partitions[i].Cuts = t.Partitions[i].LeaderEpoch, t.Partitions[i].Cuts
		o.cut(&n.Partitions[i], record.PartitionID{Topic: t.ID, Partition: int32(i)})
	}
	return &n, nil
}

// cut records where the log of a restored partition ends, and lets its leader epochs begin above
// all that the lost cluster may have had.
func (o ImportOptions) cut(p *Partition, id record.PartitionID) {
	var end record.Offset
	if o.Log != nil {
		var epoch record.LeaderEpoch
		end, epoch = o.Log(id)
		p.LeaderEpoch = max(p.LeaderEpoch, epoch)
	}
	p.LeaderEpoch = max(max(p.LeaderEpoch, 0)+restoredEpochGap, o.Floors.Epoch)
	p.Cuts = addCut(p.Cuts, LogCut{Epoch: p.LeaderEpoch, End: end})
}
